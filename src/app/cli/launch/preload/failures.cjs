// Reports errors in the work of a client's start: in its first ready listeners, in the work that they begin without
// awaiting it, and before them. A bot that only logs such an error would go on without its commands.
'use strict';

const timers = require('node:timers');
const { inspect, types } = require('node:util');
const { watchUncaughtErrors } = require('./exits.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { ignoreError } = require('./wrappers.cjs');

/** The errors that show broken code. */
const CODE_ERROR = /^ReferenceError|MODULE_NOT_FOUND/;
const INSPECTED = { depth: 1, colors: false, customInspect: false };
/** How long a ready listener's work is followed. This outlasts a deploy's trial. Meanwhile, promises are slower. */
const FOLLOWS_MS = 15_000;

/** The reports that wait for the end of a client's first ready listeners. Until then, no event's handler can have failed. */
let early = new Set();
/** Afterwards, this tells the listeners' work from that of the handlers. */
let listenersWork;
let followTimer;

function followFailures() {
  watchUncaughtErrors((error) => {
    if (!early && !listenersWork?.getStore()) return;
    ignoreError(() => {
      const name = nameFailure(inspect(error, INSPECTED));
      // If the error ends the process, its exit status says enough.
      if (early) early.add(name);
      else timers.setImmediate(reportOfProcess, name).unref();
    });
  });
}

/** Calls the first ready listeners by way of `emit`. */
function followListeners(emit) {
  // The error of a listener that throws comes without its context.
  early ??= new Set();
  listenersWork ??= new (require('node:async_hooks').AsyncLocalStorage)();
  timers.clearTimeout(followTimer);
  followTimer = timers.setTimeout(stopFollowing, FOLLOWS_MS).unref();
  return listenersWork.run(true, emit);
}

function stopFollowing() {
  ignoreError(() => listenersWork.disable());
  listenersWork = undefined;
}

/** The first ready listeners have ended with these results. The bot may have handled a rejection among them. */
function reportFailures(results) {
  for (const result of results.filter(types.isPromise)) {
    ignoreError(() => {
      const error = /^[^{]*\{\s*<rejected> (.*)/s.exec(inspect(result, INSPECTED))?.[1];
      if (error) reportOfProcess(nameFailure(error));
    });
  }
  early?.forEach((name) => reportOfProcess(name));
  early = undefined;
}

/** Only the type of an error is reported, because its message may hold a secret. */
function nameFailure(error) {
  const cause = CODE_ERROR.exec(error)?.[0];
  return cause ? `broken-${cause}` : `raised-${/^\w*Error\b/.exec(error)?.[0] ?? 'Error'}`;
}

module.exports = { followFailures, followListeners, reportFailures };
