// The table of nodes, and the table of consumer groups.

import { NONE, element, milliseconds, number, plural, release, span, write } from './words.js';

const ROLES = { leader: 'leader', voter: 'voter', learner: 'learner', none: 'none' };

// How many log entries a node may lag before this is marked. A new learner exceeds it only for a moment.
const LAG_MAX = 1_000;

// Fills a table. Rows are kept by key, so that the update in each second changes only their texts.
export class Table {
  constructor(body, columns) {
    this.body = body;
    this.columns = columns;
    this.rows = new Map();
  }

  fill(items, keyOf) {
    const keys = items.map(keyOf);
    const before = [...this.rows.keys()];
    const kept = new Set(keys);
    for (const key of before) if (!kept.has(key)) this.rows.delete(key);
    items.forEach((item, at) => {
      let cells = this.rows.get(keys[at]);
      if (!cells) {
        cells = this.columns.map(({ label, number: right, head }) =>
          element(head ? 'th' : 'td', { 'data-label': label, class: right ? 'n' : null, scope: head ? 'row' : null }));
        this.rows.set(keys[at], cells);
      }
      this.columns.forEach(({ read }, column) => read(item, cells[column]));
    });
    if (keys.length !== before.length || keys.some((key, at) => key !== before[at])) {
      this.rows = new Map(keys.map((key) => [key, this.rows.get(key)]));
      this.body.replaceChildren(...keys.map((key) => element('tr', {}, ...this.rows.get(key))));
    }
  }
}

export const text = (read) => (item, cell) => write(cell, read(item));

// Every node that answers reports its version.
export const silent = (node) => !node.lost && node.version === undefined;

// A member without a lease hears of no changes, and delivers no events.
export const isCutOff = (status) => status.lease === false && !status.waiting;

// Whether the status has only old news of what runs on this node.
export const isUnheard = (status, name) => isCutOff(status) || (status.nodes ?? []).some((it) => it.name === name && silent(it));

// A node's condition, as a CSS class and a word. The worst one counts.
function condition(node) {
  if (node.lost) return ['lost', 'lost'];
  if (node.drains) return ['draining', node.shards ? 'draining' : 'drained'];
  if (silent(node)) return ['silent', 'silent'];
  return ['up', 'up'];
}

export class Nodes {
  constructor() {
    this.table = document.getElementById('nodes');
    this.empty = document.getElementById('nodes-empty');
    this.under = document.getElementById('nodes-under');
    this.nodes = new Table(this.table.tBodies[0], [
      { label: 'Node', head: true, read: (node, cell) => this.name(node, cell) },
      { label: 'Role', read: (node, cell) => badge(cell, ROLES[node.role] ?? node.role, node.role) },
      { label: 'State', read: (node, cell) => badge(cell, condition(node)[1], condition(node)[0]) },
      { label: 'Shards', number: true, read: text((node) => number(node.shards)) },
      { label: 'Lag', number: true, read: (node, cell) => lag(node, cell) },
      { label: 'Round trip', number: true, read: text((node) => milliseconds((node.roundTripUs || NaN) / 1_000)) },
      { label: 'Version', read: text((node) => release(node) ?? NONE) },
      { label: 'Up', number: true, read: text((node) => span(node.lost ? NaN : node.uptimeMs ?? NaN)) },
    ]);
    this.consumers = document.getElementById('consumers');
    this.groups = new Table(this.consumers.querySelector('tbody'), [
      { label: 'Group', head: true, read: (group, cell) => write(cell, group.required ? `${group.name} (required)` : group.name) },
      { label: 'Connected', number: true, read: (group, cell) => {
        cell.classList.toggle('bad', group.required && !group.consumers);
        write(cell, group.required && !group.consumers ? '0, events wait' : number(group.consumers));
      } },
      { label: 'Waiting', number: true, read: text((group) => number(group.waiting)) },
      { label: 'Unacknowledged', number: true, read: text((group) => number(group.unacknowledged)) },
      { label: 'Oldest', number: true, read: text((group) => milliseconds(group.oldestMs ?? NaN)) },
    ]);
  }

  name(node, cell) {
    if (cell.dataset.of === node.name + node.id + this.here) return;
    cell.dataset.of = node.name + node.id + this.here;
    const name = element('bdi', { class: 'name', title: node.id }, node.name || node.id);
    const here = node.id === this.here ? element('span', { class: 'badge here' }, 'this node') : null;
    cell.replaceChildren(...[name, here].filter(Boolean));
  }

  render(status) {
    const { nodes = [], node = {}, leader, term, target, consumers } = status;
    this.here = node.id;
    this.table.parentElement.hidden = !nodes.length;
    this.empty.hidden = Boolean(nodes.length);
    if (!nodes.length) {
      write(this.empty, status.waiting
        ? `${node.name} knows no members yet. A cluster forms once exactly --expect empty nodes can reach each other; if one exists already, this node joins it. Start the other nodes with the same settings, and open their UDP ports.`
        : 'This node knows no members yet.');
    }
    const lead = !nodes.length ? '' : leader ? `${leader} ${isCutOff(status) ? 'led last' : 'leads'}, term ${number(term)}` : 'no leader is known';
    write(this.under, target ? `${lead}; target: ${plural(target.shardsPerNode, 'shard')} a node` : lead);
    this.nodes.fill(nodes.map((it) => (it.id === node.id
      ? { ...it, version: it.version ?? node.version, commit: node.commit, uptimeMs: it.uptimeMs ?? node.uptimeMs } : it)), (it) => it.id);

    this.consumers.hidden = !consumers?.groups.length;
    if (this.consumers.hidden) return;
    write(document.getElementById('consumers-under'), `Consumers connect to ${consumers.url}.`);
    this.groups.fill(consumers.groups, (group) => group.name);
  }
}

export function badge(cell, word, kind) {
  if (cell.dataset.of === word) return;
  cell.dataset.of = word;
  cell.replaceChildren(element('span', { class: `badge ${kind}` }, word));
}

function lag({ lag: entries, lost }, cell) {
  cell.classList.toggle('bad', !lost && entries > LAG_MAX);
  write(cell, number(entries ?? NaN));
}
