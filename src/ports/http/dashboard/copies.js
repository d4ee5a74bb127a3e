// The copies of the bot that the nodes run: where, since when, and what they use.

import { Table, badge, text } from './nodes.js';
import { NONE, bytes, number, plural, span, write } from './words.js';

const BADGES = { ready: 'up', starting: 'draining', stopping: 'draining', crashed: 'lost', lost: 'lost' };

const at = (id) => document.getElementById(id);

function memory({ usage }) {
  if (!usage?.memoryBytes) return NONE;
  const limit = usage.memoryLimitBytes ? ` of ${bytes(usage.memoryLimitBytes)}` : '';
  return bytes(usage.memoryBytes) + limit + (usage.renewals ? `, ${plural(usage.renewals, 'renewal')}` : '');
}

function processor({ usage }) {
  return Number.isFinite(usage?.processorPercent) ? `${usage.processorPercent} %, ${span(usage.processorMs)} in all` : NONE;
}

export class Copies {
  constructor() {
    this.table = new Table(at('copies').querySelector('tbody'), [
      { label: 'Runs on', head: true, read: text((row) => row.node + (row.botShard === null ? '' : `, shard ${row.botShard}`)) },
      { label: 'Status', read: (row, cell) => badge(cell, row.stopped ? 'stopped' : row.status, BADGES[row.status]) },
      { label: 'Release', read: text((row) => row.release ?? NONE) },
      { label: 'Up', number: true, read: text(({ usage }) => (usage ? span(usage.uptimeMs) : NONE)) },
      { label: 'Memory', number: true, read: text(memory) },
      { label: 'Processor', number: true, read: text(processor) },
      { label: 'Restarts', number: true, read: text((row) => number(row.restarts)) },
      { label: 'Last end', read: text((row) => row.lastEnd ?? NONE) },
    ]);
  }

  render({ gateway }) {
    const copies = gateway?.copies;
    at('copies').hidden = at('away-tile').hidden = !copies;
    // The shards' failover is only a part of what the bot's users notice.
    at('failover').parentElement.hidden = Boolean(copies);
    if (!copies) return;
    const { ready, wanted, hosts, rows, lastAwayMs, backForMs } = copies;
    write(at('copies-under'), `${number(ready)} of ${plural(wanted, 'copy', 'copies')} ready; ${plural(hosts.length, 'node')} can run it`);
    write(at('away'), lastAwayMs ? span(lastAwayMs) : 'never');
    write(at('away-under'), lastAwayMs ? `until ${span(backForMs)} ago` : 'since this node started');
    this.table.fill(rows, (row, nth) => nth);
  }
}
