// The first tiles: the share of commands that were answered in time, where their time went, and the held ones.

import { NONE, milliseconds, number, write } from './words.js';

const at = (id) => document.getElementById(id);

export function renderCommands({ causes, commands, gateway }) {
  renderHeld(gateway?.held);
  const [figure, under] = share(commands, causes?.[0]?.level === 'critical');
  write(at('commands'), figure);
  write(at('commands-under'), under);
  at('commands').classList.toggle('bad', Boolean(commands?.fallen));
  at('command-times').hidden = !commands?.received;
  for (const row of at('command-times').tBodies[0].rows) {
    const times = commands?.[row.dataset.part];
    write(row.cells[1], milliseconds(times?.medianMs));
    write(row.cells[2], milliseconds(times?.p95Ms));
  }
}

function renderHeld(held) {
  at('held-tile').hidden = !held;
  if (!held) return;
  const outcomes = ['answered', 'unanswered', 'expired', 'refused', 'failed'].filter((it) => held[it] > 0);
  write(at('held'), number(held.waiting));
  write(at('held-under'), outcomes.map((it) => `${number(held[it])} ${it}`).join(', ') || 'none has been held yet');
}

function share(commands, isCritical) {
  if (!commands) return ['unknown', 'no answer has passed through apolo yet'];
  const { inTime, received } = commands;
  if (!received) return [NONE, 'none in the last minute'];
  // The last minute's commands may all be from before the trouble.
  if (isCritical && !commands.fallen) return [NONE, 'the last minute says little about the present'];
  // Rounded down, so that 100 % means all.
  return [`${Math.floor((1_000 * inTime) / received) / 10} %`, `${number(inTime)} of ${number(received)} counted in the last minute`];
}
