// Adapts sharding managers: their children start together, and their questions wait until all have started.
'use strict';

const timers = require('node:timers');
const { isPermitted, ownShard } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { reportBotProcess } = require('./signals.cjs');
const { around, before, wrap } = require('./wrappers.cjs');

/** The managers' default pauses for each shard, and the signatures of `spawn` that are known to have them. */
const SHARDING_MANAGER = { pauseMs: 5500, signature: /^async spawn\(\{[^}]*\bdelay\b[^,]*=\s*5_?500\b/ };
const CLUSTER_MANAGER = { pauseMs: 7000, signature: /^async spawn\(\{[^}]*\bdelay\b[^,]*=\s*7(_?000|e3)\b/ };
/** How long a `ShardingManager`'s questions wait for its children, from the first one that waits. */
const QUESTIONS_MS_MAX = 60_000;
/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** discord.js' `ShardingManager`. */
function adaptShardingManager(manager, prototype) {
  reportBotProcess();
  const shard = ownShard();
  const { pauseMs, signature } = SHARDING_MANAGER;
  if (shard) {
    // Without this, the manager of each copy would start all shards.
    wrap(manager, 'spawn', (spawn, _, [options]) => {
      reportOfProcess('launched');
      Object.assign(manager, { shardList: [shard.id], totalShards: shard.count });
      return spawn.call(manager, { ...options, amount: shard.count });
    });
  } else if (signature.test(prototype.spawn)) {
    wrap(manager, 'spawn', (spawn, _, [options]) => {
      if (options?.delay !== undefined) return spawn.call(manager, options);
      const left = () => manager.shardList.length - manager.shards.size;
      const stop = startTogether(manager, 'shardCreate', left, () => (left() > 0 ? pauseMs : 0));
      return spawn.call(manager, { ...options, delay: 0 }).finally(stop);
    });
  }
  if (manager._performOnShards) around(manager, 'spawn', (spawn) => delayQuestions(manager, spawn));
}

/**
 * Calls `spawn`, and delays `fetchClientValues` and `broadcastEval` until its children are ready. In a deploy, the first
 * child gets events while the others start, so its questions would fail or miss a shard.
 */
function delayQuestions(manager, spawn) {
  const children = [];
  let release, timer, asker;
  let released = new Promise((resolve) => (release = resolve)).then(() => (released = undefined));
  around(manager, '_performOnShards', (perform, _method, _args, shardId) => {
    // A child that asks before it logs in would wait for itself.
    if (!released || asker?.ready === false || manager.shards.get(shardId)?.ready) return perform();
    timer ??= timers.setTimeout(release, QUESTIONS_MS_MAX).unref();
    return released.then(perform);
  });
  const follow = (child) => {
    children.push(new Promise((resolve) => child.once('ready', resolve).once('death', resolve)));
    before(child, '_handleMessage', () => {
      asker = child;
      queueMicrotask(() => (asker = undefined));
    });
  };
  manager.on('shardCreate', follow);
  // A subclass's `spawn` may return no promise.
  return Promise.resolve(spawn()).finally(() => {
    manager.off('shardCreate', follow);
    Promise.all(children).then(release);
  });
}

/** discord-hybrid-sharding's `ClusterManager`. Its queue starts the clusters, and pauses after each. */
function adaptClusterManager(manager, prototype) {
  reportBotProcess();
  const { pauseMs, signature } = CLUSTER_MANAGER;
  if (!signature.test(prototype.spawn)) return;
  wrap(manager, 'spawn', (spawn, _, [options]) => {
    const { queue, spawnOptions } = manager;
    // The constructor has put the default into `spawnOptions`.
    const isDefault = options?.delay === undefined && spawnOptions?.delay === pauseMs;
    if (!isDefault || !queue?.options?.auto || !Array.isArray(queue.queue)) return spawn.call(manager, options);
    before(queue, 'add', (item) => (item.timeout = 0));
    const stop = startTogether(manager, 'clusterCreate', () => queue.queue.length, (it) => pauseMs * it.shardList.length);
    return spawn.call(manager, options).finally(() => {
      delete queue.add;
      stop();
    });
  });
}

/**
 * Has a manager start as many children at once as there are cores, until the returned function is called. A manager
 * awaits each child's `spawn`, which now returns as soon as the next child may start.
 *
 * `left` says how many children are still to be created, and `pauseOf` how long the library would pause after one.
 */
function startTogether(manager, created, left, pauseOf) {
  const cores = countCores();
  const starting = new Set();
  /** When the library's own pauses would let the next child start. */
  let due;
  const msUntilDue = () => Math.max(0, due - performance.now());

  async function start(child, spawn, timeout) {
    due ??= performance.now();
    const hasTimeout = timeout !== -1 && timeout !== Infinity;
    // A child shares the processors with others. At a cluster's first start, it also waits for Discord's schedule.
    const longer = Math.min(timeout * cores + msUntilDue(), TIMER_MS_MAX);
    // discord.js remembers the timeout for the child's next start.
    around(child, 'spawn', (_, next) => spawn(next === longer ? timeout : next));
    due += pauseOf(child);

    const spawned = spawn(hasTimeout ? longer : timeout);
    const ready = Promise.all([spawned, new Promise((resolve) => child.once('ready', resolve))]);
    starting.add(ready);
    // A failure stays in the set, and so reaches the manager.
    ready.then(() => starting.delete(ready), () => {});

    // The last child starts alone, because bots take its READY to mean that all are ready.
    const untilRoom = async () => {
      while (starting.size >= (left() > 1 ? cores : 1)) await Promise.race(starting);
    };
    if (hasTimeout) return untilRoom();
    // Without a timeout, the library would not wait for READY. A spare may never get one.
    let timer;
    const untilDue = new Promise((resolve) => (timer = setTimeout(resolve, msUntilDue())));
    return Promise.race([untilRoom(), untilDue]).finally(() => clearTimeout(timer));
  }

  const adapt = (child) => {
    const spawn = child.spawn.bind(child);
    around(child, 'spawn', (_, timeout) => start(child, spawn, timeout));
  };
  manager.on(created, adapt);
  return () => manager.off(created, adapt);
}

function countCores() {
  const os = require('node:os');
  return isPermitted({ name: 'sys', kind: 'cpus' }) ? os.availableParallelism?.() ?? (os.cpus().length || 1) : 1;
}

module.exports = { adaptClusterManager, adaptShardingManager };
