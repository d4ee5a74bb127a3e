// What apolo has told this process, and what its runtime permits.
'use strict';

const node = process.env.APOLO_GATEWAY_URL && new URL(process.env.APOLO_GATEWAY_URL);
const isNodeJs = !globalThis.Bun && !globalThis.Deno;
/** As many buckets as a bot can have shards, so that no shard waits for another. */
const BUCKETS = 4096;

function variable(name) {
  return isPermitted({ name: 'env', variable: name }) ? process.env[name] : undefined;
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

module.exports = { BUCKETS, isNodeJs, isPermitted, node, ownShard, parse, variable };
