// Runs under a `ShardingManager`, which replaces a child that has crashed.
import { ShardingManager } from "discord.js";

const manager = new ShardingManager("has_no_habit.mjs", { token: process.env.DISCORD_TOKEN, totalShards: 1 });
manager.on("shardCreate", (shard) => shard.on("error", console.error));
await manager.spawn({ timeout: -1 });
