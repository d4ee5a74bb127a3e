// In a deploy, halts the new process at a file or port of the old one.
'use strict';

const { existsSync, readFileSync } = require('node:fs');
const { join } = require('node:path');
const { isPermitted, variable } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');

const reserved = readReserved();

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

module.exports = { haltAt, reserved };
