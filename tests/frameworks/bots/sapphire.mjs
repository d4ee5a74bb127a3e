import { SapphireClient } from '@sapphire/framework';
import { Events, GatewayIntentBits } from 'discord.js';
import { answer } from './answer.mjs';

const client = new SapphireClient({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages],
  baseUserDirectory: null,
});
client.once(Events.ClientReady, () => console.log('the bot is ready'));
client.on(Events.MessageCreate, async (message) => {
  if (message.author.id !== client.user.id) await answer(message.id, (reply) => message.channel.send(reply));
});
await client.login(process.env.DISCORD_TOKEN);
