// Under apolo, a bot behaves as it does alone. The cases in `rare` run only with ALL_CASES.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Stage, TOKEN } from './stage.mjs';

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const rare = (...cases) => (process.env.ALL_CASES ? cases : []);
const [APOLO, PYTHON, RUNTIMES] = [process.env.APOLO_BINARY, here('.venv/bin/python'), here('runtimes/node_modules/.bin')];
const BOTS = {
  'discord.js': [process.execPath, here('bots/ledger.mjs')],
  'discord.py': [PYTHON, here('bots/ledger.py')],
  Bun: [`${RUNTIMES}/bun`, here('bots/ledger.mjs')],
  Deno: [`${RUNTIMES}/deno`, 'run', '--allow-all', '--no-lock', here('bots/ledger.mjs')],
};

describe('a `!restart` command', { concurrency: 4 }, () => {
  const others = rare('discord.js close', 'discord.py exit', 'discord.py execv', 'Bun exit', 'Bun close', 'Deno close');
  for (const [name, ending] of ['discord.js exit', 'discord.py close', ...others].map((it) => it.split(' '))) {
    for (const where of ['under apolo', ...rare('alone')]) {
      it(`runs once, like the command before it: ${name}, ${ending}, ${where}`, async (test) => {
        const stage = await arrange(test, { hasNode: where !== 'alone' });
        const start = (command) => (where === 'alone' ? stage.startAlone(command) : stage.startBot(command));
        await start([...BOTS[name], ending]);

        const sent = await write(stage, 2);
        await stage.ended('bot');
        await start(BOTS[name]);
        sent.push(...(await write(stage, 1)));

        assert.deepEqual(await ledgerWith(stage, sent), sent);
      });
    }
  }

  for (const [name, ending] of rare(['discord.js', 'exit'], ['discord.py', 'exit'], ['discord.py', 'execv'])) {
    it(`leaves the rest of a burst to the next process: ${name}, ${ending}`, async (test) => {
      const stage = await arrange(test);
      await stage.startBot(BOTS[name]);
      await stage.kill('bot');
      const sent = await write(stage, 5);

      stage.exec([...BOTS[name], ending]);
      await stage.ended('bot');
      await stage.startBot(BOTS[name]);
      sent.push(...(await write(stage, 1)));

      assert.deepEqual(await ledgerWith(stage, sent), sent);
    });
  }

  const crashes = rare(['discord.js', 'crash'], ['discord.js', 'tidy'], ['discord.py', 'caught'], ['Bun', 'crash'], ['Deno', 'crash']);
  for (const [name, ending] of [['discord.js', 'caught'], ...crashes]) {
    it(`comes again with --repeats on if the bot has crashed on it: ${name}, ${ending}`, async (test) => {
      const stage = await arrange(test, { settings: { repeats: 'on' } });
      await stage.startBot([...BOTS[name], ending]);

      const [, deadly] = await write(stage, 2);
      await stage.ended('bot');
      await stage.startBot(BOTS[name]);

      const ledger = await ledgerWith(stage, await write(stage, 1));
      assert.equal(ledger.filter((id) => id === deadly).length, 2);
    });
  }
});

describe('the shard of a copy', { concurrency: 4 }, () => {
  const usual = { SHARD_ID: '1', SHARDS: '1', SHARD_COUNT: '2' };
  const [ofCopy, sharded] = [{ ...usual, APOLO_BOT_SHARD: '1/2' }, { IS_SHARDED: '1' }];
  const others = rare(['discord.js'], ['discord.py', sharded], ['Bun'], ['Deno', sharded]);
  for (const [name, more] of [['discord.js', sharded], ['discord.py'], ...others]) {
    it(`is taken by ${name}${more ? ' with automatic sharding' : ''}`, async (test) => {
      const stage = await arrange(test, { shards: 2 });

      const bot = await stage.startBot(BOTS[name], { ...ofCopy, ...more });

      const [, own] = await write(stage, 1);
      assert.deepEqual(await ledgerWith(stage, [own]), [own]);
      assert.match(bot.output, /ready with 1\/2/);
    });
  }

  for (const manager of rare('sharding_manager.mjs')) {
    it('is the only one that a ShardingManager starts', async (test) => {
      const stage = await arrange(test, { shards: 2 });

      const bot = await stage.startBot([process.execPath, manager], ofCopy);

      await stage.untilAnswered((await stage.writeMessages()).slice(1));
      assert.equal(bot.output.match(/an answer begins/g).length, 1);
    });
  }

  it("is not read from the user's own variables", async (test) => {
    const stage = await arrange(test);

    const bot = await stage.startBot(BOTS['discord.py'], usual);

    assert.match(bot.output, /ready with 0\/1/);
  });
});

