// `node ledger.mjs [ENDING]` writes each message into a ledger. Every second one is a `!restart` with this ending.
import { appendFileSync, readFileSync } from 'node:fs';
import { Client, Events, GatewayIntentBits } from 'discord.js';

const { DIRECT_API, DISCORD_TOKEN, HOME, IS_SHARDED } = process.env;
const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages],
  ...(DIRECT_API && { rest: { api: DIRECT_API } }),
  ...(IS_SHARDED && { shards: 'auto' }),
});
const crash = () => Promise.reject(new Error('a bug'));
const ENDINGS = {
  exit: () => process.exit(1),
  close: () => client.destroy().then(() => process.exit(0)),
  crash,
  caught: () => process.on('unhandledRejection', ENDINGS.exit) && crash(),
  tidy: () => process.on('uncaughtException', ENDINGS.close) && crash(),
};

client.once(Events.ClientReady, () => {
  console.log(`the bot is ready with ${client.options.shards}/${client.options.shardCount}`);
});
client.on(Events.MessageCreate, ({ id }) => {
  appendFileSync(`${HOME}/ledger`, `${id}\n`);
  const ids = new Set(readFileSync(`${HOME}/ledger`, 'utf8').split('\n'));
  if ([...ids].indexOf(id) % 2) ENDINGS[process.argv[2]]?.();
});
await client.login(DISCORD_TOKEN);
