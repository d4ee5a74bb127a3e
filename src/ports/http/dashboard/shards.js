// The state and the rate of each shard.

import { STATES, stateOf } from './states.js';

// A rate covers the last 5 to 10 s: long enough for a quiet shard, and short enough to show a failover.
const WINDOW_MS = 5_000;
// The shortest time over which a rate is calculated. A shard's first row may be much older than its second.
const RATE_AFTER_MS = 1_800;
// The maximum number of rows that a node sends in a second. With more shards, they take turns.
const ROWS_A_LOOK = 2_048;
const LOOK_MS = 1_000;

// Stands for the owner of shards that no node owns.
export const NOBODY = '';

export class Shards {
  constructor() {
    this.rows = [];
    this.total = null;
    this.counts = Object.fromEntries(STATES.map((state) => [state.name, 0]));
    this.changed = new Set();
    this.unheard = new Set();
    this.at = null;
  }

  // Handles a message of the stream. If the total has fallen, the bot was resharded, and the shards beyond it are
  // removed.
  take({ total, rows = [] }, at = performance.now()) {
    if (Number.isInteger(total)) {
      for (let id = total; id < this.rows.length; id += 1) this.drop(id);
      this.rows.length = Math.min(this.rows.length, total);
      this.total = total;
    }
    this.at = at;
    for (const row of rows) {
      const id = row.shard;
      if (!Number.isInteger(id) || id < 0 || (this.total !== null && id >= this.total)) continue;
      const before = this.rows[id];
      const state = stateOf(row) === 'ready' && this.unheard.has(row.node) ? 'unknown' : stateOf(row);
      if (before) this.counts[before.state] -= 1;
      this.counts[state] += 1;
      const moved = Boolean(before) && (before.row.node ?? NOBODY) !== (row.node ?? NOBODY);
      if (!before || moved || before.state !== state) this.changed.add(id);
      const [from, mark] = samples(before, row, at);
      this.rows[id] = { row, state, at, from, mark, movedAt: moved ? at : before?.movedAt };
    }
  }

  // Names the owners whose shards must not be shown as ready.
  doubt(owners) {
    if (owners.join() === [...this.unheard].join()) return;
    this.unheard = new Set(owners);
    this.take({ rows: this.rows.filter(Boolean).map((it) => it.row) });
  }

  drop(id) {
    const gone = this.rows[id];
    if (!gone) return;
    this.counts[gone.state] -= 1;
    delete this.rows[id];
    this.changed.add(id);
  }

  // Events per second. NaN if this is unknown, for example because the shard's owner was not asked.
  rate(id) {
    const { row, from, at } = this.rows[id] ?? {};
    if (!from || !row.sequence) return NaN;
    // A row that did not come is unchanged, or it is not its turn yet.
    const turn = this.total > ROWS_A_LOOK ? Math.ceil(this.total / ROWS_A_LOOK) * LOOK_MS : 0;
    const took = Math.max(at, this.at - turn) - from.at;
    return took >= RATE_AFTER_MS ? ((row.sequence - from.sequence) * 1_000) / took : NaN;
  }

  rateOfAll() {
    let sum = NaN;
    for (let id = 0; id < this.rows.length; id += 1) {
      const rate = this.rows[id] ? this.rate(id) : NaN;
      if (!Number.isNaN(rate)) sum = (Number.isNaN(sum) ? 0 : sum) + rate;
    }
    return sum;
  }
}

// Two earlier sequences of a shard. The rate is calculated from the older one, which the newer one replaces later.
function samples(before, row, at) {
  if (!row.sequence) return [null, null];
  const now = { sequence: row.sequence, at };
  const kept = before?.from && before.row.session === row.session && before.row.sequence <= row.sequence;
  if (!kept) return [now, now];
  return at - before.mark.at > WINDOW_MS ? [before.mark, now] : [before.from, before.mark];
}
