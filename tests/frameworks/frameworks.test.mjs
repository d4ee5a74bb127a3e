// Bots that know nothing of apolo, with libraries and frameworks as their authors have published them.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Stage, TOKEN } from './stage.mjs';

const node = process.execPath;
const python = fileURLToPath(new URL('.venv/bin/python', import.meta.url));
const rust = fileURLToPath(new URL('../../target/rust-bots/debug/', import.meta.url));
const red = `-m redbot test --no-prompt --prefix ! --token ${TOKEN} --cog-path . --load-cogs red_cog`;

/** An instance of Red that has run before, because Red loads no cogs at its first start. */
const redInstance = (home) => ({
  '.config/Red-DiscordBot/config.json': {
    test: { DATA_PATH: `${home}/red`, COG_PATH_APPEND: 'cogs', CORE_PATH_APPEND: 'core', STORAGE_TYPE: 'JSON' },
  },
  'red/core/settings.json': { 0: { GLOBAL: { last_system_info: { python_version: [3, 11] } } } },
});

const BOTS = [
  { name: 'Red-DiscordBot', command: [python, ...red.split(' ')], files: redInstance },
  { name: 'discord.py', command: [python, 'discordpy.py'] },
  { name: 'ShardingManager', command: [node, 'sharding_manager.mjs'], shards: 2 },
  { name: 'discord-hybrid-sharding', command: [node, 'hybrid_manager.mjs'], shards: 2 },
  { name: 'Discordeno', command: [node, 'discordeno.mjs'] },
  { name: 'Seyfert', command: [node, 'seyfert.mjs'] },
  { name: 'Sapphire', command: [node, 'sapphire.mjs'] },
  { name: 'discord.js', command: [node, 'discordjs.mjs'] },
  ...(process.env.RUST_BOTS ? ['serenity', 'twilight'] : []).map((name) => ({ name, command: [rust + name] })),
];

// Each test waits for more than half of its time, so four of them suit two cores.
describe('under `apolo exec`', { concurrency: 4 }, () => {
  for (const { name, command, shards = 1, files = () => ({}) } of BOTS) {
    it(`${name} answers every message, also those that came while it or its node was killed`, async (test) => {
      const stage = new Stage(shards);
      test.after(() => stage.close());
      stage.writeFiles(files);
      await stage.startDiscord();
      await stage.startNode();

      await stage.startBot(command);
      await stage.untilAnswered(await stage.writeMessages());

      await stage.kill('bot');
      const withoutBot = await stage.writeMessages();
      await stage.startBot(command);
      await stage.untilAnswered(withoutBot);
      assert.equal((await stage.truth()).identifies_accepted, shards);

      await stage.kill('node');
      const withoutNode = await stage.writeMessages();
      await stage.startNode();
      await stage.untilAnswered(withoutNode);
    });
  }
});
