// A bot whose ready listener fails as the argument says, or with `start` and `handler`, other work. It only logs errors.
import { Client } from 'discord.js';
import { setTimeout as sleep } from 'node:timers/promises';

const load = (ms = 0) => sleep(ms).then(() => import('./no_such_module.mjs'));
const LISTENERS = {
  import: () => import(`./${process.argv[2]}.mjs`),
  name: () => (0, eval)('noSuchFunction()'),
  channel: async (client) => client.channels.cache.get('1').send('online'),
  unawaited: () => void load(),
  late: () => void load(500),
  timer: () => void setTimeout(() => (0, eval)('noSuchFunction()'), 500),
  start() {},
  handler: () => void load().catch(() => {}),
};
process.on('uncaughtException', console.error).on('unhandledRejection', console.error);
if (process.argv[2] === 'start') load();
const client = new Client({ intents: [] });
client.on('raw', ({ t: type }) => void (type === 'CUE' && load().finally(() => setTimeout(console.log, 300, 'failed'))));
await client.once('clientReady', LISTENERS[process.argv[2]]).login(process.env.BOTS_OWN_TOKEN);
