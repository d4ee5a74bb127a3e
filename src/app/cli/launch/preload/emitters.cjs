// Finds the libraries' objects, and gives each to its adapter.
'use strict';

const EventEmitter = require('node:events');
const { adaptDiscordJs } = require('./discordjs.cjs');
const { adaptShard } = require('./eris.cjs');
const { adaptClusterManager, adaptShardingManager } = require('./managers.cjs');
const { READY_EVENTS, watchReady } = require('./readiness.cjs');
const { redirectUndici } = require('./redirect.cjs');
const { before, wrap } = require('./wrappers.cjs');
const { adaptWs } = require('./ws.cjs');

// A process can have many copies of a library: the one in Node.js, packages, and copies inside bundles, where classes
// have other names. But each class of interest is an `EventEmitter`, whose constructor calls `init`.
function adaptEmitters() {
  const adapters = [
    [['dispatch', 'close', 'closed', 'destroy', 'destroyed'], redirectUndici],
    [['setSocket', 'pong', 'terminate', 'addEventListener'], adaptWs],
    [['handlePacket', 'checkShardsReady', 'connect'], adaptDiscordJs],
    [['hardReset', 'requestGuildMembers', 'connect'], adaptShard],
    [['createShard', 'respawnAll', 'spawn'], adaptShardingManager],
    [['createCluster', 'respawnAll', 'spawn'], adaptClusterManager],
  ];
  wrap(EventEmitter, 'init', (init, emitter, args) => {
    const result = init.apply(emitter, args);
    const prototype = Object.getPrototypeOf(emitter) ?? {};
    adapters.find(([shape]) => shape.every((name) => name in prototype))?.[1](emitter, prototype);
    return result;
  });
  // Bun does not call `init`. There, a discord.js client is found when it gets a ready listener.
  for (const method of globalThis.Bun ? ['on', 'once'] : []) {
    before(EventEmitter.prototype, method, function (name) {
      if (READY_EVENTS.includes(name) && this.ws?.checkShardsReady) watchReady(this);
    });
  }
}

module.exports = { adaptEmitters };
