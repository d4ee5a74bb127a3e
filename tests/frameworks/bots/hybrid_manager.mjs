// By default, the manager asks Discord for the number of shards, with a request that has no setting.
import { resolve } from 'node:path';
import { ClusterManager } from 'discord-hybrid-sharding';

const options = { totalShards: 'auto', totalClusters: 1, token: process.env.DISCORD_TOKEN };
await new ClusterManager(resolve('hybrid_cluster.mjs'), options).spawn({ timeout: -1 });