describe('the scripts are loaded', { concurrency: 4 }, () => {
  const FILES = {
    'ask.cjs': `fetch('https://discord.com/api/v10/gateway').then((it) => it.text()).then((it) => console.log(it, process.env.NODE_OPTIONS))`,
    'fork.cjs': `require('child_process').fork('ask.cjs', { env: { ...process.env, NODE_OPTIONS: '--title=own' } })`,
    'ask.py': `import os, sys\nprint("ws://" * ("AdaptOnImport" in str(sys.meta_path)), sys.path)`,
    'exec.py': `import os, sys\nos.environ["PYTHONPATH"] = "own"\nos.execv(sys.executable, [sys.executable, "ask.py"])`,
    'run.py': `import os, subprocess, sys\nsubprocess.run([sys.executable, "ask.py"], env={**os.environ, "PYTHONPATH": "own"})`,
    'package.json': JSON.stringify({ scripts: { start: 'NODE_OPTIONS=--title=own node ask.cjs' } }),
  };
  const shell = async (stage, script) => {
    const variables = { APOLO_GATEWAY_URL: `127.0.0.1:${stage.ports.gateway}`, PATH: `${process.env.PATH}:${RUNTIMES}` };
    for (const [name, text] of Object.entries(FILES)) writeFileSync(join(stage.folder, name), text);
    stage.start('bot', ['exec', '--', 'sh', '-c', script], variables, { cwd: stage.folder });
    return (await stage.ended('bot')).output;
  };

  it('if a start script replaces NODE_OPTIONS or PYTHONPATH', async (test) => {
    const stage = await arrange(test);
    execFileSync(PYTHON, ['-m', 'venv', '--without-pip', join(stage.folder, 'venv')]);
    const scripts = [
      'npm start --silent',
      'node fork.cjs',
      'PYTHONPATH=own python3 ask.py',
      'PYTHONPATH=own venv/bin/python ask.py',
      'python3 exec.py',
      'python3 run.py',
      ...rare('NODE_OPTIONS=--title=own BUN_OPTIONS=--smol bun ask.cjs', 'NODE_OPTIONS=--title=own deno run -NRE ask.cjs'),
    ];

    for (const script of scripts) assert.match(await shell(stage, script), /ws:\/\/.*own/, script);
  });

  it('if a task runner passes only NODE_OPTIONS and PATH on, which have no secret', async (test) => {
    const stage = await arrange(test);
    const runner = 'env -i NODE_OPTIONS="$NODE_OPTIONS" PATH="$PATH"';
    const commands = [`${process.execPath} ask.cjs`, `${process.execPath} fork.cjs`, 'python3 ask.py', ...rare('bun ask.cjs')];

    for (const command of commands) {
      const output = await shell(stage, `${runner} ${command}`);

      assert.match(output, /ws:\/\//, command);
      assert.ok(!output.includes(TOKEN), command);
    }
  });

  it('beside the NODE_OPTIONS of an --env-file, unless the variable is set too', async (test) => {
    const stage = await arrange(test);
    writeFileSync(join(stage.folder, 'my options'), '# Options\r\nNODE_OPTIONS="--title=own"\r\n');
    writeFileSync(join(stage.folder, 'other'), '# No NODE_OPTIONS here\nA=1\n');

    const joined = await shell(stage, 'node --env-file="my options" --env-file-if-exists=none --env-file=other ask.cjs');
    const apart = await shell(stage, 'node -r fs --dns-result-order ipv4first --env-file "my options" ask.cjs');
    const piped = await shell(stage, 'echo A=piped | node --env-file=/dev/stdin -p process.env.A');
    const overruled = await shell(stage, 'NODE_OPTIONS=--title=set node --env-file="my options" ask.cjs');

    assert.match(joined, /ws:\/\/.*" --title=own$/m);
    assert.match(apart, /ws:\/\/.*" --title=own$/m);
    assert.match(piped, /^piped$/m);
    assert.match(overruled, /ws:\/\/.*" --title=set$/m);
  });

  it('and report under --permission, which still forbids other folders', async (test) => {
    const stage = await arrange(test);
    const reports = join(stage.folder, 'reports');
    mkdirSync(reports);
    const bot = `process.on('SIGINT', () => {}); console.log(process.permission.has('fs.write', '.'))`;
    const command = ['node', '--permission', '-e', bot];
    const variables = { APOLO_GATEWAY_URL: `127.0.0.1:${stage.ports.gateway}`, APOLO_PROCESS_REPORTS: reports };

    stage.start('bot', ['exec', '--', ...command], variables, { cwd: stage.folder });

    assert.match((await stage.ended('bot')).output, /^false$/m);
    assert.deepEqual(readdirSync(reports).map((name) => readFileSync(join(reports, name), 'utf8').trim()), ['SIGINT']);
    assert.match(await shell(stage, 'node --no-warnings ask.cjs --permission'), /ws:\/\//, "it is the bot's own argument");
  });

  it('after a cleaning, and by a child that outlives apolo', async (test) => {
    const stage = await arrange(test);
    const clean = 'rm -r apolo-launch-* cache; until [ -e "$APOLO_SCRIPTS/sitecustomize.py" ]; do sleep 0.1; done';
    const outlive = 'while kill -0 $PPID; do sleep 0.1; done; node ask.cjs; python3 ask.py';

    const output = await shell(stage, `${clean}; (${outlive}) &`);

    assert.equal(output.match(/ws:\/\//g)?.length, 2, output);
  });
});

describe('a bot that goes past `apolo dev --no-sandbox`', () => {
  it('gets no real token from its variables, and ends the run', async (test) => {
    const stage = await arrange(test, { hasNode: false });
    writeFileSync(join(stage.folder, '.env'), `IN_FILE=${TOKEN}-real\n`);
    const bot = 'import os, time; print("got", os.environ["IN_FILE"], os.environ["SET"], flush=True); time.sleep(1); exit(1)';

    stage.start('bot', ['dev', '--no-sandbox', '--', PYTHON, '-I', '-c', bot], { SET: `${TOKEN}-real` }, { cwd: stage.folder });

    const { status, output } = await stage.ended('bot');
    assert.match(output, /^got [^]*goes past apolo/m);
    assert.deepEqual([status, output.includes('-real')], [1, false]);
  });

  it('is stopped when it connects to Discord', async (test) => {
    const stage = await arrange(test, { hasNode: false });
    const discord = createServer((socket) => socket.on('error', () => {}).resume());
    await once(discord.listen(443, '127.0.0.2'), 'listening');
    test.after(() => discord.close());
    writeFileSync(join(stage.folder, 'hosts'), '127.0.0.2 discord.com gateway.discord.gg\n');
    const withHosts = ['--mount', 'sh', '-c', 'mount --bind ~/hosts /etc/hosts && exec "$@"', 'sh'];

    stage.start('bot', [...withHosts, APOLO, 'dev', '--no-sandbox', '--', PYTHON, '-I', 'ledger.py'], {}, { program: 'unshare' });

    const { status, output } = await stage.ended('bot');
    assert.match(output, /connected to Discord/);
    assert.equal(status, 1);
  });
});

describe('with several addresses in --gateway', { concurrency: 2 }, () => {
  for (const command of [[PYTHON, 'discordpy.py'], ...rare([process.execPath, 'discordjs.mjs'])]) {
    it(`${command[1]} answers within 10 s after its address has gone silent`, async (test) => {
      const stage = await arrange(test);
      const ways = [await wayTo(test, stage.ports.gateway), await wayTo(test, stage.ports.gateway)];
      await stage.startBot(command, { APOLO_GATEWAY_URL: ways.map((way) => way.address).join() });
      await stage.untilAnswered(await stage.writeMessages());

      const began = performance.now();
      ways.find((way) => way.hasGateway).isSilent = true;
      await stage.untilAnswered(await stage.writeMessages());

      assert.ok(performance.now() - began < 10_000);
    });
  }
});

describe("in the bot's folder", () => {
  it('git sees no key', async (test) => {
    const stage = await arrange(test);
    const run = (program, ...args) => execFileSync(program, args, { cwd: stage.folder, encoding: 'utf8' });
    run(APOLO, 'ca', 'create', '--ca-dir', 'ca');

    run('git', 'init', '--quiet');

    assert.equal(run('git', 'ls-files', '--others', '--exclude-standard'), 'ca/.gitignore\nca/ca.crt\n');
  });

  it('`doctor` and `join` read .env, or say where they have looked', async (test) => {
    const stage = await arrange(test, { hasNode: false });
    const variables = { DISCORD_TOKEN: '', DISCORD_API: `http://127.0.0.1:${stage.ports.discord}/api/v10` };
    const said = async (...args) => {
      stage.start('command', args, variables, { cwd: stage.folder });
      return (await stage.ended('command')).output;
    };
    writeFileSync(join(stage.folder, '.env'), `X=${TOKEN}\nDISCORD_BOT_TOKEN=\${X}\t# mine\n`);

    assert.match(await said('doctor'), /ok +token/);
    rmSync(join(stage.folder, '.env'));
    assert.match(await said('join', '--ca-dir', '.'), /\.env/);
  });

  for (const page of rare('../../deploy/README.md')) {
    it("the manual's line for pm2 runs the bot, and stops it in order", async (test) => {
      const stage = await arrange(test, { hasNode: false });
      installFromNpm(stage);
      symlinkSync(here('bots/discordjs.mjs'), join(stage.folder, 'bot.js'));
      const line = /pm2 start [^`]*/.exec(readFileSync(here(page), 'utf8'))[0].trim();
      const logged = (text) => `until grep -qr '${text}' .pm2/logs; do sleep 0.1; done`;
      const script = `${line} && ${logged('the bot is ready')} && pm2 stop bot; pm2 kill; cat .pm2/pm2.log .pm2/logs/*`;
      const variables = { PATH: `${stage.folder}/node_modules/.bin:${RUNTIMES}:${process.env.PATH}`, DISCORD_API: `http://127.0.0.1:${stage.ports.discord}/api/v10` };

      // pm2's daemon ends with this namespace.
      const isolated = ['--pid', '--kill-child', '--mount-proc', 'sh', '-c', script];
      stage.start('pm2', isolated, variables, { program: 'unshare', cwd: stage.folder });

      const { output } = await stage.ended('pm2');
      assert.match(output, /exited with code \[0\] via signal \[SIGINT\]/);
      assert.doesNotMatch(output, /crashed|SIGKILL/);
    });
  }
});

async function arrange(test, { shards = 1, hasNode = true, settings = {} } = {}) {
  const stage = new Stage(shards);
  test.after(() => stage.close());
  await stage.startDiscord();
  if (hasNode) await stage.startNode(settings);
  return stage;
}

/** Writes so many messages on each shard, and returns their ids. */
async function write(stage, count) {
  const messages = [];
  for (let nth = 0; nth < count; nth++) messages.push(...(await stage.writeMessages()));
  return messages.map(({ id }) => id);
}

/** The bot's ledger, once it has the last of these messages. */
async function ledgerWith(stage, ids) {
  const path = join(stage.folder, 'ledger');
  const read = () => (existsSync(path) ? readFileSync(path, 'utf8').trim().split('\n') : []);
  await stage.until('the bot has the last message', () => read().includes(ids.at(-1)));
  return read();
}

/** Another address of a port. Once `isSilent` is set, neither bytes nor the end of a connection pass. */
async function wayTo(test, port) {
  const way = {};
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1').unref();
    near.on('data', (head) => (way.hasGateway ||= head.includes('GET /?')));
    for (const [from, to] of [[near, far], [far, near]]) {
      from.on('data', (bytes) => way.isSilent || to.write(bytes));
      from.on('close', () => way.isSilent || to.end()).on('error', () => {});
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  test.after(() => server.close());
  return Object.assign(way, { address: `127.0.0.1:${server.address().port}` });
}

/** Puts the npm package's launcher into the bot's folder, and lets it find the binary under test. */
function installFromNpm({ folder }) {
  mkdirSync(join(folder, 'node_modules/.bin'), { recursive: true });
  writeFileSync(join(folder, 'apolo.bin'), readFileSync(here('../../deploy/packaging/npm/apolo.bin')), { mode: 0o755 });
  writeFileSync(join(folder, 'locate.cjs'), `require('fs').writeSync(3, ${JSON.stringify(APOLO)})`);
  symlinkSync(join(folder, 'apolo.bin'), join(folder, 'node_modules/.bin/apolo'));
}
