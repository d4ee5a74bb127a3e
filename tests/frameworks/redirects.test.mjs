// Which requests the files in `src/app/cli/launch` send to the node. Two small servers stand in for the node and for all
// other hosts.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { copyScripts } from './scripts.mjs';

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const python = here('.venv/bin/python');
const inNode = (client) => [client, [process.execPath, here('probes/request.cjs'), client]];
const aiohttp = ['aiohttp', [python, here('probes/request.py')]];

const REST_CLIENTS = ['fetch', 'undici', 'latestUndici', 'undiciWithAgent', 'httpWithUrl', 'httpWithOptions', 'httpImported', 'worker'];
const WEBSOCKET_CLIENTS = ['ws', 'undiciWebSocket'];

/** Far more than a probe needs on a busy machine. */
const PROBE_MS_MAX = 90_000;

describe('a process under `apolo exec`', { concurrency: 2 }, () => {
  for (const [client, command] of [...REST_CLIENTS.map(inNode), aiohttp]) {
    it(`sends only requests for Discord's API to the node, with ${client}`, async (test) => {
      const { node, other, run, reports } = await arrange(test);
      const forOthers = [
        `discord.com:${other.port}/assets/logo.svg`,
        `cdn.discordapp.com:${other.port}/api/file`,
        `discord.com.example:${other.port}/api/v10/users/@me`,
        `127.0.0.1:${other.port}/api/v10/users/@me`,
      ];
      const path = '/api/v10/reactions/%F0%9F%91%8B/@me?name=%26';
      const forNode = [`https://discord.com${path}`, `https://canary.discordapp.com${path}`];

      await run([...command, ...forNode, ...forOthers.map((url) => `http://${url}`)]);

      assert.deepEqual(node.seen, [node.host + path, node.host + path]);
      assert.deepEqual(other.seen, forOthers);
      assert.deepEqual(reports(), ['rest']);
    });
  }

  for (const [client, command] of [...WEBSOCKET_CLIENTS.map(inNode), aiohttp]) {
    it(`opens only the gateway's WebSockets at the node, with ${client}`, async (test) => {
      const { node, other, run, reports } = await arrange(test);
      const forOthers = [`c-ams1.discord.media:${other.port}/?v=8`, `127.0.0.1:${other.port}/?v=10`];
      const gateways = ['wss://gateway.discord.gg', 'wss://gateway-us-east1-b.discord.gg', 'wss://127.0.0.1'];
      const forNode = [...gateways, `ws://${node.host}`].map((origin) => `${origin}/?v=10`);

      await run([...command, ...forNode, ...forOthers.map((url) => `ws://${url}`)]);

      assert.deepEqual(node.seen, Array(forNode.length).fill(`${node.host}/?v=10`));
      assert.deepEqual(other.seen, forOthers);
      assert.deepEqual(reports(), ['gateway']);
    });

    it(`names its start only in the gateway's URL, with ${client}`, async (test) => {
      const { node, run } = await arrange(test);
      const urls = ['wss://gateway.discord.gg/?v=10', `ws://${node.host}`, `ws://${node.host}/apolo/bot`];

      await run([...command, ...urls], { APOLO_START_ID: '7' });

      const seen = node.seen.map((it) => it.replace(/&apolo_pid=\d+&apolo_thread=0&apolo_entry=[\da-f]{8}$/, '&who'));
      assert.deepEqual(seen, ['/?v=10&apolo_start=7&who', '/?apolo_start=7&who', '/apolo/bot'].map((it) => node.host + it));
    });
  }

  const PROXY_CLIENTS = ['undiciWithProxy', 'fetchWithProxy', 'httpWithProxy'];
  for (const [client, command, variable = 'HTTP_PROXY'] of [...PROXY_CLIENTS.map(inNode), aiohttp, [...aiohttp, 'OWN_PROXY']]) {
    it(`uses its proxy for other hosts, but not for the node, with ${client} and ${variable}`, async (test) => {
      const { node, other: proxy, run } = await arrange(test);
      const urls = ['https://discord.com/api/a', `http://${node.host}/api/a`, 'http://other.example/'];

      await run([...command, ...urls], { [variable]: `http://${proxy.host}` });

      assert.deepEqual(node.seen, Array(2).fill(`${node.host}/api/a`));
      assert.deepEqual(proxy.seen.map((it) => it.slice(0, 'other.example'.length)), ['other.example']);
    });
  }

  for (const [client, command] of [inNode('fetch'), aiohttp]) {
    it(`changes nothing without APOLO_GATEWAY_URL, with ${client}`, async (test) => {
      const { other, run, reports } = await arrange(test);
      const url = `discord.com:${other.port}/api/v10/gateway`;

      await run([...command, `http://${url}`], { APOLO_GATEWAY_URL: undefined });

      assert.deepEqual(other.seen, [url]);
      assert.deepEqual(reports(), []);
    });
  }

  it("still runs the user's sitecustomize, which may import aiohttp", async (test) => {
    const { node, folder, run } = await arrange(test);
    const own = join(folder, 'own');
    mkdirSync(own);
    writeFileSync(join(own, 'sitecustomize.py'), 'import aiohttp\nprint(__name__, "has run")\n');
    const variables = { PYTHONPATH: folder + delimiter + own };

    const { stdout } = await run([...aiohttp[1], 'https://discord.com/api/a'], variables);

    assert.equal(stdout, 'sitecustomize has run\n');
    assert.deepEqual(node.seen, [`${node.host}/api/a`]);
  });
});

/** Starts both servers, and prepares a folder and variables as `apolo exec` does. */
async function arrange(test) {
  const [node, other] = [await listen(test), await listen(test)];
  const folder = mkdtempSync(join(tmpdir(), 'apolo-redirects-'));
  test.after(() => rmSync(folder, { recursive: true }));
  copyScripts(folder);
  const env = {
    APOLO_GATEWAY_URL: `http://${node.host}`,
    NODE_OPTIONS: `--require "${join(folder, 'preload.cjs')}"`,
    PYTHONPATH: folder,
    APOLO_REPORTS: folder,
  };
  const run = ([program, ...args], variables) =>
    promisify(execFile)(program, args, { env: { ...env, ...variables }, timeout: PROBE_MS_MAX });
  const reports = () => ['rest', 'gateway'].filter((name) => existsSync(join(folder, name)));
  return { node, other, folder, run, reports };
}

/** A server that records the `Host` header and the path of each request. */
async function listen(test) {
  const seen = [];
  const server = createServer((request, response) => {
    seen.push(request.headers.host + request.url);
    response.setHeader('connection', 'close').end();
  });
  // As a proxy, it serves each tunnel itself.
  server.on('connect', (_, socket) => socket.write('HTTP/1.1 200 OK\r\n\r\n', () => server.emit('connection', socket)));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  test.after(() => server.close());
  const { port } = server.address();
  return { seen, port, host: `127.0.0.1:${port}` };
}
