// What apolo has told this process, and what its runtime permits.
'use strict';

/** apolo's part of NODE_OPTIONS, which begins with a copy of its variables. See `scripts.rs`. */
const OWN_OPTIONS = /--conditions=apolo:(\S*) --require "(\\.|[^"\\])*"/;

/** apolo's variables, if a task runner has dropped them or Deno hides them. */
const copiedVariables = ownVariable('APOLO_REPORTS') ? {} : readCopy();
const node = variable('APOLO_GATEWAY_URL') && new URL(variable('APOLO_GATEWAY_URL'));
const isNodeJs = !globalThis.Bun && !globalThis.Deno;
/** As many buckets as a bot can have shards, so that no shard waits for another. */
const BUCKETS = 4096;

function variable(name) {
  return ownVariable(name) ?? copiedVariables[name];
}

function ownVariable(name) {
  return isPermitted({ name: 'env', variable: name }) ? process.env[name] : undefined;
}

function readCopy() {
  // Deno asks no permission for this variable.
  const [options, copy] = OWN_OPTIONS.exec(process.env.NODE_OPTIONS) ?? [];
  if (!options) return {};
  return {
    ...Object.fromEntries(new URLSearchParams(copy)),
    APOLO_NODE_OPTION: options,
    APOLO_SCRIPTS: __dirname,
    BUN_OPTIONS: JSON.stringify(`--preload=${__filename}`),
    PYTHONPATH: __dirname,
  };
}

/** Sets the dropped variables again, for apolo's clients and for child processes. */
function restoreVariables() {
  for (const [name, value] of Object.entries(copiedVariables)) {
    if (isPermitted({ name: 'env', variable: name })) process.env[name] ??= value;
  }
}

/** Without a permission, Deno would ask the user or throw. */
function isPermitted(permission) {
  return !globalThis.Deno || globalThis.Deno.permissions.querySync(permission).state === 'granted';
}

/** The shard of this copy, under `--bot-shards`. */
function ownShard() {
  const [, id, count] = /^(\d+)\/(\d+)$/.exec(variable('APOLO_BOT_SHARD')) ?? [];
  return count && { id: Number(id), count: Number(count) };
}

function parse(url) {
  try {
    return new URL(url);
  } catch {
    return undefined;
  }
}

module.exports = { BUCKETS, isNodeJs, isPermitted, node, ownShard, parse, restoreVariables, variable };
