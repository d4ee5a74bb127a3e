// Which files the scripts report as held in memory, and where they halt a deploy's new process.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { describe, it } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { copyScripts } from './scripts.mjs';

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const WAIT_MS_MAX = 60_000;

const JS = {
  name: 'Node.js',
  command: (code) => [process.execPath, '--eval', code],
  probe: [process.execPath, here('probes/files.mjs')],
  held: ['accessed', 'imported', 'missing', 'promised', 'renamed', 'required', 'sought', 'streamed', 'written'],
  saves: "fs.writeFileSync('link.json', 'stale')",
  listens: 'net.createServer().listen(8080)',
  savesAtExit: "process.on('exit', () => fs.writeFileSync('coins.json', 'stale')); noSuchFunction()",
};
const PYTHON = {
  name: 'Python',
  command: (code) => [here('.venv/bin/python'), '-c', code],
  probe: [here('.venv/bin/python'), here('probes/files.py')],
  held: ['accessed', 'missing', 'renamed', 'sought', 'written'],
  saves: "open('link.json', 'w')",
  listens: "import socket; socket.create_server(('', 8080))",
  savesAtExit: "import asyncio, atexit, sys; atexit.register(open, 'coins.json', 'w'); sys.exit(1)",
};

describe("a bot's process", { concurrency: 2 }, () => {
  for (const { name, command, probe, held, saves, listens, savesAtExit } of [JS, PYTHON]) {
    it(`reports only the files that it replaces long after it has read them, in ${name}`, async (test) => {
      const { closed, cwd } = start(test, probe);

      assert.deepEqual(await closed, [0, null]);

      const paths = readFileSync(join(cwd, 'reports/held'), 'utf8').trim().split('\n');
      assert.deepEqual(paths.map((it) => basename(it, '.json')).sort(), held.map((it) => `held-${it}`));
    });

    for (const [what, code] of Object.entries({ file: saves, port: listens })) {
      it(`halts at a reserved ${what}, in ${name}`, async (test) => {
        const { bot, cwd, closed } = start(test, command(code), ['coins.json', 8080]);

        for (const began = performance.now(); !existsSync(join(cwd, 'reports/halted')); await pause(20)) {
          assert.ok(performance.now() < began + WAIT_MS_MAX && bot.exitCode === null);
        }
        bot.kill('SIGKILL');

        assert.deepEqual(await closed, [null, 'SIGKILL']);
        assert.equal(readFileSync(join(cwd, 'coins.json'), 'utf8'), '95');
        assert.ok(!existsSync(join(cwd, 'reports/listens-8080')));
      });
    }

    it(`neither halts nor saves a reserved file while it fails, in ${name}`, async (test) => {
      const { cwd, closed } = start(test, command(savesAtExit), ['coins.json']);

      assert.notEqual((await closed)[0], 0);

      assert.equal(readFileSync(join(cwd, 'coins.json'), 'utf8'), '95');
      assert.ok(!existsSync(join(cwd, 'reports/halted')));
    });
  }
});

/** Starts a process as if it had connected. `link.json` leads to `coins.json`. */
function start(test, [program, ...args], reserved) {
  const cwd = realpathSync(mkdtempSync(join(tmpdir(), 'apolo-files-')));
  copyScripts(cwd);
  mkdirSync(join(cwd, 'reports'));
  writeFileSync(join(cwd, 'reports/writes'), '');
  writeFileSync(join(cwd, 'coins.json'), '95');
  symlinkSync('coins.json', join(cwd, 'link.json'));
  const lines = reserved?.map((it) => (typeof it === 'string' ? join(cwd, it) : it));
  if (lines) writeFileSync(join(cwd, 'reports/reserved'), lines.join('\n'));
  const env = {
    APOLO_GATEWAY_URL: 'http://127.0.0.1:7420',
    APOLO_PROCESS_REPORTS: join(cwd, 'reports'),
    NODE_OPTIONS: `--require "${join(cwd, 'preload.cjs')}"`,
    PYTHONPATH: cwd,
  };
  const bot = spawn(program, args, { cwd, env, stdio: 'ignore', timeout: WAIT_MS_MAX });
  const closed = once(bot, 'close');
  test.after(async () => {
    bot.kill('SIGKILL');
    await closed;
    rmSync(cwd, { recursive: true });
  });
  return { bot, cwd, closed };
}
