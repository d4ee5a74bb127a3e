// Notes each event before its handlers run, so that one on which the bot hangs does not come again.
'use strict';

const { Buffer } = require('node:buffer');
const { closeSync, openSync, writeSync } = require('node:fs');
const { announceEnd, isCrashing } = require('./exits.cjs');
const { noteEvent } = require('./reports.cjs');
const { ignoreError, wrap } = require('./wrappers.cjs');

/** The beginning of an event from a node, which is readable even with compression, and the most bytes that it has. */
const EVENT_HEAD = /\{"t":"\w+","s":(\d+),"op":0,/;
const HEAD_BYTES = 128;
const DISPATCH_FILE = /"dispatched":"([^"]*\/apolo-dispatched-\w+)"/;

/** After the usual code 1000, the node would count the events that a crashing bot has read as handled. */
const CLOSED_BY_CRASH = 4000;

/** For each open gateway connection, the sequence numbers of the last event `received` and the last one `dispatched`. */
const connections = new Map();

/** Notes how far a gateway connection has come, and announces the end of its session. */
function followEvents(socket) {
  const progress = {};
  connections.set(socket, progress);
  const note = (data) => {
    const sequence = EVENT_HEAD.exec(headOf(data))?.[1];
    if (sequence) noteEvent();
    progress.received = Number(sequence ?? progress.received);
    // Eris and Oceanic run their handlers at once.
    if (progress.dispatched === undefined) progress.noteDispatch?.(progress.received);
  };
  if (socket.prependListener) socket.prependListener('message', note);
  else socket.addEventListener('message', ({ data }) => note(data));
  socket.addEventListener('close', () => connections.delete(socket));
  wrap(socket, 'close', (close, self, args) => {
    // With another code, the library means to resume.
    if (args[0] !== 1000 && args[0] !== 1001) return close.apply(self, args);
    announceEnd(socket, progress.received);
    return close.apply(self, isCrashing() ? [CLOSED_BY_CRASH] : args);
  });
}

/** See `proxy/supervised/dispatched.rs`. The bot works without the file. */
function openDispatchFile(socket, hello) {
  const path = !globalThis.Deno && process.env.APOLO_START_ID && DISPATCH_FILE.exec(Buffer.from(hello).toString())?.[1];
  if (!path) return;
  ignoreError(() => {
    const [file, bytes] = [openSync(path, 'r+'), Buffer.alloc(8)];
    socket.once('close', () => closeSync(file));
    connections.get(socket).noteDispatch = (sequence) => {
      bytes.writeUIntLE(sequence || 0, 0, 6);
      ignoreError(() => writeSync(file, bytes, 0, bytes.length, 0));
    };
  });
}

function headOf(data) {
  if (typeof data === 'string') return data.slice(0, HEAD_BYTES);
  const bytes = data instanceof ArrayBuffer ? Buffer.from(data) : data;
  return Buffer.isBuffer(bytes) ? bytes.toString('latin1', 0, HEAD_BYTES) : '';
}

module.exports = { connections, followEvents, headOf, openDispatchFile };
