// A request and its answer between two Node.js processes: through two nodes, and through Redis pub/sub. See README.md.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { Redis } from "ioredis";
import { connectCluster } from "../../clients/node/lib/index.js";
import { Stage, TOKEN, identify, until } from "../../clients/node/test/stage.js";
import { ROUNDS, quantile, report } from "./report.mjs";

const TURN_MS = 1_000;

/** Each contender echoes requests for its bot shard, and returns a function that asks the other one.
 *  @param {number} shard @param {string} url */
async function withApolo(shard, url) {
  const { sessions } = await identify(url, [shard, 2]);
  const cluster = await connectCluster({ url, token: TOKEN, sessions });
  cluster.registerHandler("echo", (data) => data);
  return (data) => cluster.request(1 - shard, "echo", data);
}

/** A channel for each shard, ids and timeouts, but no deduplication. @param {number} shard @param {number} port */
async function withRedis(shard, port) {
  const [publisher, subscriber, waiting] = [new Redis(port, "127.0.0.1"), new Redis(port, "127.0.0.1"), new Map()];
  const send = (type, id, data) => {
    const message = { id, type, event: "echo", sender: shard, receiver: 1 - shard, data, timestamp: Date.now() };
    return publisher.publish(`shard:${message.receiver}`, JSON.stringify(message));
  };
  subscriber.on("message", (_, text) => {
    const { id, type, data } = JSON.parse(text);
    if (type === "request") return send("response", id, data);
    const { resolve, timer } = waiting.get(id);
    waiting.delete(id);
    clearTimeout(timer);
    resolve(data);
  });
  await subscriber.subscribe(`shard:${shard}`);
  return (data) =>
    new Promise((resolve, reject) => {
      const id = randomUUID();
      waiting.set(id, { resolve, timer: setTimeout(reject, 30_000) });
      send("request", id, data);
    });
}

/** @param {(data: string) => Promise<string>} ask @param {number} atOnce */
async function turn(ask, atOnce) {
  const [times, began] = [[], performance.now()];
  let count = 0;
  const caller = async () => {
    for (let sent; (sent = performance.now()) < began + TURN_MS; ) {
      const data = String(count++).padStart(64, "x");
      assert.equal(await ask(data), data);
      times.push(performance.now() - sent);
    }
  };
  await Promise.all(Array.from({ length: atOnce }, caller));
  return { "a second": (1_000 * count) / (performance.now() - began), "p50 ms": quantile(times, 0.5), "p95 ms": quantile(times, 0.95) };
}

async function compare() {
  const stage = await Stage.start(["--guilds=60", "--tiny-guilds"]);
  const port = await stage.port();
  const redis = stage.run("redis-server", ["--bind", "127.0.0.1", "--port", port, "--save", ""]);
  await until("Redis", () => redis.output.includes("Ready to accept"));
  const other = stage.run(process.execPath, [process.argv[1], stage.nodes[1].url, port]);
  await until("the other process", () => other.output.includes("ready"));
  const contenders = { apolo: await withApolo(0, stage.nodes[0].url), ioredis: await withRedis(0, port) };
  await contenders.apolo("");
  for (const atOnce of [64, 1]) {
    const turns = { apolo: [], ioredis: [] };
    for (const ask of Object.values(contenders)) await turn(ask, atOnce);
    for (let round = 0; round < ROUNDS; round++) {
      for (const name in turns) turns[name].push(await turn(contenders[name], atOnce));
    }
    for (const figure in turns.apolo[0]) {
      for (const name in turns) report(`${atOnce} at a time, ${figure}, ${name}`, turns[name].map((it) => it[figure]));
    }
    report(`${atOnce} at a time, rate to ioredis`, turns.apolo.map((it, nth) => it["a second"] / turns.ioredis[nth]["a second"]));
  }
  process.exit();
}

const [url, port] = process.argv.slice(2);
if (!url) await compare();
await Promise.all([withApolo(1, url), withRedis(1, Number(port))]);
console.log("ready");
