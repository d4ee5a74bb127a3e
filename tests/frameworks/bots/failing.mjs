// A bot whose ready listener fails as the argument says. It only logs errors.
import { Client } from 'discord.js';

const LISTENERS = {
  import: () => import(`./${process.argv[2]}.mjs`),
  name: () => (0, eval)('noSuchFunction()'),
  channel: async (client) => client.channels.cache.get('1').send('online'),
};
process.on('uncaughtException', console.error).on('unhandledRejection', console.error);
await new Client({ intents: [] }).once('clientReady', LISTENERS[process.argv[2]]).login(process.env.BOTS_OWN_TOKEN);
