// apolo has Node.js, Bun and Deno load this file before the bot, in every process and worker thread. It is one file,
// because Deno may have no permission to read a second one.
//
// - It sends requests for Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.
//   Clients get the node's address before they connect, so the `Host` header names the node.
// - It gives discord.js the shard in APOLO_BOT_SHARD.
// - It removes the libraries' own pauses between identifies, because the node has no limit on them.
// - It delays a `ShardingManager`'s questions to its children until they have all started.
// - It tells the node which start, process and thread a client belongs to, and when it is ready for events.
// - It answers the node's pings only while the thread with the bot's handlers runs.
// - It tells the node when the bot ends on purpose, so that its last events do not come again.
// - It notes each event before its handlers run, so that one on which the bot hangs does not come again.
// - It reports the bot's ports, its launcher, the files that it writes or holds in memory, messages that answer no event,
//   and an error of its ready listeners. In a deploy, it halts the new process at a file or port of the old one. See
//   `supervise/reports.rs`.
'use strict';

const { Buffer } = require('node:buffer');
const EventEmitter = require('node:events');
const { closeSync, constants, existsSync, openSync, readFileSync, realpathSync, writeFileSync, writeSync } = require('node:fs');
const Module = require('node:module');
const { isIPv6 } = require('node:net');
const { join, relative, resolve: resolvePath } = require('node:path');
const timers = require('node:timers');
const { fileURLToPath, urlToHttpOptions } = require('node:url');
const { inspect, types } = require('node:util');
const threads = require('node:worker_threads');

const REST_HOST = /^((canary|ptb)\.)?discord(app)?\.com$/;
const GATEWAY_HOST = /^gateway(-[a-z0-9-]+)?\.discord\.gg$/;
const GATEWAY_PATH = /^\/\?(.*&)?v=\d/;

/** The beginning of an event from a node, which is readable even with compression, and the most bytes that it has. */
const EVENT_HEAD = /\{"t":"\w+","s":(\d+),"op":0,/;
const HEAD_BYTES = 128;
const DISPATCH_FILE = /"dispatched":"([^"]*\/apolo-dispatched-\w+)"/;

const READY_EVENTS = ['ready', 'clientReady'];
/** Some ready listeners never end. */
const READY_MS_MAX = 5000;
const READY_POLL_MS = 10;
const THROWN = Symbol('thrown');
/** The errors of a ready listener that show broken code. */
const CODE_ERROR = /^ReferenceError|MODULE_NOT_FOUND/;

/** An exit this soon after an uncaught error is part of the crash. Error reporters take up to two seconds. */
const CRASH_MS = 3000;
/** After the usual code 1000, the node would count the events that a crashing bot has read as handled. */
const CLOSED_BY_CRASH = 4000;

/** The path of a script that is not the bot's own, such as that of npm or nodemon, as seen from the bot's folder. */
const TOOL_PATH = /(^|\/)(\.|node_modules\/|bin\/)/;

/** The most written files that a process reports. */
const WRITES_MAX = 1000;
/** The most files whose last reading it remembers. A bot reads its data early. */
const READS_MAX = 10_000;
const NO_DATA = /\/node_modules\/|\.[cm]?[jt]s$/;
/** A bot that replaces a file this long after it has read it holds the file in memory. */
const HELD_AFTER_MS = 5000;

const POST_PATH = /^\/api\/(v\d+\/)?(channels\/\d+\/messages|webhooks\/\d+\/[\w-]{1,100})(\?|$)/;
/** A message that is posted this long after the last event is probably no answer. */
const UNPROMPTED_AFTER_MS = 2000;
const UNPROMPTED_EVERY_MS = 1000;

