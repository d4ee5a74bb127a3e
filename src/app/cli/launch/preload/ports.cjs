// Reports the bot's ports, and has the node leave one that the bot wants.
'use strict';

const EventEmitter = require('node:events');
const { isPermitted, variable } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { haltAt } = require('./reserved.cjs');
const { around, before } = require('./wrappers.cjs');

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
