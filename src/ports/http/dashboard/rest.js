// The bot's REST requests: the rate limit, how near Discord's ban is, and the routes.

import { Table, text } from './nodes.js';
import { NONE, milliseconds, number, write } from './words.js';

// Discord bans an address at this many invalid answers in ten minutes. apolo warns from half of that on.
const INVALID_BANNED = 10_000;
const INVALID_NEAR = 5_000;

const at = (id) => document.getElementById(id);

const answered = (row) => row.statuses.reduce((sum, { count }) => sum + count, 0);

const marked = (read, isBad) => (row, cell) => {
  cell.classList.toggle('bad', isBad(row));
  write(cell, number(read(row)));
};

export class Rest {
  constructor() {
    this.routes = new Table(at('routes').tBodies[0], [
      { label: 'Route', head: true, read: text((row) => row.route) },
      { label: 'Requests', number: true, read: text((row) => number(answered(row) + row.refused)) },
      { label: 'Answers', read: text((row) => row.statuses.map((it) => `${it.status}:\u00a0${number(it.count)}`).join(' · ') || NONE) },
      { label: 'Refused', number: true, read: marked((row) => row.refused, (row) => row.recentlyRefused > 0) },
      { label: 'Invalid', number: true, read: marked((row) => row.recentlyInvalid, (row) => row.recentlyInvalid > 0) },
      { label: 'Mean wait', number: true, read: text((row) => milliseconds(row.waitUsSum / row.permits / 1_000)) },
      { label: 'Longest wait', number: true, read: text((row) => (row.permits ? milliseconds(row.waitUsMax / 1_000) : NONE)) },
    ]);
  }

  render({ rest }) {
    at('rest').hidden = !rest?.routes.length;
    if (at('rest').hidden) return;
    write(at('rest-under'), `${limit(rest)}. Waiting: ${number(rest.waiting)}.`);
    write(at('rest-invalid'), `Invalid answers in ten minutes: ${number(rest.invalid)}. Discord bans an address at ${number(INVALID_BANNED)}.`);
    at('rest-invalid').classList.toggle('bad', rest.invalid >= INVALID_NEAR);
    this.routes.fill(rest.routes, (row) => row.route);
  }
}

function limit(rest) {
  if (rest.setting === 'off') return 'Not limited';
  if (!rest.limit) return 'No global limit learned yet';
  return `${number(rest.limit)} requests a second${rest.setting === 'auto' ? ', learned' : ''}`;
}
