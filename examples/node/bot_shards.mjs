// A discord.js bot in several processes, without ShardingManager or Redis. Each bot shard answers the others, and tells
// them what has changed. `npm ci`, then `apolo dev -- node bot_shards.mjs`, or `apolo join … --bot-shards 4 -- node bot_shards.mjs`.
import { connectCluster } from "apolo-client";
import { Client, Events, GatewayIntentBits } from "discord.js";

const client = new Client({ intents: [GatewayIntentBits.Guilds] });
const cluster = await connectCluster({ client });
const settings = new Map(); // by guild, as read from your database

// A handler runs once for each bot shard, and a process may have several.
cluster.registerHandler("get-guild-count", (_, { shard }) => client.guilds.cache.filter((it) => it.shardId === shard).size);

// After a change, your website calls `cluster.request({ guild }, "refresh-cache", { guild })`.
cluster.registerHandler("refresh-cache", ({ guild }) => {
  settings.delete(guild);
  return { name: client.guilds.cache.get(guild)?.name };
});

cluster.registerHandler("guild-created", ({ name }, { sender }) => console.log(`shard ${sender} has joined ${name}`));
client.on(Events.GuildCreate, ({ name }) => cluster.broadcast("guild-created", { name }).catch(console.error));

async function count() {
  const { answers, failed } = await cluster.requestAll("get-guild-count", null, { idempotent: true });
  const counts = Object.values(answers);
  console.log(`${counts.reduce((sum, guilds) => sum + guilds, 0)} guilds on ${counts.length} bot shards`);
  for (const error of Object.values(failed)) console.log(error.message);
}
client.once(Events.ClientReady, () => count().catch(console.error));

await client.login();
