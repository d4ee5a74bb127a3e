// A simulated Discord, a node, and the processes of one bot.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

/** Far more than a step needs on a busy machine, and than discord.py waits after its fifth failure to connect. */
const WAIT_MS_MAX = 90_000;
const POLL_MS = 100;

/** In Discord's form, because some libraries read the bot's id from it. This is the id of the simulator's bot. */
export const TOKEN = `${btoa('567960621791962614').replaceAll('=', '')}.simulated.simulated`;

const APOLO = process.env.APOLO_BINARY;
const BOTS = fileURLToPath(new URL('bots', import.meta.url));

/** `run` gives the tests a network of their own, so all ports are free. */
let nextPort = 20_000;

export class Stage {
  folder = mkdtempSync(join(tmpdir(), 'apolo-frameworks-'));
  ports = { discord: nextPort++, gateway: nextPort++, http: nextPort++, quic: nextPort++ };
  #running = new Map();
  #shards;
  /** The output of all processes, for the message of a failure. */
  #log = '';

  constructor(shards) {
    this.#shards = shards;
  }

  /** Writes JSON files into the bot's home folder. `files` gets that folder, and returns the contents by path. */
  writeFiles(files) {
    for (const [path, content] of Object.entries(files(this.folder))) {
      mkdirSync(dirname(join(this.folder, path)), { recursive: true });
      writeFileSync(join(this.folder, path), JSON.stringify(content));
    }
  }

  async startDiscord() {
    // Four guilds for each shard leave none of them empty.
    const size = `--shards ${this.#shards} --guilds ${4 * this.#shards} --tiny-guilds --event-rate 0`;
    this.start('discord', `simulate --port ${this.ports.discord} ${size}`.split(' '));
    await this.until('the simulator listens', () => this.truth().catch(() => false));
  }

  /** With a `command`, the node runs it in the bot's home folder. */
  async startNode(more = {}, { command, variables } = {}) {
    const { discord, gateway, http, quic } = this.ports;
    const settings = {
      'data-dir': join(this.folder, 'data'),
      'discord-api': `http://127.0.0.1:${discord}/api/v10`,
      'gateway-addr': `127.0.0.1:${gateway}`,
      'http-addr': `127.0.0.1:${http}`,
      'quic-addr': `127.0.0.1:${quic}`,
      'bot-addr': 'none',
      'total-shards': this.#shards,
      // Red asks for all intents.
      intents: 'ALL',
      ...more,
    };
    const args = ['run', ...Object.entries(settings).map(([name, value]) => `--${name}=${value}`)];
    if (command) this.start('node', [...args, '--', ...command], variables, { cwd: this.folder });
    else this.start('node', args);
    const ask = () => fetch(`http://127.0.0.1:${gateway}/api/v10/gateway`);
    await this.until('the node accepts bots', async () => (await ask().catch(() => undefined))?.ok);
  }

  async startBot(command, variables) {
    const bot = this.exec(command, variables);
    await this.until('the bot is ready', () => bot.output.includes('the bot is ready'));
    return bot;
  }

  exec(command, variables) {
    const APOLO_GATEWAY_URL = `http://127.0.0.1:${this.ports.gateway}`;
    return this.start('bot', ['exec', '--', ...command], { APOLO_GATEWAY_URL, ...variables });
  }

