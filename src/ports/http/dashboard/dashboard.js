// The page's entry point: it reads two event streams and draws everything from them.

import { renderCommands, renderService } from './commands.js';
import { Copies } from './copies.js';
import { Details } from './details.js';
import { Gateway } from './gateway.js';
import { BotError, renderCauses, verdict } from './health.js';
import { Jobs } from './jobs.js';
import { ShardMap } from './map.js';
import { Nodes, isCutOff, isUnheard } from './nodes.js';
import { Reshard } from './reshard.js';
import { Rest } from './rest.js';
import { Shards } from './shards.js';
import { Stream } from './stream.js';
import { EVENT_KINDS, Timeline } from './timeline.js';
import { NONE, bytes, compact, list, milliseconds, moment, number, plural, rate, release, span, write } from './words.js';

// A browser opens at most six connections to a host, so a tab that stays in the background closes its second stream.
const HIDDEN_MAX_MS = 60_000;
const RATES_MAX = 120;

const at = (id) => document.getElementById(id);

let status = null;
// From the last status that had any members. A node that starts again has none at first.
let otherNodes = null;
let rates = [];
let asked = false;

const botError = new BotError();
const shards = new Shards();
const nodes = new Nodes();
const copies = new Copies();
const gateway = new Gateway();
const reshard = new Reshard();
const rest = new Rest();
const jobs = new Jobs();
const timeline = new Timeline();
const map = new ShardMap(shards, (id) => details.show(id));
const details = new Details(shards, timeline, () => map.select(null));

const events = new Stream('/api/v1/events', Object.fromEntries(EVENT_KINDS.map((kind) => [kind, (event) => {
  timeline.take(event, kind);
  soon();
}])), { opened: () => timeline.renew() });

const main = new Stream('/api/v1/status/stream', {
  status: (view) => {
    // Another process answers now, and its events have ids of their own.
    const other = status && (status.node.id !== view.node.id || view.node.uptimeMs < status.node.uptimeMs);
    view.nodes?.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
    status = view;
    if (view.nodes?.length) otherNodes = view.nodes.filter((node) => node.id !== view.node.id);
    shards.doubt((view.nodes ?? []).map((it) => it.name).filter((name) => isUnheard(view, name)));
    // Rows of shards come together with the status. If none came, no shard has received an event, and the rates must
    // fall.
    if (performance.now() - shards.at > 2_500) shards.at = performance.now();
    rates = isCutOff(view) ? [] : [...rates, shards.rateOfAll()].slice(-RATES_MAX);
    if (other && !events.closed) events.open();
    soon();
  },
  shards: (message) => {
    shards.take(message);
    soon();
  },
}, { watch: true, opened: () => { if (main?.lastAt && !events.closed) events.open(); } });

// Draws everything that has arrived since the last time at once, with the next frame.
function soon() {
  titles();
  if (asked) return;
  asked = true;
  requestAnimationFrame(() => {
    asked = false;
    render();
  });
}

function render() {
  renderLink();
  renderVerdict();
  if (!status) return;
  copies.render(status);
  renderCommands(status);
  renderFigures();
  nodes.render(status);
  gateway.render(status);
  reshard.render(status);
  rest.render(status);
  jobs.render(status);
  map.render(status.nodes ?? []);
  renderEmptyMap();
  details.render();
  timeline.render();
}

function renderLink() {
  const state = main.state();
  document.body.dataset.link = state;
  const since = main.lastAt ? moment(main.lastAt) : null;
  const quiet = span(Date.now() - (main.lastAt ?? main.openedAt));
  const stale = since ? `Stale since ${since}` : 'No answer';
  write(at('link-text'), { opening: 'Connecting', live: 'Live', reconnecting: 'Reconnecting', stale }[state]);
  at('old').hidden = at('way-on').hidden = state !== 'stale';
  if (state !== 'stale') return;
  const why = `The node has not answered for ${quiet}.`;
  write(at('old'), since ? `${why} The data below is from ${since}, and may be out of date.` : `${why} It is down, or the network between it and this browser is.`);
  write(at('way-on'), wayOn());
}

