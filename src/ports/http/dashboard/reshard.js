// A resharding: the shards that deliver events, and the set that is connected beside them.

import { Table, text } from './nodes.js';
import { list, number, plural, write } from './words.js';

const MISSING_NAMED_MAX = 8;

const STAGES = {
  connecting: 'The new shards connect',
  comparing: 'The events of both sets are compared',
  pausing: 'The old shards finish their events',
  calls: 'The new shards have taken over',
};

const at = (id) => document.getElementById(id);

export class Reshard {
  constructor() {
    this.sets = new Table(at('sets').tBodies[0], [
      { label: 'Set', head: true, read: text((row) => row.name) },
      { label: 'Delivers events', read: text((row) => (row.delivers ? 'yes' : 'no')) },
      { label: 'Shards', number: true, read: text((row) => number(row.total)) },
      { label: 'Connected', number: true, read: text((row) => number(row.connected)) },
      { label: 'Intents', number: true, read: text((row) => String(row.intents)) },
    ]);
  }

  render({ resharding }) {
    const side = resharding?.side;
    at('reshard').hidden = !side;
    if (!side) return;
    const live = { ...resharding, connected: resharding.delivering, delivers: true };
    const [before, after] = side.stage === 'calls' ? [side, live] : [live, side];
    this.sets.fill([{ ...before, name: 'Old' }, { ...after, name: 'New' }], (row) => row.name);
    write(at('reshard-stage'), STAGES[side.stage] ?? String(side.stage));
    write(at('reshard-progress'), progress(side));
    at('reshard-problem').hidden = !side.problem;
    write(at('reshard-problem'), side.problem ? `Last problem: ${side.problem}` : '');
  }
}

function progress(side) {
  if (side.stage === 'calls') return `Old sessions stay connected for ${plural(side.calls, 'voice call')}.`;
  if (side.stage !== 'connecting') return `${plural(side.paired, 'event')} paired.`;
  // The node lists only some of many shards, so the count comes from the totals.
  const named = side.shards.filter((row) => row.status !== 'ready').slice(0, MISSING_NAMED_MAX).map((row) => row.shard);
  const more = side.total - side.connected - named.length;
  return `Not connected yet: ${named.length === 1 ? 'shard' : 'shards'} ${list(named)}${more > 0 ? ` and ${number(more)} more` : ''}.`;
}
