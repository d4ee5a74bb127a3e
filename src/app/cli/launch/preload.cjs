// apolo has Node.js, Bun and Deno load this file before the bot, in every process and worker thread. It is one file,
// because Deno may have no permission to read a second one.
//
// - It sends requests for Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.
//   Clients get the node's address before they connect, so the `Host` header names the node.
// - It gives discord.js the shard in APOLO_BOT_SHARD.
// - It removes the libraries' own pauses between identifies, because the node has no limit on them.
// - It tells the node when the bot ends on purpose, so that its last events do not come again.
// - It reports the bot's ports and its launcher. See `supervise/reports.rs`.
'use strict';

const { Buffer } = require('node:buffer');
const EventEmitter = require('node:events');
const { writeFileSync } = require('node:fs');
const Module = require('node:module');
const { isIPv6 } = require('node:net');
const { join, relative } = require('node:path');
const { urlToHttpOptions } = require('node:url');
const { isMainThread } = require('node:worker_threads');

const REST_HOST = /^((canary|ptb)\.)?discord(app)?\.com$/;
const GATEWAY_HOST = /^gateway(-[a-z0-9-]+)?\.discord\.gg$/;
const GATEWAY_PATH = /^\/\?(.*&)?v=\d/;

/** The beginning of an event from a node, which is readable even with compression, and the most bytes that it has. */
const EVENT_HEAD = /\{"t":"\w+","s":(\d+),"op":0,/;
const HEAD_BYTES = 128;

/** An exit this soon after an uncaught error is part of the crash. Error reporters take up to two seconds. */
const CRASH_MS = 3000;
/** After the usual code 1000, the node would count the events that a crashing bot has read as handled. */
const CLOSED_BY_CRASH = 4000;

/** The path of a script that is not the bot's own, such as that of npm or nodemon, as seen from the bot's folder. */
const TOOL_PATH = /(^|\/)(\.|node_modules\/|bin\/)/;

/** As many buckets as a bot can have shards, so that no shard waits for another. */
const BUCKETS = 4096;
/** The managers' default pauses for each shard, and the signatures of `spawn` that are known to have them. */
const SHARDING_MANAGER = { pauseMs: 5500, signature: /^async spawn\(\{[^}]*\bdelay\b[^,]*=\s*5_?500\b/ };
const CLUSTER_MANAGER = { pauseMs: 7000, signature: /^async spawn\(\{[^}]*\bdelay\b[^,]*=\s*7(_?000|e3)\b/ };
/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

const node = process.env.APOLO_GATEWAY_URL && new URL(process.env.APOLO_GATEWAY_URL);
const reported = new Set();
/** For each open gateway connection, the sequence numbers of the last event `received` and the last one `dispatched`. */
const connections = new Map();
let crashedAt = -Infinity;

// apolo reads the output through a pipe, but it ends in a file, to which Node.js would write without a queue.
if (!globalThis.Bun && !globalThis.Deno && process.env.APOLO_BLOCKING_OUTPUT) {
  for (const stream of [process.stdout, process.stderr]) stream._handle?.setBlocking?.(true);
}

if (node) {
  followPorts();
  markFirstProcess();
  redirectHttp();
  if (globalThis.Bun || globalThis.Deno) redirectGlobals();
  adaptEmitters();
  adaptEris();
  announceExit();
  passOnToChildren();
  report(`loaded/${process.pid}`);
}

function redirectHttp() {
  const modules = { 'http:': require('node:http'), 'https:': require('node:https') };
  const originals = {};
  for (const [protocol, module] of Object.entries(modules)) {
    originals[protocol] = { request: module.request, get: module.get };
    for (const name of ['request', 'get']) {
      module[name] = function (...args) {
        const options = optionsAtNode(protocol, args);
        if (!options) return originals[protocol][name].apply(this, args);
        const callback = args.find((argument) => typeof argument === 'function');
        return originals[node.protocol][name](options, callback);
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

  const { hostname, port } = urlToHttpOptions(node);
  // These were chosen for a connection to Discord.
  for (const name of ['agent', 'createConnection', 'defaultPort', 'host', 'servername']) delete options[name];
  if (!Array.isArray(options.headers)) {
    options.headers = Object.fromEntries(headers.filter(([name]) => name.toLowerCase() !== 'host'));
  }
  return { ...options, protocol: node.protocol, hostname, port };
}

/** In Bun and Deno, `fetch` and `WebSocket` are not made of undici. */
function redirectGlobals() {
  const atNode = (address, isWebSocket) => {
    const url = parse(address);
    const path = url && url.pathname + url.search;
    return url && goesToNode(url.origin.replace(/^ws/, 'http'), path, isWebSocket) && node.origin + path;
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
      if (url) followEvents(socket);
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
}

/** undici, which is also behind `fetch` and `WebSocket`, sends all requests through its `DispatcherBase`. */
function redirectUndici(dispatcher, prototype) {
  dispatcher.dispatch = function (options, ...rest) {
    const isForNode = goesToNode(options?.origin, options?.path, Boolean(options?.upgrade));
    return prototype.dispatch.call(this, isForNode ? { ...options, origin: node.origin } : options, ...rest);
  };
}

/** A `WebSocket` of the package `ws` leads to a node if its HELLO says so. */
function adaptWs(socket) {
  socket.once('message', (data) => headOf(data).includes('"_trace":["apolo"]') && followEvents(socket));
}

/** The `WebSocketManager` of a discord.js client. */
function adaptDiscordJs(manager) {
  const shard = ownShard();
  if (shard) {
    before(manager, 'connect', () => Object.assign(manager.client.options, { shards: [shard.id], shardCount: shard.count }));
  }
  if (manager.attachEvents) before(manager, 'attachEvents', () => addBuckets(manager._ws));
  // discord.js receives a burst of events before it dispatches the first, and holds them back until its status is 0.
  before(manager, 'handlePacket', (packet, from) => {
    const progress = connections.get(manager._ws?.strategy?.shards?.get(from?.id)?.connection);
    if (progress) progress.dispatched = Math.max(progress.dispatched ?? 0, manager.status === 0 ? packet.s : 0);
  });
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
  if (first && (first !== String(process.pid) || !isMainThread)) reportOfProcess('launched');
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
  const note = (data) => (progress.received = Number(EVENT_HEAD.exec(headOf(data))?.[1] ?? progress.received));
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
  const noteCrash = () => (crashedAt = performance.now());
  process.on('uncaughtExceptionMonitor', noteCrash);
  // A listener for this event would prevent the crash.
  before(process, 'emit', (name) => name === 'unhandledRejection' && noteCrash());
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
  return goes;
}

/** Creates an empty file. From these files, apolo explains why a bot has not connected. */
function report(name, folder = 'APOLO_REPORTS') {
  if (reported.has(name)) return;
  reported.add(name);
  const path = variable(folder);
  try {
    if (path && isPermitted({ name: 'write', path })) writeFileSync(join(path, name), '');
  } catch {
    // The bot works without the file.
  }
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

/** Reports which ports the bot gets. Before it listens on one of apolo's default ports, that node is asked to move. */
function followPorts() {
  const reportRefusal = (port, error) => error?.code === 'EADDRINUSE' && reportOfProcess(`refused-${port}`);
  const ports = new WeakMap();
  before(require('node:net').Server.prototype, 'listen', function (first) {
    const port = Number(first?.port ?? first);
    if (!(port > 0)) return;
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
