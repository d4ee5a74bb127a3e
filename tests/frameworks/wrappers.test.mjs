// The scripts wrap functions of the runtimes and of libraries. A wrapper must look like the function that it wraps.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { copyScripts } from './scripts.mjs';

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const LOOKS = [here('../libraries/.venv/bin/python'), here('probes/looks.py')];
const PROBE_MS_MAX = 60_000;

describe('with the scripts', { concurrency: 2 }, () => {
  for (const [name, command] of [
    ['Node.js and its libraries', [process.execPath, here('probes/looks.cjs')]],
    ['Python', [...LOOKS, 'os', 'os.path', 'pathlib', 'socket', 'subprocess']],
    ['discord.py', [...LOOKS, 'aiohttp.client_reqrep', 'aiohttp.client_ws', 'discord.shard', 'discord.http']],
    ['hikari', [...LOOKS, ...['event_manager_base', 'gateway_bot', 'rest'].map((it) => `hikari.impl.${it}`)]],
  ]) {
    it(`the functions of ${name} look as they do alone`, async (test) => {
      const [alone, wrapped] = await Promise.all([run(command, {}), run(command, install(test))]);

      const known = new Set(alone);
      assert.deepEqual(wrapped.filter((line) => !known.has(line)), []);
      assert.ok(alone.length > 100 && wrapped.length === alone.length);
    });
  }
});

/** Returns the variables that load the scripts. */
function install(test) {
  const folder = mkdtempSync(join(tmpdir(), 'apolo-wrappers-'));
  test.after(() => rmSync(folder, { recursive: true }));
  copyScripts(folder);
  return {
    APOLO_BOT_SHARD: '0/1',
    APOLO_GATEWAY_URL: 'http://127.0.0.1:7420',
    APOLO_NODE_OPTION: '--no-warnings',
    APOLO_PROCESS_REPORTS: folder,
    NODE_OPTIONS: `--require "${join(folder, 'preload.cjs')}"`,
    PYTHONPATH: folder,
  };
}

async function run([program, ...args], variables) {
  const options = { env: { PYTHONHASHSEED: '0', ...variables }, timeout: PROBE_MS_MAX, maxBuffer: Infinity };
  return (await promisify(execFile)(program, args, options)).stdout.split('\n');
}
