// The first tiles: the share of commands that were answered in time, where their time went, and the held ones. Also the
// banner's line that says whether the bot answers.

import { isCutOff, isUnheard } from './nodes.js';
import { NONE, milliseconds, number, percent, plural, write } from './words.js';

const UNKNOWN = 'It is not known whether the bot answers';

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

// The verdict is about the nodes, and says little about what users get: "Degraded" may mean a lost spare machine, and a
// "Healthy" bot may have ignored its last commands.
export function renderService(status, level) {
  const isKnown = status && !['unknown', 'waiting'].includes(level) && !isCutOff(status);
  write(at('service'), isKnown ? service(status, level) : `${UNKNOWN}.`);
}

function service(status, level) {
  const { commands, gateway, health, troubles = [] } = status;
  const has = (...kinds) => troubles.some((trouble) => kinds.includes(trouble.kind));
  const total = gateway?.total ?? 0;
  const rows = gateway?.botShards ?? [];
  const loading = rows.filter((row) => row.status === 'loading').length;
  const silent = gateway?.copies?.rows.filter((row) => row.silent) ?? [];
  const away = total ? total - gateway.connected + loading + silent.length : 0;
  const isWholeBotSilent = silent.some((row) => row.botShard === null) || (total === 1 && has('botSilent'));
  if (has('noBot', 'botStopped') || isWholeBotSilent || (total && away >= total) || health?.readyShards === 0) return 'The bot does not answer.';
  if (away) return `The bot does not answer in some guilds: ${number(away)} of ${plural(total, 'bot shard')} can't.`;
  if (has('botSilent') || health?.readyShards < health?.totalShards) return 'The bot does not answer in some guilds.';
  if (rows.some((row) => isUnheard(status, row.process?.node))) return `${UNKNOWN}: its node is silent.`;
  if (commands?.fallen && !commands.inTime) return 'The bot has answered none of its last commands in time.';
  if (has('commands')) return 'The bot gets its events, but has missed commands in the last minute.';
  // The last minute's commands may all be from before the trouble.
  if (level === 'critical') return `${UNKNOWN}.`;
  if (commands?.inTime) return `The bot answers: ${percent(commands.inTime, commands.received)} of the last minute's commands in time.`;
  if (commands?.received) return `The bot has answered 0 of ${plural(commands.received, 'command')} in time in the last minute.`;
  const why = commands ? 'no command has come in the last minute' : 'no answer to a command has passed through apolo yet';
  return total ? `The bot gets its events. It is not known whether it answers: ${why}.` : `${UNKNOWN}: ${why}.`;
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
  return [percent(inTime, received), `${number(inTime)} of ${number(received)} counted in the last minute`];
}
