// A sharding manager that tells when its children start, and when they are ready. Its argument is JSON.
import os from 'node:os';
import { resolve } from 'node:path';
import { ClusterManager } from 'discord-hybrid-sharding';
import { ShardingManager } from 'discord.js';

const { library, file, children, cores, options, spawn } = JSON.parse(process.argv[2]);
os.availableParallelism = () => cores;

/** Stands for a version whose `spawn` apolo does not know. */
class UnknownManager extends ShardingManager {
  spawn(delay = 1000) {
    return super.spawn({ delay });
  }
}

const manager = {
  'discord.js': () => new ShardingManager(file, { totalShards: children }),
  unknown: () => new UnknownManager(file, { totalShards: children }),
  hybrid: () => new ClusterManager(resolve(file), { totalShards: 6 * children, totalClusters: children, ...options }),
}[library]();

manager.on(library === 'hybrid' ? 'clusterCreate' : 'shardCreate', (child) => {
  console.log(`started ${child.id}`);
  // Timers fire in their order, however busy the machine is.
  setTimeout(() => console.log(`half a second after ${child.id}`), 500);
  child.once('ready', () => console.log(`ready ${child.id}`));
});
await manager.spawn(spawn);
console.log('the bot is ready');