/** As many buckets as a bot can have shards, so that no shard waits for another. */
const BUCKETS = 4096;
/** The managers' default pauses for each shard, and the signatures of `spawn` that are known to have them. */
const SHARDING_MANAGER = { pauseMs: 5500, signature: /^async spawn\(\{[^}]*\bdelay\b[^,]*=\s*5_?500\b/ };
const CLUSTER_MANAGER = { pauseMs: 7000, signature: /^async spawn\(\{[^}]*\bdelay\b[^,]*=\s*7(_?000|e3)\b/ };
/** How long a `ShardingManager`'s questions wait for its children, from the first one that waits. */
const QUESTIONS_MS_MAX = 60_000;
/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

const node = process.env.APOLO_GATEWAY_URL && new URL(process.env.APOLO_GATEWAY_URL);
const isNodeJs = !globalThis.Bun && !globalThis.Deno;
const reported = new Set();
const listed = { writes: new Set(), held: new Set() };
const reserved = readReserved();
/** For each open gateway connection, the sequence numbers of the last event `received` and the last one `dispatched`. */
const connections = new Map();
let crashedAt = -Infinity;
let uncaughtError;
/** A promise for each client that is starting. No connection tells its client, so a new one waits for all of these. */
const starts = new Set();
const watchedClients = new WeakMap();
let hasKnownClient = false;
/** Only in a thread of a `WorkerShardingStrategy`: the result of `nameThread` in the client's thread. */
let clientThread;
/** Only in a thread of a `WorkerShardingStrategy`: calls its argument once the client's thread has answered. */
let askClientThread;
let isServingThreads = false;
let aliveTimer;
let unpromptedFrom = 0;

if (node) {
  followPorts();
  if (isNodeJs) followFiles();
  markFirstProcess();
  redirectHttp();
  if (globalThis.Bun || globalThis.Deno) redirectGlobals();
  else followClientThread();
  adaptEmitters();
  adaptEris();
  announceExit();
  passOnToChildren();
  report(`loaded/${process.pid}`);
}

function redirectHttp() {
  const modules = { 'http:': require('node:http'), 'https:': require('node:https') };
  const originals = {};
  // The global agent may lead to a proxy, which can't reach the node.
  const { Agent, globalAgent } = modules[node.protocol];
  let agent;
  for (const [protocol, module] of Object.entries(modules)) {
    originals[protocol] = { request: module.request, get: module.get };
    for (const name of ['request', 'get']) {
      module[name] = function (...args) {
        const options = optionsAtNode(protocol, args);
        if (!options) return originals[protocol][name].apply(this, args);
        const callback = args.find((argument) => typeof argument === 'function');
        agent ??= isNodeJs ? new Agent({ ...globalAgent.options, proxyEnv: undefined }) : undefined;
        return originals[node.protocol][name]({ ...options, agent }, callback);
      };
    }
  }
  Module.syncBuiltinESMExports();
}

/** The options that send a call of `request([url], [options], [callback])` to the node, if it belongs there. */
function optionsAtNode(protocol, [first, second]) {
  const url = typeof first === 'string' || first instanceof URL ? parse(first) : undefined;
  const options = url ? { ...urlToHttpOptions(url), ...second } : { ...first };
  if (options.socketPath) return undefined;

  const host = options.hostname || options.host || 'localhost';
  const origin = `${protocol}//${isIPv6(host) ? `[${host}]` : host}:${options.port ?? ''}`;
  const headers = Object.entries(options.headers ?? {});
  const isWebSocket = headers.some(([name]) => name.toLowerCase() === 'upgrade');
  if (!goesToNode(origin, options.path, isWebSocket)) return undefined;

  notePost(options);
  const { hostname, port } = urlToHttpOptions(node);
  // These were chosen for a connection to Discord.
  for (const name of ['agent', 'createConnection', 'defaultPort', 'host', 'servername']) delete options[name];
  if (!Array.isArray(options.headers)) {
    options.headers = Object.fromEntries(headers.filter(([name]) => name.toLowerCase() !== 'host'));
  }
  return { ...options, protocol: node.protocol, hostname, port, path: pathAtNode(options.path, isWebSocket) };
}

/** In Bun and Deno, `fetch` and `WebSocket` are not made of undici. */
function redirectGlobals() {
  const atNode = (address, isWebSocket) => {
    const url = parse(address);
    const path = url && url.pathname + url.search;
    return url && goesToNode(url.origin.replace(/^ws/, 'http'), path, isWebSocket) && node.origin + pathAtNode(path, isWebSocket);
  };
  globalThis.fetch = new Proxy(fetch, {
    apply(original, self, [input, ...rest]) {
      const isRequest = input instanceof Request;
      const url = atNode(isRequest ? input.url : input, false);
      return original.call(self, url && isRequest ? new Request(url, input) : url || input, ...rest);
    },
  });
  globalThis.WebSocket = new Proxy(WebSocket, {
    construct(original, [address, ...rest], target) {
      const url = atNode(address, true);
      const socket = Reflect.construct(original, [url ? url.replace(/^http/, 'ws') : address, ...rest], target);
      if (url) {
        followEvents(socket);
        socket.addEventListener('message', ({ data }) => answerHello(socket, data), { once: true });
      }
      return socket;
    },
  });
}

// A process can have many copies of a library: the one in Node.js, packages, and copies inside bundles, where classes
// have other names. But each class of interest is an `EventEmitter`, whose constructor calls `init`.
function adaptEmitters() {
  const adapters = [
    [['dispatch', 'close', 'closed', 'destroy', 'destroyed'], redirectUndici],
    [['setSocket', 'pong', 'terminate', 'addEventListener'], adaptWs],
    [['handlePacket', 'checkShardsReady', 'connect'], adaptDiscordJs],
    [['hardReset', 'requestGuildMembers', 'connect'], adaptShard],
    [['createShard', 'respawnAll', 'spawn'], adaptShardingManager],
    [['createCluster', 'respawnAll', 'spawn'], adaptClusterManager],
  ];
  const { init } = EventEmitter;
  EventEmitter.init = function (...args) {
    const result = init.apply(this, args);
    const prototype = Object.getPrototypeOf(this) ?? {};
    adapters.find(([shape]) => shape.every((name) => name in prototype))?.[1](this, prototype);
    return result;
  };
  // Bun does not call `init`. There, a discord.js client is found when it gets a ready listener.
  for (const method of globalThis.Bun ? ['on', 'once'] : []) {
    before(EventEmitter.prototype, method, function (name) {
      if (READY_EVENTS.includes(name) && this.ws?.checkShardsReady) watchReady(this);
    });
  }
}

/** undici, which is also behind `fetch` and `WebSocket`, sends all requests through its `DispatcherBase`. */
function redirectUndici(dispatcher, prototype) {
  let direct;
  dispatcher.dispatch = function (options, ...rest) {
    const isForNode = goesToNode(options?.origin, options?.path, Boolean(options?.upgrade));
    // No known library uses undici's WebSocket, so it would never report ready.
    if (isForNode) options = { ...options, origin: node.origin, path: pathAtNode(options.path, options.upgrade, false) };
    if (isForNode) notePost(options);
    if (isForNode) direct ??= hasOwnConnector(dispatcher) && new dispatcher.constructor();
    return prototype.dispatch.call((isForNode && direct) || this, options, ...rest);
  };
}

/** Whether this is an `Agent` that makes its connections its own way, like those in a `ProxyAgent` and for SOCKS. */
function hasOwnConnector(dispatcher) {
  const field = (name) => dispatcher[Object.getOwnPropertySymbols(dispatcher).find((it) => it.description === name)];
  return field('clients') instanceof Map && typeof field('options')?.connect === 'function';
}

/** A `WebSocket` of the package `ws` leads to a node if its HELLO says so. */
function adaptWs(socket) {
  socket.once('message', (data) => {
    if (!headOf(data).includes('"_trace":["apolo"]')) return;
    followEvents(socket);
    answerHello(socket, data);
    if (askClientThread) delayPongs(socket);
    else if (hasKnownClient) openDispatchFile(socket, data);
  });
}

/** See `proxy/supervised/dispatched.rs`. The bot works without the file. */
function openDispatchFile(socket, hello) {
  const path = !globalThis.Deno && process.env.APOLO_START_ID && DISPATCH_FILE.exec(Buffer.from(hello).toString())?.[1];
  if (!path) return;
  ignoreError(() => {
    const [file, bytes] = [openSync(path, 'r+'), Buffer.alloc(8)];
    socket.once('close', () => closeSync(file));
    connections.get(socket).noteDispatch = (sequence) => {
      bytes.writeUIntLE(sequence || 0, 0, 6);
      ignoreError(() => writeSync(file, bytes, 0, bytes.length, 0));
    };
  });
}

function ignoreError(action) {
  try {
    action();
  } catch {
    // Nothing depends on it.
  }
}

/** The `WebSocketManager` of a discord.js client. */
function adaptDiscordJs(manager) {
  // discord.js checks this only when a shard gets its guilds. If another one is resuming then, it never gets ready.
  manager.on('RESUMED', () => manager.checkShardsReady());
  const shard = ownShard();
  if (shard) {
    before(manager, 'connect', () => Object.assign(manager.client.options, { shards: [shard.id], shardCount: shard.count }));
  }
  before(manager, 'connect', () => {
    watchReady(manager.client);
    if (manager.client.options.ws?.buildStrategy) serveSocketThreads();
  });
  if (manager.attachEvents) before(manager, 'attachEvents', () => addBuckets(manager._ws));
  // discord.js receives a burst of events before it dispatches the first, and holds them back until its status is 0.
  before(manager, 'handlePacket', (packet, from) => {
    // The sockets may be in other threads.
    noteEvent();
    const progress = connections.get(manager._ws?.strategy?.shards?.get(from?.id)?.connection);
    if (progress) progress.dispatched = Math.max(progress.dispatched ?? 0, manager.status === 0 ? packet.s : 0);
    progress?.noteDispatch?.(progress.dispatched);
  });
}

/** A `Shard` of Eris or Oceanic. */
function adaptShard(shard) {
  before(shard, 'connect', () => watchReady(shard.client));
}

/** A client is starting from its login until the listeners of its first ready event have finished. */
function watchReady(client) {
  if (!client?._events) return;
  if (watchedClients.has(client)) return watchedClients.get(client)();
  reportLife();
  hasKnownClient = true;
  const results = [];
  let timer;
  let endStart = beginStart();
  const end = () => (endStart = void endStart?.());
  // A login that has failed may be tried again.
  watchedClients.set(client, () => timer || (endStart ??= beginStart()));
  for (const name of ['destroy', 'disconnect']) if (client[name]) before(client, name, () => timer || end());
  around(client, 'emit', (emit, name) => {
    if (!endStart || !READY_EVENTS.includes(name)) return emit();
    const deadline = performance.now() + READY_MS_MAX;
    timer ??= timers.setInterval(() => {
      if (results.some(isPending) && performance.now() < deadline) return;
      timers.clearInterval(timer);
      results.forEach((it) => ignoreError(() => reportFailure(it)));
      end();
    }, READY_POLL_MS).unref();
    return collectResults(client, name, emit, results);
  });
}

/** Returns the function that ends the start. */
function beginStart() {
  let resolve;
  const start = new Promise((it) => (resolve = it));
  starts.add(start);
  publishClientThread();
  return () => {
    starts.delete(start);
    publishClientThread();
    resolve();
  };
}

/**
 * Calls `emit`, and adds the listeners' results to `results`. The emitter reads a list of wrappers, but the real list is
 * back before the first listener runs. So `once`, `off` and `listeners` work as usual.
 */
function collectResults(emitter, name, emit, results) {
  const { _events: events } = emitter;
  const listeners = events[name];
  if (!listeners) return emit();
  const restore = () => events[name] === wrappers && (events[name] = listeners);
  const wrappers = [listeners].flat().map((listener) => {
    // eventemitter3 keeps a record for each listener.
    const record = typeof listener === 'function' ? undefined : listener;
    function fn(...args) {
      restore();
      if (record?.once) emitter.removeListener(name, record.fn, undefined, true);
      // This stays if the listener throws. To throw its error again would change the crash's report.
      const at = results.push(THROWN) - 1;
      return (results[at] = (record?.fn ?? listener).apply(this, args));
    }
    return record ? { fn, context: record.context } : fn;
  });
  events[name] = wrappers;
  try {
    return emit();
  } finally {
    restore();
  }
}

/** `then` would hide an unhandled rejection, and `finally` would turn a handled one into a crash. */
function isPending(result) {
  const options = { depth: 0, colors: false, customInspect: false };
  return types.isPromise(result) && /^[^{]*\{\s*<pending>/.test(inspect(result, options));
}

/** Reports only the type of a listener's error, because its message may hold a secret. */
function reportFailure(result) {
  const options = { depth: 1, colors: false, customInspect: false };
  const rejection = types.isPromise(result) && /^[^{]*\{\s*<rejected> (.*)/s.exec(inspect(result, options))?.[1];
  const error = result === THROWN ? inspect(uncaughtError, options) : rejection;
  if (!error) return;
  const cause = CODE_ERROR.exec(error)?.[0];
  reportOfProcess(cause ? `broken-${cause}` : `raised-${/^\w*Error\b/.exec(error)?.[0] ?? 'Error'}`);
}

/** Reports ready if the node asks for that. An older node would close the connection. */
function answerHello(socket, hello) {
  if (!headOf(hello).includes('"awaits_ready":true')) return;
  Promise.all(starts).then(() => socket.readyState === socket.OPEN && socket.send('{"op":100,"d":null}'));
}

/** Gives each new thread a channel. On it, this thread echoes each message, and says when it is ready. */
function serveSocketThreads() {
  if (isServingThreads || globalThis.Bun || globalThis.Deno) return;
  isServingThreads = true;
  publishClientThread();
  process.on('worker', (worker) => {
    const channel = openChannel(worker.threadId, (data) => setImmediate(post, data));
    const post = (data = 'ready') => channel.onmessage && channel.postMessage(data);
    Promise.all(starts).then(() => post());
    worker.once('exit', () => {
      channel.onmessage = null;
      channel.close();
    });
  });
}

function publishClientThread() {
  if (isServingThreads) threads.setEnvironmentData('apolo-client', { name: nameThread(), isStarting: starts.size > 0 });
}

/** The other end of that channel, in a thread that has only sockets. */
function followClientThread() {
  const inherited = threads.getEnvironmentData?.('apolo-client');
  if (!inherited) return;
  // Threads that this one starts have no channel.
  threads.setEnvironmentData('apolo-client', undefined);
  if (!threads.workerData?.gatewayInformation) return;
  clientThread = inherited.name;
  const endStart = inherited.isStarting ? beginStart() : undefined;
  const waiting = [];
  const channel = openChannel(threads.threadId, (data) => (data === 'ready' ? endStart?.() : waiting.shift()()));
  askClientThread = (callback) => {
    waiting.push(callback);
    // Both ends wait a turn, so that the library's own messages go first.
    setImmediate(() => channel.postMessage('ping'));
  };
}

function openChannel(threadId, onMessage) {
  const channel = new threads.BroadcastChannel(`apolo-${threadId}`);
  channel.onmessage = ({ data }) => onMessage(data);
  channel.unref();
  return channel;
}

/** The node takes a pong as a sign that the handlers run. */
function delayPongs(socket) {
  const { pong } = socket;
  socket.pong = (data, mask, callback) => {
    askClientThread(() => socket.readyState === socket.OPEN && pong.call(socket, data, mask));
    // `ws` drops a connection that has too many pending pongs.
    callback?.();
  };
}

/** A client pauses only for lack of buckets. The node's own answer has enough, but a REST proxy passes Discord's on. */
function addBuckets(sockets) {
  const fetchInformation = sockets?.fetchGatewayInformation?.bind(sockets);
  if (!fetchInformation) return;
  sockets.fetchGatewayInformation = async (...args) => {
    const gateway = await fetchInformation(...args);
    if (gateway?.session_start_limit && isRedirected(gateway.url)) gateway.session_start_limit.max_concurrency = BUCKETS;
    return gateway;
  };
}

/** discord.js' `ShardingManager`. */
function adaptShardingManager(manager, prototype) {
  const shard = ownShard();
  const { pauseMs, signature } = SHARDING_MANAGER;
  if (shard) {
    // Without this, the manager of each copy would start all shards.
    manager.spawn = function (options) {
      reportOfProcess('launched');
      Object.assign(this, { shardList: [shard.id], totalShards: shard.count });
      return prototype.spawn.call(this, { ...options, amount: shard.count });
    };
  } else if (signature.test(prototype.spawn)) {
    manager.spawn = function (options) {
      if (options?.delay !== undefined) return prototype.spawn.call(this, options);
      const left = () => this.shardList.length - this.shards.size;
      const stop = startTogether(this, 'shardCreate', left, () => (left() > 0 ? pauseMs : 0));
      return prototype.spawn.call(this, { ...options, delay: 0 }).finally(stop);
    };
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
  const { pauseMs, signature } = CLUSTER_MANAGER;
  if (!signature.test(prototype.spawn)) return;
  manager.spawn = function (options) {
    const { queue, spawnOptions } = this;
    // The constructor has put the default into `spawnOptions`.
    const isDefault = options?.delay === undefined && spawnOptions?.delay === pauseMs;
    if (!isDefault || !queue?.options?.auto || !Array.isArray(queue.queue)) return prototype.spawn.call(this, options);
    before(queue, 'add', (item) => (item.timeout = 0));
    const stop = startTogether(this, 'clusterCreate', () => queue.queue.length, (it) => pauseMs * it.shardList.length);
    return prototype.spawn.call(this, options).finally(() => {
      delete queue.add;
      stop();
    });
  };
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
    child.spawn = (next) => spawn(next === longer ? timeout : next);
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
    child.spawn = (timeout) => start(child, spawn, timeout);
  };
  manager.on(created, adapt);
  return () => manager.off(created, adapt);
}

function countCores() {
  const os = require('node:os');
  return isPermitted({ name: 'sys', kind: 'cpus' }) ? os.availableParallelism?.() ?? (os.cpus().length || 1) : 1;
}

/** Eris asks for its buckets only if its token begins with `Bot `. Its emitters may be those of eventemitter3. */
function adaptEris() {
  const { load } = Module.prototype;
  if (!load) return;
  Module.prototype.load = function (file, ...rest) {
    const result = load.call(this, file, ...rest);
    const shards = /\/gateway\/ShardManager\.js$/.test(file) && this.exports?.prototype;
    if (shards?.setConcurrency && shards.tryConnect) {
      before(shards, 'tryConnect', function () {
        watchReady(this._client);
        const { options, gatewayURL } = this._client ?? {};
        if (options?.shardConcurrency === 'auto' && isRedirected(gatewayURL)) this.setConcurrency(BUCKETS);
      });
    }
    return result;
  };
}

/** Whether this address of a gateway leads to the node. */
function isRedirected(address) {
  const url = parse(address);
  return Boolean(url) && (url.host === node.host || GATEWAY_HOST.test(url.hostname));
}

/** The first process that runs the bot's own code leaves its id to its children. */
function markFirstProcess() {
  if (globalThis.Deno || !ownShard() || !process.argv[1]) return;
  if (!TOOL_PATH.test(relative('.', process.argv[1]))) process.env.APOLO_FIRST_PROCESS ??= String(process.pid);
}

/** Under `--bot-shards`, only that process should connect. */
function reportConnection() {
  if (!ownShard()) return;
  reportOfProcess(`connects-${process.pid}`);
  const first = variable('APOLO_FIRST_PROCESS');
  if (first && (first !== String(process.pid) || !threads.isMainThread)) reportOfProcess('launched');
}

/** The shard of this copy, under `--bot-shards`. */
function ownShard() {
  const [, id, count] = /^(\d+)\/(\d+)$/.exec(variable('APOLO_BOT_SHARD')) ?? [];
  return count && { id: Number(id), count: Number(count) };
}

/** Notes how far a gateway connection has come, and announces the end of its session. */
function followEvents(socket) {
  const progress = {};
  connections.set(socket, progress);
  const note = (data) => {
    const sequence = EVENT_HEAD.exec(headOf(data))?.[1];
    if (sequence) noteEvent();
    progress.received = Number(sequence ?? progress.received);
    // Eris and Oceanic run their handlers at once.
    if (progress.dispatched === undefined) progress.noteDispatch?.(progress.received);
  };
  if (socket.prependListener) socket.prependListener('message', note);
  else socket.addEventListener('message', ({ data }) => note(data));
  socket.addEventListener('close', () => connections.delete(socket));
  const { close } = socket;
  socket.close = function (...args) {
    // With another code, the library means to resume.
    if (args[0] !== 1000 && args[0] !== 1001) return close.apply(this, args);
    announceEnd(socket, progress.received);
    return close.apply(this, isCrashing() ? [CLOSED_BY_CRASH] : args);
  };
}

function headOf(data) {
  if (typeof data === 'string') return data.slice(0, HEAD_BYTES);
  const bytes = data instanceof ArrayBuffer ? Buffer.from(data) : data;
  return Buffer.isBuffer(bytes) ? bytes.toString('latin1', 0, HEAD_BYTES) : '';
}

function announceExit() {
  const noteCrash = (error) => ([crashedAt, uncaughtError] = [performance.now(), error]);
  process.on('uncaughtExceptionMonitor', noteCrash);
  // A listener for this event would prevent the crash.
  before(process, 'emit', (name, error) => name === 'unhandledRejection' && noteCrash(error));
  const announce = () => connections.forEach((it, socket) => announceEnd(socket, it.dispatched ?? it.received));
  for (const name of ['exit', 'execve']) if (process[name]) before(process, name, announce);
  Module.syncBuiltinESMExports();
}

function isCrashing() {
  return performance.now() < crashedAt + CRASH_MS;
}

/** Says that the events up to `sequence` are handled. Older nodes see only a heartbeat. */
function announceEnd(socket, sequence) {
  if (socket.readyState !== socket.OPEN || !(sequence >= 0) || isCrashing()) return;
  socket.send(JSON.stringify({ op: 1, d: sequence, ends: true }));
}

/** Has child processes load this file even if they get other NODE_OPTIONS. See `shim.sh`. */
function passOnToChildren() {
  const [option, path, shims] = [variable('APOLO_NODE_OPTION'), variable('PATH'), join(__dirname, 'bin')];
  if (!option) return;
  if (path && !path.split(':').includes(shims)) process.env.PATH = `${shims}:${path}`;
  // `fork` does not search the PATH.
  before(require('node:child_process').ChildProcess.prototype, 'spawn', ({ envPairs } = {}) => {
    const at = envPairs?.findIndex((pair) => pair.startsWith('NODE_OPTIONS=') && !pair.includes(option));
    if (at >= 0) envPairs[at] = envPairs[at].replace('=', () => `=${option} `);
  });
}

/** Whether a request belongs to the node. If so, `apolo exec` is told of it. */
function goesToNode(origin, path, isWebSocket) {
  const url = parse(origin);
  if (!url) return false;

  const isNode = url.origin === node.origin;
  // Seyfert takes only the host name from the gateway's URL, and always uses TLS on port 443.
  const isNodeWithoutPort = url.hostname === node.hostname && !url.port && GATEWAY_PATH.test(path);
  const goes = isWebSocket
    ? isNode || isNodeWithoutPort || GATEWAY_HOST.test(url.hostname)
    : (isNode || REST_HOST.test(url.hostname)) && /^\/api\//.test(path);
  if (goes) report(isWebSocket ? 'gateway' : 'rest');
  if (goes && isWebSocket) reportConnection();
  if (goes && isWebSocket && threads.isMainThread) reportLife();
  if (goes && isWebSocket && isNodeJs) reportOfProcess('writes');
  return goes;
}

/** Says in the path of a gateway connection who connects, and whether it is starting. A request can pass here twice. */
function pathAtNode(path = '/', isWebSocket, isStarting = starts.size > 0) {
  if (!isWebSocket || /^\/apolo\/|[?&]apolo_start/.test(path)) return path;
  const start = variable('APOLO_START_ID');
  const who = start && `apolo_start=${start}&${clientThread ?? nameThread()}`;
  const query = [who, isStarting && 'apolo_starting=1'].filter(Boolean).join('&');
  return query ? path + (path.includes('?') ? '&' : '?') + query : path;
}

/** Lets the node tell a child's replacement from a second client. A worker has its own file in `argv` once that runs. */
function nameThread() {
  // FNV-1a
  const hash = Buffer.from(process.argv[1] ?? '').reduce((sum, byte) => Math.imul(sum ^ byte, 0x01000193), 0x811c9dc5);
  const entry = (hash >>> 0).toString(16).padStart(8, '0');
  return `apolo_pid=${process.pid}&apolo_thread=${threads.threadId}&apolo_entry=${entry}`;
}

/** Creates an empty file. From these files, apolo explains why a bot has not connected. */
function report(name, folder = 'APOLO_REPORTS') {
  if (reported.has(name)) return;
  reported.add(name);
  const path = variable(folder);
  const flag = name === 'writes' ? 'a' : 'w';
  ignoreError(() => path && isPermitted({ name: 'write', path }) && writeFileSync(join(path, name), '', { flag }));
}

/** For `apolo health --bot`. See `alive.rs`. */
function reportLife() {
  if (aliveTimer || !variable('APOLO_ALIVE_DIR')) return;
  const name = `alive-${process.pid}`;
  const again = () => {
    reported.delete(name);
    report(name, 'APOLO_ALIVE_DIR');
  };
  again();
  aliveTimer = timers.setInterval(again, 2000);
  aliveTimer.unref();
}

function noteEvent() {
  unpromptedFrom = performance.now() + UNPROMPTED_AFTER_MS;
}

/** Reports a message that no event has caused. An interaction's webhook has a longer token than `POST_PATH` allows. */
function notePost({ method, path }) {
  if (performance.now() < unpromptedFrom || !/^post$/i.test(method) || !POST_PATH.test(path)) return;
  unpromptedFrom = performance.now() + UNPROMPTED_EVERY_MS;
  reported.delete('posted');
  reportOfProcess('posted');
}

function reportOfProcess(name) {
  report(name, 'APOLO_PROCESS_REPORTS');
}

function variable(name) {
  return isPermitted({ name: 'env', variable: name }) ? process.env[name] : undefined;
}

/** Without a permission, Deno would ask the user or throw. */
function isPermitted(permission) {
  return !globalThis.Deno || globalThis.Deno.permissions.querySync(permission).state === 'granted';
}

/** Calls `hook` with the arguments of each call of a method, ahead of the method. */
function before(object, name, hook) {
  const own = Object.getOwnPropertyDescriptor(object, name) && object[name];
  function value(...args) {
    hook.apply(this, args);
    return (own ?? Object.getPrototypeOf(object)[name]).apply(this, args);
  }
  Object.defineProperty(object, name, { value, writable: true, configurable: true });
}

/** Replaces a method with `hook`, which gets a function that makes the original call, and then the arguments. */
function around(object, name, hook) {
  const own = Object.getOwnPropertyDescriptor(object, name) && object[name];
  function value(...args) {
    return hook(() => (own ?? Object.getPrototypeOf(object)[name]).apply(this, args), ...args);
  }
  Object.defineProperty(object, name, { value, writable: true, configurable: true });
}

/** Reports the files that this process writes, and those that it holds in memory. */
function followFiles() {
  if (!variable('APOLO_PROCESS_REPORTS')) return;
  const readAt = new Map();
  const read = (path) => !NO_DATA.test(path) && (readAt.size < READS_MAX || readAt.has(path)) && readAt.set(path, performance.now());
  // A bot that finds no file starts with empty data, which it may hold just the same.
  const lookFor = (path) => NO_DATA.test(path) || existsSync(path) || read(path);
  const write = (path) => listFile('writes', path);
  const replace = (path) => {
    haltAt(path);
    if (reserved.length > 0) ignoreError(() => haltAt(realpathSync(path)));
    // No file is listed before the bot has connected, so a build adds nothing.
    write(path);
    if (performance.now() > readAt.get(path) + HELD_AFTER_MS) listFile('held', path, realpathSync);
  };
  const open = (path, flags) => {
    const has = (letters, bits) => (typeof flags === 'number' ? flags & bits : typeof flags === 'string' && letters.test(flags));
    if (has(/w/, constants.O_TRUNC)) return replace(path);
    if (!has(/a(?!.*\+)/, constants.O_WRONLY)) read(path);
    if (has(/[a+]/, constants.O_WRONLY | constants.O_RDWR)) write(path);
  };
  const fs = require('node:fs');
  /** For each function, the position of its file, and what it does to it. */
  const uses = {
    readFile: [0, read],
    exists: [0, lookFor],
    access: [0, lookFor],
    writeFile: [0, (path, _, options) => open(path, options?.flag ?? 'w')],
    appendFile: [0, write],
    open: [0, open],
    rename: [1, replace],
    copyFile: [1, replace],
  };
  for (const [name, [at, use]] of Object.entries(uses)) {
    const apply = (original, self, args) => {
      const [file, ...rest] = args.slice(at);
      if (typeof file === 'string' || file instanceof URL) {
        ignoreError(() => use(resolvePath(file instanceof URL ? fileURLToPath(file) : file), ...rest));
      }
      return Reflect.apply(original, self, args);
    };
    for (const [owner, key] of [[fs, name], [fs, `${name}Sync`], [fs.promises, name]]) {
      owner[key] &&= new Proxy(owner[key], { apply });
    }
  }
}

/** Adds a path to a list, once. It throws while there is no list `writes`. */
function listFile(name, path, spell = String) {
  if (listed[name].has(path) || listed[name].size >= WRITES_MAX) return;
  const flags = constants.O_WRONLY | constants.O_APPEND | (name === 'writes' ? 0 : constants.O_CREAT);
  const line = `${existsSync(path) ? spell(path) : path}\n`;
  const descriptor = openSync(join(process.env.APOLO_PROCESS_REPORTS, name), flags);
  try {
    listed[name].add(path);
    writeSync(descriptor, line);
  } finally {
    closeSync(descriptor);
  }
}

/** The paths and ports that a deploy's old process holds. */
function readReserved() {
  const path = join(variable('APOLO_PROCESS_REPORTS') ?? '', 'reserved');
  const isThere = variable('APOLO_PROCESS_REPORTS') && isPermitted({ name: 'read', path }) && existsSync(path);
  return isThere ? readFileSync(path, 'utf8').split('\n') : [];
}

/** At one of those, this process has shown that it can start. It waits until apolo kills it. */
function haltAt(pathOrPort) {
  if (!reserved.includes(String(pathOrPort))) return;
  // A bot that saves on its way out has shown the opposite.
  if (process._exiting) process.kill(process.pid, 'SIGKILL');
  else reportOfProcess('halted');
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
}

/** Reports which ports the bot gets. Before it listens on one of apolo's default ports, that node is asked to move. */
function followPorts() {
  const reportRefusal = (port, error) => error?.code === 'EADDRINUSE' && reportOfProcess(`refused-${port}`);
  const ports = new WeakMap();
  before(require('node:net').Server.prototype, 'listen', function (first) {
    const port = Number(first?.port ?? first);
    if (!(port > 0)) return;
    haltAt(port);
    freePort(port);
    if (!ports.has(this)) {
      this.on('listening', () => reportOfProcess(`listens-${ports.get(this)}`));
      // A listener for `error` would prevent the crash.
      this.on(EventEmitter.errorMonitor, (error) => reportRefusal(ports.get(this), error));
    }
    ports.set(this, port);
  });
  if (globalThis.Bun) {
    const { serve } = globalThis.Bun;
    globalThis.Bun.serve = (options) => {
      const port = Number(options?.port ?? variable('BUN_PORT') ?? variable('PORT') ?? 3000);
      haltAt(port);
      freePort(port);
      try {
        const server = serve(options);
        reportOfProcess(`listens-${port}`);
        return server;
      } catch (error) {
        reportRefusal(port, error);
        throw error;
      }
    };
  }
}

/** @param {number} port */
function freePort(port) {
  const [apolo, url] = ['APOLO_EXECUTABLE', 'APOLO_BOT_URL'].map(variable);
  if (!apolo || ![3000, 3001, 3002].includes(port) || !isPermitted({ name: 'run', command: apolo })) return;
  try {
    const { stdout } = require('node:child_process').spawnSync(apolo, ['exec', `--free-port=${port}`]);
    if (url && Number(stdout)) process.env.APOLO_BOT_URL = url.replace(`//127.0.0.1:${port}/`, `//127.0.0.1:${Number(stdout)}/`);
  } catch {
    // The port may be free anyway.
  }
}

function parse(url) {
  try {
    return new URL(url);
  } catch {
    return undefined;
  }
}
