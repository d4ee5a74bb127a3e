// Bots that turbo or pm2 starts, or that Deno restricts. These tests need `runtimes`, so they run only with ALL_CASES.
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Stage } from './stage.mjs';

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const rare = (...cases) => (process.env.ALL_CASES ? cases : []);
const [BOT, RUNTIMES] = [here('bots/diary.mjs'), here('runtimes/node_modules/.bin')];
const VARIABLES = { PATH: `${process.env.PATH}:${RUNTIMES}`, TURBO_TELEMETRY_DISABLED: '1' };

const monorepo = (runtime) => ({
  'package.json': { name: 'all', packageManager: 'npm@11.0.0', workspaces: ['bot'], scripts: { start: 'turbo run start' } },
  'turbo.json': { tasks: { start: { cache: false, persistent: true, passThroughEnv: ['DISCORD_TOKEN'] } } },
  'bot/package.json': { name: 'bot', scripts: { start: `${runtime} ${BOT}` } },
});
const ecosystem = (settings) => ({ 'ecosystem.json': { apps: [{ name: 'bot', script: BOT, ...settings }] } });
const PM2 = ['pm2-runtime', 'ecosystem.json'];

/** pm2 turns each signal into SIGINT. */
const RUNNERS = rare(
  { name: 'turbo', command: ['npm', 'start'], files: monorepo('node'), signal: 'SIGTERM' },
  { name: 'turbo with Bun', command: ['npm', 'start'], files: monorepo('bun'), signal: 'SIGTERM' },
  { name: 'pm2-runtime', command: PM2, files: ecosystem(), signal: 'SIGINT' },
  { name: 'pm2-runtime in cluster mode', command: PM2, files: ecosystem({ exec_mode: 'cluster' }), signal: 'SIGINT' },
);

for (const { name, command, files, signal } of RUNNERS) {
  describe(`a bot under ${name}`, { concurrency: 2 }, () => {
    for (const deploy of ['stop-first', 'start-first']) {
      it(`is replaced in order, and reads each message once: ${deploy}`, async (test) => {
        const stage = await arrange(test, command, files, { deploy });
        const sent = [await writeUntilRead(stage)];

        const { child } = stage.start('deploy', ['deploy', '--data-dir', join(stage.folder, 'data')]);
        await stage.until('the deploy ends', async () => {
          sent.push((await stage.writeMessages())[0].id);
          return child.exitCode !== null;
        });
        const { status, output } = await stage.ended('deploy');
        sent.push(await writeUntilRead(stage));

        assert.equal(status, 0, output);
        assert.deepEqual(diary(stage).map(({ what }) => what).filter(Number).sort(), sent.sort());
        assert.deepEqual(lives(stage), [['started', 'ready', signal, 'saved'], ['started', 'ready']]);
        assert.equal((await stage.truth()).identifies_accepted, 1);
      });
    }

    it('does not outlive a killed node', async (test) => {
      const stage = await arrange(test, command, files);
      const [{ pid }] = diary(stage);

      stage.signal('node', 'SIGKILL');
      await stage.ended('node');

      await stage.until('the bot has ended', () => !runs(pid));
    });
  });
}

for (const command of rare(['npm', 'start'])) {
  it('a task of turbo that has not logged in does not outlive a killed node', async (test) => {
    const files = monorepo('node');
    files['package.json'].workspaces.push('web');
    files['web/package.json'] = { name: 'web', scripts: { start: 'echo $$ >id; mv id pid; exec sleep 600' } };
    const stage = await arrange(test, command, files);
    const file = join(stage.folder, 'web/pid');
    await stage.until('the task runs', () => existsSync(file));
    const pid = Number(readFileSync(file, 'utf8'));
    assert.ok(runs(pid));

    stage.signal('node', 'SIGKILL');
    await stage.ended('node');

    await stage.until('the task has ended', () => !runs(pid));
  });
}

for (const command of rare(PM2, ['pm2', 'start', '--no-daemon', 'ecosystem.json'])) {
  it(`\`${command.join(' ')}\` leaves another pm2 and its programs alone`, async (test) => {
    const stage = new Stage(1);
    test.after(() => stage.close());
    stage.writeFiles(() => ({ ...ecosystem(), 'other.json': { apps: [{ name: 'other', script: 'sleep 600' }] } }));
    const other = stage.start('pm2', ['other.json'], VARIABLES, { program: `${RUNTIMES}/pm2-runtime`, cwd: stage.folder });
    await stage.until('the other program runs', () => other.output.includes('online'));
    await start(stage, command);

    stage.signal('node', 'SIGTERM');
    await stage.ended('node');

    assert.deepEqual(lives(stage)[0].slice(3), ['saved']);
    assert.deepEqual(diary(stage).filter(({ pid }) => runs(pid)), []);
    assert.doesNotMatch(other.output, /\[bot:|exited/);
  });
}

for (const deno of rare(`${RUNTIMES}/deno`)) {
  describe('a bot in Deno', { concurrency: 2 }, () => {
    const command = (hosts) => [deno, 'run', '--no-lock', '--allow-env=DISCORD_TOKEN', `--allow-net=${hosts}`, 'no_library.mjs'];

    it('needs no permission for variables or files, and is told which host to allow', async (test) => {
      const stage = new Stage(1);
      test.after(() => stage.close());
      await stage.startDiscord();
      await stage.startNode();

      stage.exec(command('discord.com,gateway.discord.gg'));
      const { output } = await stage.ended('bot');
      const [, host] = /^apolo: .* add (\S+) to --allow-net/m.exec(output) ?? assert.fail(output);
      const bot = await stage.startBot(command(`discord.com,gateway.discord.gg,${host}`));

      const [{ id }] = await stage.writeMessages();
      await stage.until('the bot reads the message', () => bot.output.includes(`read ${id}`));
      assert.doesNotMatch(bot.output, /--allow/);
    });
  });
}

async function arrange(test, command, files, settings) {
  const stage = new Stage(1);
  test.after(() => stage.close());
  stage.writeFiles(() => files);
  await start(stage, command, settings);
  return stage;
}

async function start(stage, command, settings) {
  await stage.startDiscord();
  await stage.startNode(settings, { command, variables: VARIABLES });
  await stage.until('the bot is ready', () => diary(stage).some(({ what }) => what === 'ready'));
}

async function writeUntilRead(stage) {
  const [{ id }] = await stage.writeMessages();
  await stage.until('the bot reads the message', () => diary(stage).some(({ what }) => what === id));
  return id;
}

function diary({ folder }) {
  const path = join(folder, 'diary');
  const lines = existsSync(path) ? readFileSync(path, 'utf8').matchAll(/(\d+) (\w+)\n/g) : [];
  return Array.from(lines, ([, pid, what]) => ({ pid, what }));
}

/** What each process has noted, apart from messages. */
function lives(stage) {
  const byProcess = Map.groupBy(diary(stage).filter(({ what }) => !Number(what)), ({ pid }) => pid);
  return Array.from(byProcess.values(), (notes) => notes.map(({ what }) => what));
}

function runs(pid) {
  try {
    return !/^State:\s*Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return false;
  }
}
