// Queries for guilds at one of three nodes, and what a flood of them does to that node's events. See README.md.
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker, isMainThread, parentPort, workerData } from "node:worker_threads";
import { Stage, TOKEN, identify } from "../../clients/node/test/stage.js";
import { ROUNDS, quantile, report } from "./report.mjs";

const TURN_MS = 2_500;
const RATE = Number(process.env.RATE ?? 5_000);
const CONNECTIONS = 256;
const EVENT_EVERY_MS = 5;

/** Returns a function that asks for a guild. Node's HTTP client would cost more than the node. @param {number} port */
async function connection(port) {
  let [missing, done] = [0];
  const callback = (length, bytes) => {
    if (missing === 0) {
      const head = bytes.toString("latin1", 0, bytes.indexOf("\r\n\r\n") + 4);
      assert.ok(head.startsWith("HTTP/1.1 200"), head);
      missing = head.length + Number(/content-length: (\d+)/.exec(head)[1]);
    }
    if ((missing -= length) === 0) done();
  };
  const socket = connect({ host: "127.0.0.1", port, noDelay: true, onread: { buffer: Buffer.alloc(16_384), callback } });
  await once(socket, "connect");
  return (id, then) => {
    done = then;
    socket.write(`GET /apolo/v1/guilds/${id} HTTP/1.1\r\nhost: apolo\r\nauthorization: Bot ${TOKEN}\r\n\r\n`);
  };
}

/** A query's time counts from when it was due, even if it had to wait for a connection.
 *  @param {Function[]} idle @param {string[]} ids @param {number} rate */
async function queries(idle, ids, rate) {
  const [times, began] = [[], performance.now()];
  let sent = 0;
  const sendDue = () => {
    const now = performance.now() - began;
    for (let due; idle.length > 0 && now < TURN_MS && (due = (1_000 * sent) / rate) <= now; ) {
      const [ask, since] = [idle.pop(), began + due];
      ask(ids[sent++ % ids.length], () => {
        times.push(performance.now() - since);
        idle.push(ask);
        if (idle.length === 1) sendDue();
      });
    }
  };
  for (; performance.now() < began + TURN_MS || times.length < sent; await sleep(1)) sendDue();
  return { rate: (1_000 * sent) / (performance.now() - began), p50: quantile(times, 0.5), p99: quantile(times, 0.99) };
}

/** Returns a function that measures the p99 from asking the simulator for a message until the bot has it.
 *  @param {Stage} stage @param {string[]} ids */
async function eventProbe(stage, ids) {
  const [caused, times] = [new Map(ids.map((id) => [id, []])), []];
  await identify(stage.nodes[0].url, [0, 1], (name, data) => {
    if (name === "MESSAGE_CREATE") times.push(performance.now() - caused.get(data.guild_id).shift());
  });
  const post = { method: "POST", headers: { "content-type": "application/json" } };
  return async () => {
    let sent = 0;
    for (const end = performance.now() + TURN_MS; performance.now() < end; await sleep(EVENT_EVERY_MS)) {
      const id = ids[sent++ % ids.length];
      caused.get(id).push(performance.now());
      const isCaused = (answer) => assert.equal(answer.resume().statusCode, 200);
      request(`${stage.discord}/simulator/guilds/${id}/events`, post, isCaused).end('{"event":"MESSAGE_CREATE"}');
    }
    while (times.length < sent) await sleep(1);
    return quantile(times.splice(0), 0.99);
  };
}

async function measure() {
  const stage = await Stage.start(["--guilds=600"]);
  const [ids, sizes] = [[], []];
  for (const id of await stage.simulator("guilds")) {
    const bytes = Buffer.byteLength(JSON.stringify(await stage.simulator(`guilds/${id}`)));
    if (bytes >= 9_000 && bytes <= 12_000) sizes[ids.push(id) - 1] = bytes;
  }
  report("bytes of the guilds", sizes);
  const events = await eventProbe(stage, ids);
  const website = new Worker(new URL(import.meta.url), { workerData: { port: stage.nodes[0].port, ids } });
  const ask = async (rate) => (website.postMessage(rate), (await once(website, "message"))[0]);
  const flooded = () => Promise.all([ask(Infinity), events()]);
  await flooded();
  const rounds = [];
  while (rounds.length < ROUNDS) {
    const [steady, quiet, [flood, delayed]] = [await ask(RATE), await events(), await flooded()];
    rounds.push({
      [`${RATE} queries a second: answered a second`]: steady.rate,
      [`${RATE} queries a second: p50 ms`]: steady.p50,
      [`${RATE} queries a second: p99 ms`]: steady.p99,
      "flood: answered a second": flood.rate,
      "events without queries: p99 ms": quiet,
      "events in the flood: p99 ms": delayed,
      "added by the flood: ms": delayed - quiet,
    });
  }
  for (const figure in rounds[0]) report(figure, rounds.map((it) => it[figure]));
  process.exit();
}

if (isMainThread) await measure();
const idle = [];
while (idle.length < CONNECTIONS) idle.push(await connection(workerData.port));
parentPort.on("message", async (rate) => parentPort.postMessage(await queries(idle, workerData.ids, rate)));
