// apolo has Node.js, Bun and Deno load `preload.cjs` before the bot, in every process and worker thread. `parts.rs` joins
// it from the files in this folder, because Deno may have no permission to read a second one.
//
// A part may require only those before it in the list of `parts.rs`. Its exports are constants and functions.
'use strict';

const { markFirstProcess, passOnToChildren } = require('./children.cjs');
const { connections } = require('./connections.cjs');
const { adaptEmitters } = require('./emitters.cjs');
const { node, restoreVariables } = require('./environment.cjs');
const { adaptEris } = require('./eris.cjs');
const { announceExit } = require('./exits.cjs');
const { followFailures } = require('./failures.cjs');
const { adaptPm2 } = require('./pm2.cjs');
const { followPorts } = require('./ports.cjs');
const { redirectGlobals, redirectHttp } = require('./redirect.cjs');
const { report } = require('./reports.cjs');
const { followSignalListeners } = require('./signals.cjs');
const { followClientThread } = require('./threads.cjs');

if (node) {
  restoreVariables();
  followPorts();
  markFirstProcess();
  redirectHttp();
  if (globalThis.Bun || globalThis.Deno) redirectGlobals();
  else followClientThread();
  adaptEmitters();
  adaptEris();
  adaptPm2();
  announceExit(connections);
  followFailures();
  followSignalListeners();
  passOnToChildren();
  report(`loaded/${process.pid}`);
}
