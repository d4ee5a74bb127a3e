// Tells the node when the bot ends on purpose, so that its last events do not come again.
'use strict';

const Module = require('node:module');
const { before } = require('./wrappers.cjs');

/** An exit this soon after an uncaught error is part of the crash. Error reporters take up to two seconds. */
const CRASH_MS = 3000;

let crashedAt = -Infinity;

function announceExit(connections) {
  watchUncaughtErrors(() => (crashedAt = performance.now()));
  const announce = () => connections.forEach((it, socket) => announceEnd(socket, it.dispatched ?? it.received));
  for (const name of ['exit', 'execve']) before(process, name, announce);
  Module.syncBuiltinESMExports();
}

/** Calls `listener` with each uncaught error and each unhandled rejection. */
function watchUncaughtErrors(listener) {
  process.on('uncaughtExceptionMonitor', listener);
  // A listener for this event would prevent the crash.
  before(process, 'emit', (name, error) => name === 'unhandledRejection' && listener(error));
}

function isCrashing() {
  return performance.now() < crashedAt + CRASH_MS;
}

/** Says that the events up to `sequence` are handled. */
function announceEnd(socket, sequence) {
  if (socket.readyState !== socket.OPEN || !(sequence >= 0) || isCrashing()) return;
  socket.send(JSON.stringify({ op: 1, d: sequence, ends: true }));
}

module.exports = { announceEnd, announceExit, isCrashing, watchUncaughtErrors };
