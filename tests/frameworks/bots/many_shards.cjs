// A bot with so many shards that its library's pauses would outlast the test. Its argument names the library.
const { DISCORD_TOKEN, BOT_SHARDS, REST_PROXY, OWN_BUCKETS } = process.env;
const ready = () => console.log('the bot is ready');

if (process.argv[2] === 'eris') {
  const Eris = require('../../libraries/node_modules/eris');
  // Without `Bot ` before the token, Eris does not ask how many buckets it has.
  const own = OWN_BUCKETS && { shardConcurrency: Number(OWN_BUCKETS) };
  const client = new Eris(DISCORD_TOKEN, { intents: ['guilds'], maxShards: Number(BOT_SHARDS), ...own });
  client.once('ready', ready).on('error', console.error);
  client.once('shardReady', () => console.log(`it has ${client.shards.options.concurrency} buckets`));
  client.connect();
} else {
  const { Client, Events } = require('discord.js');
  const client = new Client({ intents: ['Guilds'], shardCount: Number(BOT_SHARDS), rest: REST_PROXY ? { api: REST_PROXY } : {} });
  client.once(Events.ClientReady, ready).login(DISCORD_TOKEN);
}
