// Tells the node when a client is ready for events.
'use strict';

const timers = require('node:timers');
const { inspect, types } = require('node:util');
const { headOf } = require('./connections.cjs');
const { followListeners, reportFailures } = require('./failures.cjs');
const { reportLife } = require('./reports.cjs');
const { around, before } = require('./wrappers.cjs');

const READY_EVENTS = ['ready', 'clientReady'];
/** Some ready listeners never end. */
const READY_MS_MAX = 5000;
const READY_POLL_MS = 10;

/** A promise for each client that is starting. No connection tells its client, so a new one waits for all of these. */
const starts = new Set();
const watchedClients = new WeakMap();
let isClientKnown = false;
let onStartsChange;

/** A client is starting from its login until the listeners of its first ready event have finished. */
function watchReady(client) {
  if (!client?._events) return;
  if (watchedClients.has(client)) return watchedClients.get(client)();
  reportLife();
  isClientKnown = true;
  const results = [];
  let timer;
  let endStart = beginStart();
  const end = () => (endStart = void endStart?.());
  // A login that has failed may be tried again.
  watchedClients.set(client, () => timer || (endStart ??= beginStart()));
  for (const name of ['destroy', 'disconnect']) before(client, name, () => timer || end());
  around(client, 'emit', (emit, name) => {
    if (!endStart || !READY_EVENTS.includes(name)) return emit();
    const deadline = performance.now() + READY_MS_MAX;
    timer ??= timers.setInterval(() => {
      if (results.some(isPending) && performance.now() < deadline) return;
      timers.clearInterval(timer);
      reportFailures(results);
      end();
    }, READY_POLL_MS).unref();
    return followListeners(() => collectResults(client, name, emit, results));
  });
}

function hasKnownClient() {
  return isClientKnown;
}

/** Calls `listener` whenever a start begins or ends. */
function watchStarts(listener) {
  onStartsChange = listener;
}

/** Returns the function that ends the start. */
function beginStart() {
  let resolve;
  const start = new Promise((it) => (resolve = it));
  starts.add(start);
  onStartsChange?.();
  return () => {
    starts.delete(start);
    onStartsChange?.();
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
      const result = (record?.fn ?? listener).apply(this, args);
      results.push(result);
      return result;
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

/** Reports ready if the node asks for that. An older node would close the connection. */
function answerHello(socket, hello) {
  if (!headOf(hello).includes('"awaits_ready":true')) return;
  Promise.all(starts).then(() => socket.readyState === socket.OPEN && socket.send('{"op":100,"d":null}'));
}

module.exports = { answerHello, beginStart, hasKnownClient, READY_EVENTS, starts, watchReady, watchStarts };
