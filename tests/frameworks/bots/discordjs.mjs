// A discord.js bot. The sharding manager runs it too.
import { Client, Events, GatewayIntentBits } from 'discord.js';
import { answer } from './answer.mjs';

const client = new Client({ intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages] });
client.once(Events.ClientReady, () => client.shard ?? console.log('the bot is ready'));
client.on(Events.MessageCreate, async (message) => {
  if (message.author.id !== client.user.id) await answer(message.id, (reply) => message.channel.send(reply));
});
await client.login(process.env.DISCORD_TOKEN);
