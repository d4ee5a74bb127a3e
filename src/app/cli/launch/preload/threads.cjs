// Names a client's process and thread. If its sockets are in other threads, these answer the node's pings only while
// the thread with the bot's handlers runs.
'use strict';

const { Buffer } = require('node:buffer');
const threads = require('node:worker_threads');
const { variable } = require('./environment.cjs');
const { beginStart, starts, watchStarts } = require('./readiness.cjs');
const { wrap } = require('./wrappers.cjs');

/** discord.js' `ShardingManager` and discord-hybrid-sharding set these for their children. */
const MANAGER_VARIABLES = ['SHARDING_MANAGER', 'CLUSTER_MANAGER'];

/** Only in a thread of a `WorkerShardingStrategy`: the result of `nameThread` in the client's thread. */
let clientThread;
/** Only in a thread of a `WorkerShardingStrategy`: calls its argument once the client's thread has answered. */
let askClientThread;
let isServingThreads = false;

/** The part of the gateway's URL that says where the client runs. */
function nameClient() {
  return clientThread ?? nameThread();
}

/** Lets the node tell a child's replacement from a second client. A worker has its own file in `argv` once that runs. */
function nameThread() {
  // FNV-1a
  const hash = Buffer.from(process.argv[1] ?? '').reduce((sum, byte) => Math.imul(sum ^ byte, 0x01000193), 0x811c9dc5);
  const entry = (hash >>> 0).toString(16).padStart(8, '0');
  const managed = MANAGER_VARIABLES.some(variable) ? '&apolo_managed=1' : '';
  return `apolo_pid=${process.pid}&apolo_thread=${threads.threadId}&apolo_entry=${entry}${managed}`;
}

/** Gives each new thread a channel. On it, this thread echoes each message, and says when it is ready. */
function serveSocketThreads() {
  if (isServingThreads || globalThis.Bun || globalThis.Deno) return;
  isServingThreads = true;
  publishClientThread();
  watchStarts(publishClientThread);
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
  threads.setEnvironmentData('apolo-client', { name: nameThread(), isStarting: starts.size > 0 });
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

function hasOnlySockets() {
  return Boolean(askClientThread);
}

function openChannel(threadId, onMessage) {
  const channel = new threads.BroadcastChannel(`apolo-${threadId}`);
  channel.onmessage = ({ data }) => onMessage(data);
  channel.unref();
  return channel;
}

/** The node takes a pong as a sign that the handlers run. */
function delayPongs(socket) {
  wrap(socket, 'pong', (pong, _, [data, mask, callback]) => {
    askClientThread(() => socket.readyState === socket.OPEN && pong.call(socket, data, mask));
    // `ws` drops a connection that has too many pending pongs.
    callback?.();
  });
}

module.exports = { delayPongs, followClientThread, hasOnlySockets, nameClient, serveSocketThreads };
