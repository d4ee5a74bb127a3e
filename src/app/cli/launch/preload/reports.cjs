// Tells apolo about this process, by way of files. See `supervise/reports.rs`.
'use strict';

const { constants, writeFileSync } = require('node:fs');
const { join } = require('node:path');
const timers = require('node:timers');
const { isPermitted, variable } = require('./environment.cjs');
const { ignoreError } = require('./wrappers.cjs');

const VALUE_BYTES = 8;
const POST_PATH = /^\/api\/(v\d+\/)?(channels\/\d+\/messages|webhooks\/\d+\/[\w-]{1,100})(\?|$)/;
/** A message that is posted this long after the last event is probably no answer. */
const UNPROMPTED_AFTER_MS = 2000;
const UNPROMPTED_EVERY_MS = 1000;

const reported = new Set();
let aliveTimer;
let unpromptedFrom = 0;

/** Creates an empty file. From these files, apolo explains why a bot has not connected. */
function report(name, folder = 'APOLO_REPORTS') {
  if (reported.has(name)) return;
  reported.add(name);
  const path = variable(folder);
  ignoreError(() => path && isPermitted({ name: 'write', path }) && writeFileSync(join(path, name), ''));
}

function reportOfProcess(name) {
  report(name, 'APOLO_PROCESS_REPORTS');
}

/** Sets a report that can change. Each value overwrites the whole last one, so apolo never finds the file empty. */
function reportValue(name, value) {
  const path = variable('APOLO_PROCESS_REPORTS');
  const flag = constants.O_WRONLY | constants.O_CREAT;
  ignoreError(() => path && isPermitted({ name: 'write', path }) && writeFileSync(join(path, name), value.padEnd(VALUE_BYTES), { flag }));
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

module.exports = { noteEvent, notePost, report, reportLife, reportOfProcess, reportValue };
