// The copies of the bot that the nodes run: where, since when, and what they use.

import { Table, badge, isCutOff, isUnheard, text } from './nodes.js';
import { NONE, bytes, number, plural, span, write } from './words.js';

const BADGES = { ready: 'up', starting: 'draining', stopping: 'draining', silent: 'silent', crashed: 'lost', lost: 'lost' };

const at = (id) => document.getElementById(id);

function place({ node, isHome, botShard }) {
  return node + (isHome ? ' (home)' : '') + (botShard === null ? '' : `, shard ${botShard}`);
}

function memory({ usage }) {
  if (!usage?.memoryBytes) return NONE;
  const limit = usage.memoryLimitBytes ? ` of ${bytes(usage.memoryLimitBytes)}` : '';
  return bytes(usage.memoryBytes) + limit + (usage.renewals ? `, ${plural(usage.renewals, 'renewal')}` : '');
}

function processor({ usage }) {
  return Number.isFinite(usage?.processorPercent) ? `${usage.processorPercent} %, ${span(usage.processorMs)} in all` : NONE;
}

function release({ release: name, usage }) {
  return [name, usage?.commit && `commit ${usage.commit.slice(0, 7)}`].filter(Boolean).join(', ') || NONE;
}

export class Copies {
  constructor() {
    this.table = new Table(at('copies').querySelector('tbody'), [
      { label: 'Runs on', head: true, read: text(place) },
      { label: 'Status', read: (row, cell) => badge(cell, row.stopped ? 'stopped' : row.status, BADGES[row.status]) },
      { label: 'Release', read: text(release) },
      { label: 'Up', number: true, read: text(({ usage }) => (usage ? span(usage.uptimeMs) : NONE)) },
      { label: 'Memory', number: true, read: text(memory) },
      { label: 'Processor', number: true, read: text(processor) },
      { label: 'Restarts', number: true, read: text((row) => number(row.botRestarts ?? row.restarts)) },
      { label: 'Last end', read: text((row) => row.lastEnd ?? NONE) },
    ]);
  }

  render(status) {
    const copies = status.gateway?.copies;
    at('copies').hidden = at('away-tile').hidden = !copies;
    // The shards' failover is only a part of what the bot's users notice.
    at('failover').parentElement.hidden = Boolean(copies);
    if (!copies) return;
    const { wanted, hosts, lastAwayMs, backForMs } = copies;
    const doubt = (row) => (isUnheard(status, row.node) ? 'unknown' : row.silent ? 'silent' : 'ready');
    const rows = copies.rows.map((row) => (row.status === 'ready' ? { ...row, status: doubt(row) } : row));
    const isKnown = !isCutOff(status) && rows.every((row) => row.status !== 'unknown');
    const ready = `${number(copies.ready)} of ${plural(wanted, 'copy', 'copies')} ready`;
    const where = copies.startObstacle ?? (rows.some((row) => row.isHome) ? 'it stays on its home' : `${plural(hosts.length, 'node')} can run it`);
    write(at('copies-under'), `${ready}${isKnown ? '' : ', as last known'}; ${where}`);
    const [away, under] = !isKnown ? ['unknown', 'this node has no news of it']
      : isAway(status) ? ['now', 'it gets no events, or does not answer']
        : lastAwayMs ? [span(lastAwayMs), `until ${span(backForMs)} ago`] : unseenAbsence(status);
    write(at('away'), away);
    write(at('away-under'), under);
    at('away').classList.toggle('bad', away === 'now');
    this.table.fill(rows, (row, nth) => nth);
  }
}

// A node that went down with the bot has not seen the outage, and may have no other node that tells it.
function unseenAbsence({ node, nodes = [] }) {
  const ago = `${span(node.uptimeMs)} ago`;
  const hasRestarted = nodes.some(({ id, boot }) => id === node.id && boot > 1);
  return hasRestarted ? ['unknown', `this node was down itself until ${ago}`] : ['not yet', `since this node started, ${ago}`];
}

// A bot on the WebSocket API has no bot shards, and never counts as ready.
function isAway({ gateway: { total, copies }, health, troubles = [] }) {
  return (total > 0 && copies.ready < copies.wanted) || health?.readyShards === 0
    || troubles.some((it) => ['noBot', 'botCrashes', 'botSilent', 'botStopped'].includes(it.kind));
}
