// Shows the causes that the node has worked out.

import { element, number, plural, write } from './words.js';

const TITLES = { healthy: 'Healthy', degraded: 'Degraded', critical: 'Critical', waiting: 'Waiting', unknown: 'Connecting' };

// The kinds of causes for which the bot's output may have an error.
const CRASHES = ['botCrashes', 'copyEnded', 'botShardEnded'];

// How often the bot's error is read again. The node has to collect the output of all nodes for it.
const ERROR_EVERY_MS = 5_000;

const at = (id) => document.getElementById(id);

export function verdict(status, counts) {
  if (!status) return { level: 'unknown', title: TITLES.unknown, reasons: [], notes: [] };
  const { nodes = [], waiting } = status;
  const names = [status.node, ...nodes].map((it) => it.name);
  const causes = (status.causes ?? []).map((it) => ({ ...it, text: sentence(it.text, names) }));
  const [reasons, notes] = [false, true].map((isNote) => causes.filter((it) => (it.level === 'healthy') === isNote));
  for (const { name, drains, lost } of nodes) {
    if (drains && !lost && !(status.draining && name === status.node.name)) notes.push({ text: `${name} is handing off its shards.` });
  }
  if (counts.unknown && !reasons.length) notes.push({ text: `${plural(counts.unknown, 'shard')} may be down: a node does not answer.` });
  if (counts.behind) notes.push({ text: `${plural(counts.behind, 'shard')} wait${counts.behind === 1 ? 's' : ''} for handlers to catch up.` });
  const level = waiting ? 'waiting' : reasons[0]?.level ?? 'healthy';
  return { level, title: TITLES[level], reasons: reasons.length ? reasons : [{ text: calm(status) }], notes };
}

// Fills a list with causes. An unchanged list is left alone, so that its text can be selected.
export function renderCauses(box, causes) {
  const of = JSON.stringify(causes);
  if (box.dataset.of === of) return;
  box.dataset.of = of;
  box.replaceChildren(...causes.map(({ text, error, step }) => element('li', {}, ...withCode(text),
    error ? element('samp', {}, error) : null, step ? element('span', { class: 'step' }, ' ', ...withCode(step)) : null)));
}

// The bot's last error. Like its logs, it needs the API token, which this page keeps only in memory.
export class BotError {
  constructor() {
    Object.assign(this, { token: null, text: null, readAt: 0 });
    at('error-unlock').addEventListener('submit', (event) => {
      event.preventDefault();
      Object.assign(this, { token: at('error-token').value.trim(), readAt: 0 });
      at('error-token').value = '';
    });
  }

  // Returns the causes, with the error if one of them is a crash.
  addTo(causes) {
    const crash = causes.find((it) => CRASHES.includes(it.kind));
    if (!crash) this.text = null;
    else if (this.token && Date.now() - this.readAt > ERROR_EVERY_MS) this.read();
    at('error-unlock').hidden = !crash || Boolean(this.text);
    return causes.map((it) => (it === crash ? { ...it, error: this.text } : it));
  }

  async read() {
    this.readAt = Date.now();
    const headers = { authorization: `Bearer ${this.token}` };
    const view = await fetch('/api/v1/cluster', { headers }).then((it) => it.json()).catch(() => null);
    this.text = view?.gateway?.copies?.lastError ?? this.text;
    write(at('error-said'), this.text ? '' : 'The token is wrong, or the bot has printed nothing.');
  }
}

// Commands stand between backticks.
function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, nth) => (nth % 2 ? element('code', {}, part) : part));
}

// A node's name keeps its case.
function sentence(text, names) {
  const start = names.includes(text.split(/[ ,]/)[0]) ? text : text[0].toUpperCase() + text.slice(1);
  return start.endsWith('.') ? start : `${start}.`;
}

function calm({ health, nodes = [], leader }) {
  const on = nodes.length > 1 ? ` on ${plural(nodes.length, 'node')}; ${leader} leads` : '';
  if (!health?.totalShards) return `All conditions of /ready hold${on}.`;
  const all = health.totalShards === 1 ? 'The only shard is' : `All ${number(health.totalShards)} shards are`;
  return `${all} connected${on}.`;
}
