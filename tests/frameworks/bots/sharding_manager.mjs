// By default, the manager asks Discord for the number of shards, with a request that has no setting.
import { ShardingManager } from 'discord.js';

const manager = new ShardingManager('discordjs.mjs', { totalShards: 'auto', token: process.env.DISCORD_TOKEN });
await manager.spawn({ delay: 0, timeout: 120_000 });
console.log('the bot is ready');
