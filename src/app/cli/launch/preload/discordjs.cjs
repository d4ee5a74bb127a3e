// Adapts a discord.js client: it gets the shard in APOLO_BOT_SHARD, and does not pause between identifies.
'use strict';

const { connections } = require('./connections.cjs');
const { BUCKETS, ownShard } = require('./environment.cjs');
const { watchReady } = require('./readiness.cjs');
const { isRedirected } = require('./redirect.cjs');
const { noteEvent } = require('./reports.cjs');
const { serveSocketThreads } = require('./threads.cjs');
const { around, before } = require('./wrappers.cjs');

/** The `WebSocketManager` of a discord.js client. */
function adaptDiscordJs(manager) {
  // discord.js checks this only when a shard gets its guilds. If another one is resuming then, it never gets ready.
  manager.on('RESUMED', () => manager.checkShardsReady());
  const shard = ownShard();
  if (shard) {
    before(manager, 'connect', () => Object.assign(manager.client.options, { shards: [shard.id], shardCount: shard.count }));
  }
  before(manager, 'connect', () => {
    watchReady(manager.client);
    if (manager.client.options.ws?.buildStrategy) serveSocketThreads();
  });
  before(manager, 'attachEvents', () => addBuckets(manager._ws));
  // discord.js receives a burst of events before it dispatches the first, and holds them back until its status is 0.
  before(manager, 'handlePacket', (packet, from) => {
    // The sockets may be in other threads.
    noteEvent();
    const progress = connections.get(manager._ws?.strategy?.shards?.get(from?.id)?.connection);
    if (progress) progress.dispatched = Math.max(progress.dispatched ?? 0, manager.status === 0 ? packet.s : 0);
    progress?.noteDispatch?.(progress.dispatched);
  });
}

/** A client pauses only for lack of buckets. The node's own answer has enough, but a REST proxy passes Discord's on. */
function addBuckets(sockets) {
  if (!sockets) return;
  around(sockets, 'fetchGatewayInformation', async (fetchInformation) => {
    const gateway = await fetchInformation();
    if (gateway?.session_start_limit && isRedirected(gateway.url)) gateway.session_start_limit.max_concurrency = BUCKETS;
    return gateway;
  });
}

module.exports = { adaptDiscordJs };
