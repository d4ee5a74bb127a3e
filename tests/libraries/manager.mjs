// Runs `answers.mjs` under a `ShardingManager`, which outlives every crash of its child.
import { ShardingManager } from "discord.js";

const manager = new ShardingManager("answers.mjs", { token: process.env.BOTS_OWN_TOKEN, totalShards: 1 });
manager.on("shardCreate", (shard) => shard.on("error", (error) => console.log(`child failed: ${error}`)));
await manager.spawn({ timeout: -1 });
