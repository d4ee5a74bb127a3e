// A `ShardingManager` whose children note their first message, for `cargo bench --bench figures -- --only comeback`.
// Its arguments are the file for the notes, and the number of shards. Without apolo, the API's address follows.
import { appendFileSync } from "node:fs";
import { Client, Events, GatewayIntentBits, ShardingManager } from "discord.js";

const [, file, ...shardArgs] = process.argv;
const [notes, shards, api] = shardArgs;
const note = (shard) => appendFileSync(notes, `${process.env.POD_NAME ?? "alone"} ${process.pid} ${shard}\n`);

if (process.env.SHARDING_MANAGER) {
  const { Guilds, GuildMessages } = GatewayIntentBits;
  const client = new Client({ intents: [Guilds, GuildMessages], rest: api ? { api: api.replace(/\/v10$/, "") } : {} });
  client.once(Events.MessageCreate, () => note(client.shard.ids[0]));
  process.on("disconnect", () => process.exit());
  await client.login(process.env.DISCORD_TOKEN);
} else {
  note("manager");
  await new ShardingManager(file, { totalShards: Number(shards), shardArgs }).spawn();
}
