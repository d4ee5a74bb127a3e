import { ClusterClient, getInfo } from 'discord-hybrid-sharding';
import { Client, Events, GatewayIntentBits } from 'discord.js';
import { answer } from './answer.mjs';

const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages],
  shards: getInfo().SHARD_LIST,
  shardCount: getInfo().TOTAL_SHARDS,
});
client.cluster = new ClusterClient(client);
client.once(Events.ClientReady, () => {
  client.cluster.triggerReady();
  console.log('the bot is ready');
});
client.on(Events.MessageCreate, async (message) => {
  if (message.author.id !== client.user.id) await answer(message.id, (reply) => message.channel.send(reply));
});
await client.login(process.env.DISCORD_TOKEN);
