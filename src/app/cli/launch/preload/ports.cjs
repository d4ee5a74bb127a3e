// Reports the bot's ports, and has the node leave one that the bot wants.
'use strict';

const EventEmitter = require('node:events');
const { isPermitted, variable } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { around, wrap } = require('./wrappers.cjs');

/** Reports which ports the bot gets. Before it listens on one of apolo's default ports, that node is asked to move. */
function followPorts() {
  const reportRefusal = (port, error) => error?.code === 'EADDRINUSE' && reportOfProcess(`refused-${port}`);
  const ports = new WeakMap();
  const follow = (server, port) => {
    if (!ports.has(server)) {
      server.on('listening', () => reportOfProcess(`listens-${ports.get(server)}`));
      // A listener for `error` would prevent the crash.
      server.on(EventEmitter.errorMonitor, (error) => reportRefusal(ports.get(server), error));
    }
    ports.set(server, port);
  };
  wrap(require('node:net').Server.prototype, 'listen', (original, server, args) => {
    const port = Number(args[0]?.port ?? args[0]);
    if (port > 0) {
      freePort(port);
      follow(server, port);
    }
    return Reflect.apply(original, server, args);
  });
  if (globalThis.Bun) {
    around(globalThis.Bun, 'serve', (serve, options) => {
      const port = Number(options?.port ?? variable('BUN_PORT') ?? variable('PORT') ?? 3000);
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
  if (!apolo || ![3000, 3001].includes(port) || !isPermitted({ name: 'run', command: apolo })) return;
  try {
    const { stdout } = require('node:child_process').spawnSync(apolo, ['exec', `--free-port=${port}`]);
    if (url && Number(stdout)) process.env.APOLO_BOT_URL = url.replace(`//127.0.0.1:${port}/`, `//127.0.0.1:${Number(stdout)}/`);
  } catch {
    // The port may be free anyway.
  }
}

module.exports = { followPorts };