// The status has no addresses, and a node's port is often open only on its own machine. So these are names, not links.
function wayOn() {
  if (!otherNodes) return 'If the cluster has other nodes, each of them has this page too.';
  if (!otherNodes.length) return 'It is the only node. Check its machine, and start it again if it has ended.';
  const names = otherNodes.toSorted((a, b) => a.lost - b.lost).map(({ name, lost }) => (lost ? `${name} (was lost)` : name));
  return `Every node has this page. Open it on another one: ${list(names)}.`;
}

function judged() {
  return verdict(status, shards.counts);
}

function renderVerdict() {
  const { level, title, reasons, notes } = judged();
  const stale = document.body.dataset.link === 'stale';
  document.body.dataset.level = level;
  const shown = stale ? (status ? `Unknown; was ${title.toLowerCase()}` : 'Unknown') : title;
  write(at('verdict-title'), shown);
  renderService(status, stale ? 'unknown' : level);
  renderCauses(at('reasons'), botError.addTo(reasons));
  renderCauses(at('notes'), notes);
  say(stale, stale ? 'The page is stale: the node does not answer.' : `${title}. ${reasons[0]?.text ?? ''}`, shown);
}

// Tells screen readers about a new verdict once it has lasted for a moment.
let said = null;
let saying;
let words;
function say(stale, latest, key) {
  words = latest;
  if (key === said || (said === null && !status && !stale)) return;
  said = key;
  clearTimeout(saying);
  saying = setTimeout(() => write(at('said'), words), 800);
}

// The title is updated at once, because it is all that shows of a tab in the background, where nothing is drawn.
function titles() {
  const stale = main.state() === 'stale';
  const { title, level } = judged();
  const health = status?.health;
  const sign = { healthy: '✓', degraded: '▲', critical: '✖' }[level] ?? '…';
  const figures = health && !isCutOff(status) ? ` ${health.readyShards}/${health.totalShards}` : '';
  const name = status?.botName ? `${status.botName} – apolo` : 'apolo';
  const wanted = stale ? `? stale – ${name}` : `${sign}${figures} ${title.toLowerCase()} – ${name}`;
  if (document.title !== wanted) document.title = wanted;
}

function renderFigures() {
  const { health, identifies, kept, node, botName, application } = status;
  write(at('bot'), botName ?? (application ? `application ${application}` : ''));
  write(at('seen'), `seen from ${node.name || 'this node'}${node.version ? ` · ${release(node)}` : ''} · up ${span(node.uptimeMs)}`);

  write(at('ready-shards'), isCutOff(status) ? 'unknown' : health ? number(health.readyShards) : NONE);
  const owners = (status.nodes ?? []).filter((it) => it.shards > 0).length;
  write(at('ready-under'), health ? `of ${number(health.totalShards)}, on ${plural(owners, 'node')}` : 'total not known yet');
  write(at('guilds'), health ? compact(health.totalGuilds) : NONE);
  write(at('members'), health ? `${compact(health.totalMembers)} members` : '');
  write(at('rate'), isCutOff(status) ? 'unknown' : rate(rates.at(-1)));
  renderRates();

  write(at('identifies'), identifies ? number(identifies.remaining) : NONE);
  meter(at('identifies-bar'), identifies?.remaining, identifies?.total, (part) => part < 0.1);
  const resets = identifies?.resets_at ?? identifies?.resetsAt;
  const left = resets - Date.now();
  write(at('identifies-under'), !identifies ? 'not known yet'
    : `of ${number(identifies.total)}; resets ${left > 0 ? `in ${span(left)}` : 'now'}`);
  at('identifies-under').title = Number.isFinite(resets) ? `at ${moment(resets)}` : '';

  at('kept').parentElement.hidden = !kept?.bytes;
  write(at('kept'), kept?.limit ? bytes(kept.bytes) : NONE);
  meter(at('kept-bar'), kept?.bytes, kept?.limit, (part) => part > 0.8);
  write(at('kept-under'), kept?.limit ? `${fill(kept)} of ${bytes(kept.limit)}` : '');

  const [took, under] = lastFailover();
  write(at('failover'), took);
  write(at('failover-under'), under);
}

