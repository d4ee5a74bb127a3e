// Libraries pause between identifies, which a node does not need. Their pauses end under `apolo exec`, but not the bot's.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Stage } from './stage.mjs';

const node = process.execPath;
const python = fileURLToPath(new URL('../libraries/.venv/bin/python', import.meta.url));

/** With a pause of 5 s for each, a bot would need longer than a test waits. */
const MANY = { BOT_SHARDS: '24' };

describe('a client with many shards', { concurrency: 3 }, () => {
  const clients = [
    ['discord.py', [python, 'many_shards.py', 'discord']],
    ['Eris', [node, 'many_shards.cjs', 'eris']],
    ['discord.js', [node, 'many_shards.cjs', 'discord.js']],
    ['hikari', [python, 'many_shards.py', 'hikari']],
  ];
  for (const [name, command] of clients) {
    it(`does not pause in ${name}`, async (test) => {
      const stage = await withNode(test);

      await stage.startBot(command, MANY);
    });
  }

  for (const [name, command] of clients.slice(2)) {
    it(`does not pause in ${name} if a REST proxy tells it of Discord's single bucket`, async (test) => {
      const stage = await withNode(test);

      await stage.startBot(command, { ...MANY, REST_PROXY: await startRestProxy(test) });
    });
  }

  it('waits only for READY in a fork of discord.py, which would otherwise call on_ready too early', async (test) => {
    const stage = await withNode(test);

    const bot = await stage.startBot([python, 'many_shards.py', 'disnake'], MANY);

    assertOrder(bot, 'identifying 0', 'connected 0', 'identifying 1', 'the bot is ready with 4 guilds');
  });

  it('keeps its own pause in discord.py', async (test) => {
    const stage = await withNode(test);

    const bot = await stage.startBot([python, 'many_shards.py', 'discord'], { BOT_SHARDS: '2', OWN_PAUSE: '1' });

    assertOrder(bot, 'identifying 0', 'pausing 1', 'identifying 1');
  });

  it('keeps its own pause in hikari', async (test) => {
    const stage = await withNode(test);
    const variables = { BOT_SHARDS: '2', OWN_PAUSE: '6', REST_PROXY: await startRestProxy(test) };

    const bot = stage.exec([python, 'many_shards.py', 'hikari'], variables);

    await stage.until('the bot pauses', () => bot.output.includes('the next startup window is in 6 seconds'));
  });

  it('keeps its own number of buckets in Eris', async (test) => {
    const stage = await withNode(test);

    const bot = await stage.startBot([node, 'many_shards.cjs', 'eris'], { BOT_SHARDS: '2', OWN_BUCKETS: '2' });

    assertOrder(bot, 'it has 2 buckets');
  });

  it('keeps its pause in a discord.py of an unknown shape', async (test) => {
    const stage = withoutNode(test);
    const hook = 'async def before_identify_hook(self, shard_id, *, initial=False): await self.bucket.wait()';
    mkdirSync(join(stage.folder, 'discord'));
    const classes = `class Client:\n  ${hook}\nclass AutoShardedClient(Client):\n  def launch_shard(self): pass\n`;
    writeFileSync(join(stage.folder, 'discord/__init__.py'), `${classes}original = Client.before_identify_hook\n`);

    const check = 'import discord; print(discord.Client.before_identify_hook is discord.original)';
    stage.exec([python, '-c', check], { PYTHONPATH: stage.folder });

    assert.deepEqual(await stage.ended('bot'), { status: 0, output: 'True\n' });
  });
});

describe('a sharding manager', { concurrency: 3 }, () => {
  for (const [library, file] of [['discord.js', 'discordjs.mjs'], ['hybrid', 'hybrid_cluster.mjs']]) {
    it(`starts as many children at once as there are cores, and the last one alone, in ${library}`, async (test) => {
      const stage = await withNode(test);

      const bot = stage.exec(manager({ library, file, children: 4, cores: 2 }));

      await stage.until('the last child is ready', () => lines(bot).includes('ready 3'));
      assertOrder(bot, 'started 1', 'half a second after 0');
      const others = startingBeside(bot);
      assert.deepEqual([others[0], others[1], others[2] < 2, others[3]], [0, 1, true, 0], bot.output);
    });
  }

  const kept = [
    ['its own pause in discord.js', { library: 'discord.js', spawn: { delay: 1000 } }],
    ['its own pause in hybrid', { library: 'hybrid', spawn: { delay: 200 } }],
    ['the pause of its constructor in hybrid', { library: 'hybrid', options: { spawnOptions: { delay: 200 } } }],
    ['its pause in a library of an unknown shape', { library: 'unknown' }],
  ];
  for (const [what, settings] of kept) {
    it(`keeps ${what}`, async (test) => {
      const stage = withoutNode(test);

      const bot = stage.exec(manager({ children: 3, cores: 3, ...settings }));

      await stage.until('the second child starts', () => lines(bot).includes('started 1'));
      assertOrder(bot, 'half a second after 0', 'started 1');
    });
  }

  it('does not time out on a child that is ready as late as the pauses would have started it', async (test) => {
    const command = manager({ library: 'discord.js', children: 4, cores: 3, spawn: { timeout: 2500 } });

    const bot = await withoutNode(test).startBot(command, { BEHAVIOUR: '{"2":8000}' });

    assertOrder(bot, 'ready 2', 'started 3', 'ready 3', 'the bot is ready');
  });

  it('starts all children without a timeout, even if they wait as spares', async (test) => {
    const command = manager({ library: 'discord.js', children: 2, cores: 1, spawn: { timeout: -1 } });

    const bot = await withoutNode(test).startBot(command, { BEHAVIOUR: '{"0":"never","1":"never"}' });

    assertOrder(bot, 'half a second after 0', 'started 1');
  });

  it('still fails if a child dies before it is ready', async (test) => {
    const stage = withoutNode(test);

    stage.exec(manager({ library: 'discord.js', children: 4, cores: 3 }), { BEHAVIOUR: '{"0":"crash"}' });

    const { status, output } = await stage.ended('bot');
    assert.equal(status, 1);
    assert.match(output, /ShardingReadyDied/);
  });
});

function withoutNode(test) {
  const stage = new Stage(1);
  test.after(() => stage.close());
  return stage;
}

async function withNode(test) {
  const stage = withoutNode(test);
  await stage.startDiscord();
  await stage.startNode();
  return stage;
}

/** Answers every request as Discord answers `GET /gateway/bot`. Returns the API's address. */
async function startRestProxy(test) {
  const limit = { total: 1000, remaining: 1000, reset_after: 60_000, max_concurrency: 1 };
  const answer = JSON.stringify({ url: 'wss://gateway.discord.gg', shards: 1, session_start_limit: limit });
  const server = createServer((_, response) => response.setHeader('content-type', 'application/json').end(answer));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  test.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}/api`;
}

function manager(settings) {
  return [node, 'telling_manager.mjs', JSON.stringify({ file: 'idle_child.mjs', ...settings })];
}

function lines(bot) {
  return bot.output.split('\n');
}

function assertOrder(bot, ...expected) {
  assert.deepEqual(lines(bot).filter((line) => expected.includes(line)), expected, bot.output);
}

/** For each child, how many others were not ready when it started. */
function startingBeside(bot) {
  const events = lines(bot).filter((line) => /^(started|ready) \d+$/.test(line));
  const count = (end, word) => events.slice(0, end).filter((line) => line.startsWith(word)).length;
  return events.flatMap((line, at) => (line.startsWith('started') ? [count(at, 'started') - count(at, 'ready')] : []));
}
