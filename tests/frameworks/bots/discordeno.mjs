import { createBot, Intents } from '@discordeno/bot';
import { answer } from './answer.mjs';

const bot = createBot({
  token: process.env.DISCORD_TOKEN,
  intents: Intents.Guilds | Intents.GuildMessages,
  desiredProperties: { message: { id: true, author: true, channelId: true }, user: { id: true } },
  events: {
    ready: () => console.log('the bot is ready'),
    async messageCreate({ id, author, channelId }) {
      if (author.id !== bot.id) await answer(id, (reply) => bot.helpers.sendMessage(channelId, reply));
    },
  },
});
await bot.start();
