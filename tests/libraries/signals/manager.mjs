// Runs `bot.mjs` under a `ShardingManager`, which starts each child again that ends.
import { fileURLToPath } from "node:url";

import { ShardingManager } from "discord.js";

const bot = fileURLToPath(new URL("bot.mjs", import.meta.url));
const manager = new ShardingManager(bot, { totalShards: 1, shardArgs: process.argv.slice(2) });
manager.on("shardCreate", (shard) => shard.on("death", () => console.log("step respawn")));
await manager.spawn({ timeout: -1 });
