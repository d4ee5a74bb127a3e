// Adapts the package `ws`, which has the gateway connections of all known libraries.
'use strict';

const { followEvents, headOf, openDispatchFile } = require('./connections.cjs');
const { answerHello, hasKnownClient } = require('./readiness.cjs');
const { delayPongs, hasOnlySockets } = require('./threads.cjs');

/** A `WebSocket` of the package `ws` leads to a node if its HELLO says so. */
function adaptWs(socket) {
  socket.once('message', (data) => {
    if (!headOf(data).includes('"_trace":["apolo"]')) return;
    followEvents(socket);
    answerHello(socket, data);
    if (hasOnlySockets()) delayPongs(socket);
    else if (hasKnownClient()) openDispatchFile(socket, data);
  });
}

module.exports = { adaptWs };
