// The job queue. The status has the counts of each queue. Everything else needs the API token, which this page keeps only
// until it is closed.

import { Table, text } from './nodes.js';
import { bytes, element, moment, number, write } from './words.js';

// How many failed jobs are listed. `apolo jobs list` shows all.
const FAILED_MAX = 50;

const at = (id) => document.getElementById(id);

export class Jobs {
  constructor() {
    this.token = null;
    this.failed = [];
    this.queues = new Table(at('queues').tBodies[0], [
      { label: 'Queue', head: true, read: text((row) => row.queue) },
      ...['waiting', 'running', 'delayed', 'failed'].map((state) => ({
        label: state[0].toUpperCase() + state.slice(1),
        number: true,
        read: (row, cell) => {
          cell.classList.toggle('bad', state === 'failed' && row.failed > 0);
          write(cell, number(row[state]));
        },
      })),
      { label: 'Note', read: text(notes) },
      { label: 'Change', read: (row, cell) => this.buttons(cell, [
        row.paused
          ? ['Resume', `Resume ${row.queue}`, { resume: { queue: row.queue } }]
          : ['Pause', `Pause ${row.queue}`, { pause: { queue: row.queue } }],
        row.failed > 0 && ['Retry failed', `Retry all failed jobs of ${row.queue}`, { retry: { allFailed: row.queue } }],
      ]) },
    ]);
    this.rows = new Table(at('failed-jobs').tBodies[0], [
      { label: 'Job', head: true, read: text((row) => String(row.id)) },
      { label: 'Queue', read: text((row) => row.queue) },
      { label: 'Name', read: text((row) => row.name) },
      { label: 'Failed', read: text((row) => moment(row.failedAt)) },
      { label: 'Error', read: text((row) => row.error ?? '') },
      { label: 'Change', read: (row, cell) => this.buttons(cell, [
        ['Retry', `Retry job ${row.id}`, { retry: { jobs: [row.id] } }],
        ['Remove', `Remove job ${row.id}`, { remove: { jobs: [row.id] } }],
      ]) },
    ]);
    at('unlock').addEventListener('submit', (event) => {
      event.preventDefault();
      this.token = at('api-token').value.trim();
      this.load();
    });
  }

  render({ jobs }) {
    const rows = jobs?.queues ?? [];
    at('jobs').hidden = !rows.length;
    if (!rows.length) return;
    write(at('jobs-under'), `${bytes(jobs.bytes)} of ${bytes(jobs.limit)} used`);
    this.queues.fill(rows, (row) => row.queue);
    const counts = rows.map((row) => `${row.queue} ${row.failed}`).join();
    if (this.open && counts !== this.counts) this.load();
    this.counts = counts;
    at('unlock').hidden = Boolean(this.open);
    at('failed').hidden = !this.open || !this.failed.length;
    this.rows.fill(this.failed, (row) => row.id);
  }

  // Buttons that send a request. They are only shown once the token is known to be right.
  buttons(cell, wanted) {
    const shown = this.open ? wanted.filter(Boolean) : [];
    const of = shown.map(([, title]) => title).join();
    if (cell.dataset.of === of) return;
    cell.dataset.of = of;
    cell.replaceChildren(...shown.map(([word, title, request]) => {
      const button = element('button', { type: 'button', 'aria-label': title }, word);
      button.addEventListener('click', () => this.change(button, title, request));
      return button;
    }));
  }

  async change(button, title, request) {
    if (request.remove && !window.confirm(`${title}? It can't be restored.`)) return;
    button.disabled = true;
    try {
      await this.ask(request);
      await this.load();
    } catch (error) {
      write(at('jobs-said'), `${title}: ${error.message}`);
    }
    button.disabled = false;
  }

  // Reads the failed jobs. This also shows whether the token is right.
  async load() {
    try {
      this.failed = await this.ask({ list: { state: 'failed', most: FAILED_MAX } });
      this.open = true;
      at('api-token').value = '';
      write(at('jobs-said'), '');
    } catch (error) {
      write(at('jobs-said'), error.message);
    }
  }

  async ask(request) {
    const headers = { authorization: `Bearer ${this.token}`, 'content-type': 'application/json' };
    const response = await fetch('/api/v1/jobs', { method: 'POST', headers, body: JSON.stringify(request) });
    const answer = await response.json().catch(() => null);
    if (!response.ok) throw new Error(answer?.error ?? `the node answered ${response.status}`);
    return answer;
  }
}

// Why a queue's jobs do not start, or start slowly.
function notes(row) {
  return [
    row.paused && 'paused',
    !row.slots && row.waiting + row.delayed > 0 && 'no workers',
    row.atOnce && `at most ${number(row.atOnce)} at once`,
    row.rate && `at most ${number(row.rate.jobs)} in ${number(row.rate.perMs / 1_000)} s`,
  ].filter(Boolean).join(', ');
}
