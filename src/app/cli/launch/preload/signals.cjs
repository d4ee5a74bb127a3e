// Reports the signal at which this process ends in order. See `supervise/recipients.rs`.
'use strict';

const { isMainThread } = require('node:worker_threads');
const { reportOfProcess, reportValue } = require('./reports.cjs');

const STOP_SIGNALS = ['SIGINT', 'SIGTERM'];

/** Packages such as `signal-exit` add a listener to both signals, so only the difference shows what the bot handles. */
function followSignalListeners() {
  if (!isMainThread) return;
  let known = '';
  let knownToDiffer = false;
  const compare = () => {
    const [interrupts, terminations] = STOP_SIGNALS.map((name) => process.listenerCount(name));
    let handled = '';
    if (interrupts > terminations) handled = 'SIGINT';
    if (terminations > interrupts) handled = 'SIGTERM';
    if (handled !== known) reportValue(`handles-${process.pid}`, handled);
    known = handled;
    const [onInterrupt, onTermination] = STOP_SIGNALS.map(listenerSources);
    const differ = hasOthers(onInterrupt, onTermination) && hasOthers(onTermination, onInterrupt);
    if (differ !== knownToDiffer) reportValue(`differs-${process.pid}`, differ ? 'yes' : '');
    knownToDiffer = differ;
  };
  for (const change of ['newListener', 'removeListener']) {
    process.on(change, (name) => STOP_SIGNALS.includes(name) && queueMicrotask(compare));
  }
}

/** The code of a signal's listeners. `() => end('SIGINT')` and `() => end('SIGTERM')` count as the same. */
function listenerSources(name) {
  return process.listeners(name).map((listener) => String(listener).replaceAll(name, ''));
}

function hasOthers(sources, known) {
  return sources.some((source) => !known.includes(source));
}

/** This process has logged in, or is a sharding manager. So it gets its signal ahead of wrappers such as npm. */
function reportBotProcess() {
  reportOfProcess(`bot-${process.pid}`);
}

module.exports = { followSignalListeners, reportBotProcess };
