// Reports the bot's ports, and has the node leave one that the bot wants.
'use strict';

const EventEmitter = require('node:events');
const { existsSync, readFileSync } = require('node:fs');
const { join } = require('node:path');
const { isPermitted, variable } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { around, before, ignoreError } = require('./wrappers.cjs');

/** How often a halted process looks whether it may go on. */
const HALTED_POLL_MS = 20;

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
    around(globalThis.Bun, 'serve', (serve, options) => {
      const port = Number(options?.port ?? variable('BUN_PORT') ?? variable('PORT') ?? 3000);
      haltAt(port);
      freePort(port);
      try {
        const server = serve();
        reportOfProcess(`listens-${port}`);
        return server;
      } catch (error) {
        reportRefusal(port, error);
        throw error;
      }
    });
  }
}

/** At a port of a deploy's old process, this one has shown that it can start. It waits until apolo ends one of the two. */
function haltAt(port) {
  const folder = variable('APOLO_PROCESS_REPORTS');
  const path = folder && join(folder, 'reserved');
  if (!path || !isPermitted({ name: 'read', path })) return;
  ignoreError(() => {
    if (!existsSync(path) || !readFileSync(path, 'utf8').split('\n').includes(String(port))) return;
    reportOfProcess('halted');
    while (existsSync(path)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, HALTED_POLL_MS);
  });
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

module.exports = { followPorts };
