// Adapts pm2 as the command of a supervised bot: `pm2-runtime`, or `pm2 start --no-daemon`.
'use strict';

const { readFileSync } = require('node:fs');
const { basename, join } = require('node:path');
const { ownShard, variable } = require('./environment.cjs');
const { reportOfProcess } = require('./reports.cjs');
const { before } = require('./wrappers.cjs');

/** pm2's variables for the files by which other processes find it. */
const ADDRESS_FILES = { PM2_DAEMON_RPC_PORT: 'rpc.sock', PM2_DAEMON_PUB_PORT: 'pub.sock', PM2_PID_FILE_PATH: 'pm2.pid' };

function adaptPm2() {
  const program = basename(process.argv[1] ?? '');
  const isRuntime = program === 'pm2-runtime' || program === 'pm2-docker';
  const folder = variable('APOLO_PROCESS_REPORTS');
  if (!folder || !(isRuntime || (program === 'pm2' && process.argv.includes('--no-daemon')))) return;
  // pm2 would restart a bot that ends at apolo's signal. But only `pm2-runtime` stops the bot at its own signal.
  if (isRuntime) reportOfProcess(`manager-${process.pid}`);
  // In a session of its own, the bot would outlive a killed pm2 or node.
  before(require('node:child_process').ChildProcess.prototype, 'spawn', (options) => (options.detached = false));
  // pm2 hands the bot to any pm2 that runs, such as the one that a deploy replaces, and at its end stops that one
  // with all its programs. Copies start together, so they can't see each other. A lone one stays visible to `pm2 list`.
  if (!ownShard() && !isOtherPm2Running()) return;
  for (const [name, file] of Object.entries(ADDRESS_FILES)) process.env[name] = join(folder, file);
}

function isOtherPm2Running() {
  try {
    const home = variable('PM2_HOME') || join(variable('HOME'), '.pm2');
    return process.kill(Number(readFileSync(variable('PM2_PID_FILE_PATH') || join(home, 'pm2.pid'), 'utf8')), 0);
  } catch (error) {
    return error.code === 'EPERM';
  }
}

module.exports = { adaptPm2 };
