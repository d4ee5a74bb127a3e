// Several nodes with a simulated Discord, for `tests/libraries/cluster.test.mjs` and `benches/ask`.
import { execFileSync, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import WebSocket from "ws";
import { APOLO, freePort } from "./node.js";

export const TOKEN = "MTAwMDAwMDAwMDAwMDAwMDAx.GexAmp.of-a-token-that-is-none";
const DEADLINE_MS = 90_000;

/** Waits until `holds` returns something, and returns that. @param {string} what @param {() => any} holds */
export async function until(what, holds) {
  for (const deadline = Date.now() + DEADLINE_MS; Date.now() < deadline; await sleep(50)) {
    const found = await holds();
    if (found) return found;
  }
  throw new Error(`never came: ${what}`);
}

/** All its processes end with this one. */
export class Stage {
  #directory = mkdtempSync(join(tmpdir(), "apolo-stage-"));
  #children = [];
  #ports = new Set();
  /** @type {{ url: string, port: number, http: string, start: () => void, process?: any }[]} */
  nodes = [];

  /** Starts three nodes with six shards. @param {string[]} ofDiscord @param {string[]} ofNodes */
  static async start(ofDiscord, ofNodes = []) {
    const stage = new Stage();
    process.once("exit", () => stage.end());
    for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));
    const [port, ca] = [await stage.port(), `--ca-dir=${stage.#directory}/ca`];
    stage.discord = `http://127.0.0.1:${port}`;
    stage.run(APOLO, ["simulate", `--port=${port}`, "--shards=6", "--event-rate=0", ...ofDiscord]);
    execFileSync(APOLO, ["ca", "create", ca], { stdio: "ignore" });
    await until("Discord", () => stage.simulator("guilds").catch(() => {}));
    const env = { DISCORD_API: `${stage.discord}/api/v10`, APOLO_API_TOKEN: "test" };
    const peers = [await stage.port(), await stage.port(), await stage.port()].map((it) => `127.0.0.1:${it}`);
    for (const [nth, peer] of peers.entries()) {
      const port = await stage.port();
      const words = ["join", ...peers, "--expect=3", ca, `--name=node-${nth}`, `--data-dir=${stage.#directory}/${nth}`];
      words.push(`--quic-addr=${peer}`, `--http-addr=${peer}`, `--gateway-addr=127.0.0.1:${port}`);
      words.push("--bot-addr=none", ...ofNodes);
      const start = () => (stage.nodes[nth].process = stage.run(APOLO, words, env));
      stage.nodes.push({ url: `http://127.0.0.1:${port}`, port, http: `http://${peer}`, start });
      start();
    }
    await stage.isWhole();
    return stage;
  }

  /** Waits until all nodes vote, and all guilds have two copies. */
  async isWhole() {
    const isWhole = async ({ http }) => {
      const read = (path) => fetch(`${http}/${path}`, { headers: { authorization: "Bearer test" } });
      const { lease, nodes, health } = await (await read("api/v1/status")).json();
      const lacks = /^apolo_guild_copies_(alone|lacking)\S* [1-9]/m.test(await (await read("metrics")).text());
      const voters = nodes.filter((it) => !it.lost && it.role !== "learner");
      return lease && voters.length === 3 && health.readyShards === 6 && !lacks;
    };
    try {
      // The pause leaves a starting node its processor time.
      for (const node of this.nodes) await until("the cluster is whole", async () => (await isWhole(node).catch(() => {})) || sleep(250));
    } catch (error) {
      for (const { exitCode, output } of this.#children) console.error(`exit code ${exitCode}:\n${output.slice(-4_000)}`);
      throw error;
    }
  }

  async port() {
    const port = await freePort();
    // Nodes need it for UDP too.
    const socket = createSocket("udp4");
    const isFree = await once(socket.bind(port, "127.0.0.1"), "listening").catch(() => false);
    await once(socket.close(), "close");
    return isFree && !this.#ports.has(port) ? this.#ports.add(port) && port : this.port();
  }

  /** Starts a program, and collects what it prints in `output`. @param {string} program @param {string[]} words */
  run(program, words, env = {}) {
    const child = spawn(program, words, { env: { PATH: process.env.PATH, DISCORD_TOKEN: TOKEN, ...env } });
    child.output = "";
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (child.output += text));
    this.#children.push(child);
    return child;
  }

  /** @param {string} path @param {object} [body] */
  async simulator(path, body) {
    const post = body && { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
    const text = await (await fetch(`${this.discord}/simulator/${path}`, post)).text();
    return text && JSON.parse(text);
  }

  /** The URL of a load balancer that passes each connection on to the node that `choose` returns. @param {() => number} choose */
  async balancer(choose) {
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ host: "127.0.0.1", port: this.nodes[choose()].port, noDelay: true });
      near.on("error", () => far.destroy()).pipe(far).on("error", () => near.destroy()).pipe(near);
    });
    await once(server.listen(await this.port(), "127.0.0.1").unref(), "listening");
    return `http://127.0.0.1:${server.address().port}`;
  }

  end() {
    for (const child of this.#children) child.kill("SIGKILL");
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 5 });
  }
}

/**
 * The least that a library does to hold a bot shard. Resolves once it has its guilds.
 * @param {string} url @param {[number, number]} shard @param {(name: string, data: any) => void} [onEvent]
 */
export function identify(url, shard, onEvent) {
  const socket = new WebSocket(`${url.replace("http", "ws")}/?v=10`);
  const send = (op, d) => socket.send(JSON.stringify({ op, d }));
  let session, missing;
  return new Promise((resolve, reject) => {
    socket.on("error", reject).on("message", (text) => {
      const { op, t, d } = JSON.parse(text);
      if (op === 10) setInterval(() => send(1, null), d.heartbeat_interval).unref();
      // An unknown library would have to identify again whenever it needs a guild anew.
      if (op === 10) send(2, { token: TOKEN, intents: 513, shard, properties: { browser: "Eris" } });
      if (t === "READY") [session, missing] = [d.session_id, d.guilds.length];
      if (t === "GUILD_CREATE" && --missing === 0) resolve({ socket, sessions: () => [[shard[0], session]] });
      if (t) onEvent?.(t, d);
    });
  });
}
