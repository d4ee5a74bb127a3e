// Combines a shard's status and phase into one state. The style sheet gives each state a colour and a shape.

export const STATES = [
  { name: 'ready', label: 'ready', hint: 'connected, and receives events' },
  { name: 'behind', label: 'behind', hint: 'connected, but waits for its handlers to catch up' },
  { name: 'resuming', label: 'resuming', hint: 'lost its connection, and is getting it back' },
  { name: 'starting', label: 'starting', hint: 'not connected yet' },
  { name: 'down', label: 'down', hint: 'dead, parked or halted' },
  { name: 'unassigned', label: 'unassigned', hint: 'no node owns it' },
  { name: 'unknown', label: 'unknown', hint: 'was ready, but this node has no news of it' },
];

export const PHASES = {
  unassigned: 'unassigned',
  elsewhere: 'known only to its owner',
  backingOff: 'backing off',
  connecting: 'connecting',
  waitingForPermit: 'waiting for permit',
  identifying: 'identifying',
  resuming: 'resuming',
  connected: 'connected',
  behind: 'behind',
  parked: 'parked',
  halted: 'halted',
};

export function stateOf({ status, phase, node }) {
  if (phase === 'halted' || phase === 'parked' || status === 'dead') return 'down';
  if (phase === 'behind') return 'behind';
  if (phase === 'resuming') return 'resuming';
  if (phase === 'connected') return 'ready';
  if (phase === 'unassigned' || !node) return 'unassigned';
  if (status === 'disconnected') return 'resuming';
  // While the owner is connecting, the shard is not ready, even if that was its last report.
  if (status === 'ready') return phase === 'elsewhere' || !phase ? 'ready' : 'resuming';
  return 'starting';
}
