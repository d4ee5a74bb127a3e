// Runs `answers.mjs` under a `ShardingManager`, which outlives every crash of its child.
// The file `counts` says how many shards it has.
import { existsSync, readFileSync } from "node:fs";
import { ShardingManager } from "discord.js";

const totalShards = existsSync("counts") ? Number(readFileSync("counts", "utf8")) : 1;
const manager = new ShardingManager("answers.mjs", { token: process.env.BOTS_OWN_TOKEN, totalShards });
manager.on("shardCreate", (shard) => shard.on("error", (error) => console.log(`child failed: ${error}`)));
await manager.spawn({ timeout: -1 });
