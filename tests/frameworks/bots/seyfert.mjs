import { Client, config, createEvent } from 'seyfert';
import { answer } from './answer.mjs';

const settings = { token: process.env.DISCORD_TOKEN, intents: ['Guilds', 'GuildMessages'], locations: { base: '.' } };
const client = new Client({ getRC: () => config.bot(settings) });
client.events.set([
  createEvent({ data: { name: 'botReady' }, run: () => console.log('the bot is ready') }),
  createEvent({
    data: { name: 'messageCreate' },
    async run({ id, author, channelId }) {
      if (author.id !== client.botId) await answer(id, (reply) => client.messages.write(channelId, reply));
    },
  }),
]);
await client.start();
