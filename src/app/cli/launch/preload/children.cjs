// Has the bot's children load the script too, and reports a launcher that starts shards of its own.
'use strict';

const { join, relative } = require('node:path');
const threads = require('node:worker_threads');
const { ownShard, variable } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { reportBotProcess } = require('./signals.cjs');
const { before } = require('./wrappers.cjs');

/** The path of a script that is not the bot's own, such as that of npm or nodemon, as seen from the bot's folder. */
const TOOL_PATH = /(^|\/)(\.|node_modules\/|bin\/)/;

/** Has child processes load this file even if they get other NODE_OPTIONS. See `shim.sh`. */
function passOnToChildren() {
  const [option, path, shims] = [variable('APOLO_NODE_OPTION'), variable('PATH'), join(__dirname, 'bin')];
  if (!option) return;
  if (path && !path.split(':').includes(shims)) process.env.PATH = `${shims}:${path}`;
  // `fork` does not search the PATH.
  before(require('node:child_process').ChildProcess.prototype, 'spawn', ({ envPairs } = {}) => {
    const at = envPairs?.findIndex((pair) => pair.startsWith('NODE_OPTIONS=') && !pair.includes(option));
    if (at >= 0) envPairs[at] = envPairs[at].replace('=', () => `=${option} `);
  });
}

/** The first process that runs the bot's own code leaves its id to its children. */
function markFirstProcess() {
  if (globalThis.Deno || !ownShard() || !process.argv[1]) return;
  if (!TOOL_PATH.test(relative('.', process.argv[1]))) process.env.APOLO_FIRST_PROCESS ??= String(process.pid);
}

/** This process connects to the gateway. Under `--bot-shards`, only the first process should. */
function reportConnection() {
  reportBotProcess();
  if (!ownShard()) return;
  reportOfProcess(`connects-${process.pid}`);
  const first = variable('APOLO_FIRST_PROCESS');
  if (first && (first !== String(process.pid) || !threads.isMainThread)) reportOfProcess('launched');
}

module.exports = { markFirstProcess, passOnToChildren, reportConnection };
