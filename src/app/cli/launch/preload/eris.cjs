// Adapts Eris and Oceanic.
'use strict';

const Module = require('node:module');
const { BUCKETS } = require('./environment.cjs');
const { watchReady } = require('./readiness.cjs');
const { isRedirected } = require('./redirect.cjs');
const { before, wrap } = require('./wrappers.cjs');

/** A `Shard` of Eris or Oceanic. */
function adaptShard(shard) {
  before(shard, 'connect', () => watchReady(shard.client));
}

/** Eris asks for its buckets only if its token begins with `Bot `. Its emitters may be those of eventemitter3. */
function adaptEris() {
  wrap(Module.prototype, 'load', (load, loaded, [file, ...rest]) => {
    const result = load.call(loaded, file, ...rest);
    const shards = /\/gateway\/ShardManager\.js$/.test(file) && loaded.exports?.prototype;
    if (shards?.setConcurrency && shards.tryConnect) {
      before(shards, 'tryConnect', function () {
        watchReady(this._client);
        const { options, gatewayURL } = this._client ?? {};
        if (options?.shardConcurrency === 'auto' && isRedirected(gatewayURL)) this.setConcurrency(BUCKETS);
      });
    }
    return result;
  });
}

module.exports = { adaptEris, adaptShard };