  /** Starts a bot without apolo, at the simulator. */
  async startAlone([program, ...args]) {
    const DIRECT_API = `http://127.0.0.1:${this.ports.discord}/api`;
    const DIRECT_GATEWAY = (await this.#ask('/api/v10/gateway/bot')).url;
    const bot = this.start('bot', args, { DIRECT_API, DIRECT_GATEWAY }, { program });
    await this.until('the bot is ready', () => bot.output.includes('the bot is ready'));
  }

  /** Waits until a process ends by itself. Returns its exit status and its output. */
  async ended(name) {
    const started = this.#running.get(name);
    await this.until(`the ${name} ends`, () => (started.child.exitCode ?? started.child.signalCode) !== null);
    await this.kill(name);
    return { status: started.child.exitCode, output: started.output };
  }

  /** Signals only the process itself. */
  signal(name, signal) {
    this.#running.get(name).child.kill(signal);
  }

  /** Sends SIGKILL to `bot`, `node` or `discord`, and to all processes that it has started. */
  async kill(name) {
    const { child, closed } = this.#running.get(name);
    this.#running.delete(name);
    for (const pid of child.exitCode === null && child.signalCode === null ? family(child.pid) : []) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // It has ended with its parent.
      }
    }
    await closed;
  }

  async close() {
    for (const name of [...this.#running.keys()]) await this.kill(name);
    rmSync(this.folder, { recursive: true, force: true });
  }

  /** A user writes a message on each shard. */
  async writeMessages() {
    const shards = Array.from({ length: this.#shards }, (_, shard) => shard);
    return Promise.all(
      shards.map(async (shard) => {
        const [guild] = await this.#ask(`/simulator/guilds?shard=${shard}&total=${this.#shards}`);
        return (await this.#ask(`/simulator/guilds/${guild}/events`, { event: 'MESSAGE_CREATE' })).d;
      }),
    );
  }

  async untilAnswered(messages) {
    for (const { id, channel_id: channel } of messages) {
      await this.until(`the bot answers the message ${id}`, async () => {
        const answers = await this.#ask(`/api/v10/channels/${channel}/messages`);
        return answers.some(({ content }) => content === `read ${id}`);
      });
    }
    // If the node were killed during a request, the bot would get an error, which these bots do not handle.
    const count = (text) => this.#running.get('bot').output.split(text).length - 1;
    await this.until('the bot has no open request', () => {
      const ended = count('an answer has ended');
      return ended >= messages.length && ended === count('an answer begins');
    });
  }

  truth() {
    return this.#ask('/simulator/truth');
  }

  async #ask(path, body) {
    const response = await fetch(`http://127.0.0.1:${this.ports.discord}${path}`, {
      method: body ? 'POST' : 'GET',
      headers: { authorization: `Bot ${TOKEN}`, 'content-type': 'application/json' },
      body: JSON.stringify(body),
    });
    assert.ok(response.ok, `${path}: status ${response.status}`);
    return response.json();
  }

  start(name, args, variables, { program = APOLO, cwd = BOTS } = {}) {
    const home = this.folder;
    const folders = { HOME: home, TMPDIR: home, XDG_CACHE_HOME: join(home, 'cache') };
    const env = { PATH: process.env.PATH, ...folders, DISCORD_TOKEN: TOKEN, ...variables };
    const child = spawn(program, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
    const started = { child, closed: once(child, 'close'), output: '' };
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => {
        started.output += text;
        this.#log += text.replace(/^(?=.)/gm, `${name}: `);
      });
    }
    this.#running.set(name, started);
    return started;
  }

  /** Waits for a condition. Fails at once if a process ends by itself. */
  async until(what, condition) {
    const deadline = performance.now() + WAIT_MS_MAX;
    while (!(await condition())) {
      for (const [name, { child }] of this.#running) {
        const end = child.exitCode ?? child.signalCode;
        if (end !== null) assert.fail(`expected that ${what}, but the ${name} has ended (${end})\n${this.#log}`);
      }
      if (performance.now() > deadline) assert.fail(`expected that ${what}, but the time is over\n${this.#log}`);
      await pause(POLL_MS);
    }
  }
}

/** A process and its descendants, parents first, so that a sharding manager can't replace a killed shard. */
function family(root) {
  const parents = readdirSync('/proc').filter(Number).map((pid) => [Number(pid), parentOf(pid)]);
  const from = (pid) => [pid, ...parents.filter(([, parent]) => parent === pid).flatMap(([child]) => from(child))];
  return from(root);
}

function parentOf(pid) {
  try {
    return Number(/^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))[1]);
  } catch {
    return undefined;
  }
}