// The shards are back within seconds, but users wait until the bot is.
function lastFailover() {
  const failover = timeline.last('failover');
  if (!failover) return ['none', 'since this node started'];
  const when = `${failover.node ?? ''} at ${moment(failover.atMs)}`;
  const shards = milliseconds(failover.tookMs ?? NaN);
  const absence = timeline.absenceAround(failover);
  if (absence) return [span(absence.tookMs), `${when}, until the bot got its events; the shards took ${shards}`];
  return [shards, `${when}, from its last sign of life until its shards ran again`];
}

// Draws the rates of the last two minutes. At first, when there are fewer values, they are spread over the width.
function renderRates() {
  const known = rates.filter((it) => !Number.isNaN(it));
  const width = Math.max(known.length, RATES_MAX / 4) - 1;
  const top = Math.max(1, ...known) * 1.08;
  const points = known.map((it, index) => `${(1 - (known.length - 1 - index) / width).toFixed(4)},${(1 - it / top).toFixed(4)}`);
  const [area, line] = at('spark').children;
  line.setAttribute('points', points.join(' '));
  const from = points[0]?.split(',')[0];
  area.setAttribute('points', points.length > 1 ? `${from},1 ${points.join(' ')} 1,1` : '');
  write(at('rate-under'), known.length > 1 ? `${rate(Math.min(...known))} to ${rate(Math.max(...known))} in ${span(known.length * 1_000)}` : 'over all shards');
}

function fill({ bytes: used, limit }) {
  const percent = (100 * used) / limit;
  return percent > 0 && percent < 1 ? 'below 1 %' : `${Math.round(percent)} %`;
}

function meter(bar, value, max, isLow) {
  bar.hidden = !(max > 0);
  if (bar.hidden) return;
  const part = Math.min(1, Math.max(0, value / max));
  bar.setAttribute('aria-valuemax', max);
  bar.setAttribute('aria-valuenow', value);
  bar.firstElementChild.style.width = `${100 * part}%`;
  bar.classList.toggle('low', isLow(part));
}

function renderEmptyMap() {
  const box = at('map-empty');
  const none = !shards.rows.some(Boolean);
  box.hidden = !none;
  for (const id of ['legend', 'map-help', 'find', 'details']) at(id).hidden = none;
  if (!none) return;
  write(box, status.waiting
    ? 'No shard runs until this node is a member of a cluster.'
    : status.leader
      ? 'No shards are known yet. Unless TOTAL_SHARDS is set, the leader asks Discord how many the bot needs. They appear here once it has an answer.'
      : 'No shards are known yet, because there is no leader: more than half of the voters must reach each other first.');
}

at('find').addEventListener('submit', (event) => {
  event.preventDefault();
  const field = at('find-id');
  const there = /^\d+$/.test(field.value.trim()) && map.go(Number(field.value.trim()));
  field.setAttribute('aria-invalid', String(!there));
});

document.addEventListener('keydown', (event) => {
  if (event.key === 'Escape') map.select(null);
});

let hiding;
document.addEventListener('visibilitychange', () => {
  clearTimeout(hiding);
  if (document.hidden) hiding = setTimeout(() => events.close(), HIDDEN_MAX_MS);
  else if (events.closed) events.open();
  soon();
});

// Draw once a second even if nothing arrives, so that the page shows when the node is silent.
setInterval(soon, 1_000);
soon();
