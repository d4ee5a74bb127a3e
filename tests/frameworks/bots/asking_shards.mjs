// A `ShardingManager` and its two children, which ask each other before they log in and as soon as they are ready.
import { fileURLToPath } from 'node:url';
import { Client, ShardingManager } from 'discord.js';

if (process.env.SHARDING_MANAGER) {
  const client = new Client({ intents: [] });
  const ask = () => [client.shard.fetchClientValues('user.username'), client.shard.broadcastEval((it) => it.isReady())];
  await client.shard.fetchClientValues('readyTimestamp').catch(() => {});
  client.once('clientReady', async () => console.log(`ready: ${(await Promise.all(ask())).join(' ')}`)).login();
} else {
  const options = { token: process.env.BOTS_OWN_TOKEN, totalShards: 2, mode: process.argv[2], respawn: false };
  await new ShardingManager(fileURLToPath(import.meta.url), options).spawn();
}
