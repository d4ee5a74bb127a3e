import { execFile, spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

export const APOLO = process.env.APOLO ?? fileURLToPath(new URL("../../../target/debug/apolo", import.meta.url));

/** Below the ports that the system gives to outgoing connections. */
const PORTS = { first: 20_000, count: 12_000 };

/** The program of `command` has started and prints `line`. */
function prints(process, line) {
  return new Promise((resolve, reject) => {
    createInterface({ input: process.stdout }).on("line", (text) => text.startsWith(line) && resolve());
    process.once("exit", (code) => reject(new Error(`apolo has ended with ${code}`)));
  });
}

export async function freePort() {
  const port = PORTS.first + Math.floor(Math.random() * PORTS.count);
  const server = createServer();
  const isFree = await new Promise((resolve) => {
    server.once("error", () => resolve(false)).listen(port, "127.0.0.1", () => resolve(true));
  });
  if (!isFree) return freePort();
  await new Promise((resolve) => server.close(resolve));
  return port;
}

/** A node with a simulated Discord: two shards with forty guilds. It keeps its data when it is killed. */
export class Node {
  #directory;
  #arguments;
  #process;

  static async start(...more) {
    const node = new Node();
    node.#directory = await mkdtemp(join(tmpdir(), "apolo-client-"));
    const [http, bots] = [await freePort(), await freePort()].map((port) => `127.0.0.1:${port}`);
    node.options = { url: `ws://${bots}/bot/v1`, token: "simulated", log: () => {} };
    node.#arguments = ["dev", "--shards=2", "--guilds=40", `--http-addr=${http}`, `--quic-addr=${http}`];
    node.#arguments.push(`--bot-addr=${bots}`, "--gateway-addr=none", "--data-dir", node.#directory, ...more);
    await node.restart();
    return node;
  }

  async restart() {
    this.#process = spawn(APOLO, this.#arguments, { env: {}, stdio: ["ignore", "pipe", "ignore"] });
    await prints(this.#process, "ready ");
  }

  /** Runs a command of apolo against this node, and returns what it prints. */
  async command(...words) {
    return (await promisify(execFile)(APOLO, words, { env: { APOLO_DATA_DIR: this.#directory } })).stdout;
  }

  /** With `kill -9`. */
  async kill() {
    const ended = new Promise((resolve) => this.#process.once("exit", resolve));
    this.#process.kill("SIGKILL");
    await ended;
  }

  async remove() {
    await this.kill();
    await rm(this.#directory, { recursive: true });
  }
}
