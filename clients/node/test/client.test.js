import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { connect as connectSocket, createServer } from "node:net";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { after, before, test as testWithin } from "node:test";
import { promisify } from "node:util";
import { ConflictError, InDoubtError, UnrecoverableError, connect } from "apolo-client";
import { BlockWatch } from "../lib/blocked.js";
import { parse, stringify } from "../lib/json.js";
import { Node, freePort } from "./node.js";

/** @param {string} name @param {() => Promise<void>} run */
const test = (name, run) => testWithin(name, { timeout: 120_000 }, run);

/** @type {Node} */
let node;
/** @type {import("apolo-client").Apolo} */
let apolo;

before(async () => {
  node = await Node.start("--event-rate=50", "--wait-for=bot");
  apolo = await connect(node.options);
});

after(async () => {
  letGo();
  await apolo?.close();
  await node?.remove();
});

/** Lets handlers that hang return, so that their client can close. */
let letGo;
const hang = new Promise((resolve) => (letGo = resolve));

/** Resolves with the first argument of the first call. */
function firstCall() {
  let call;
  const called = new Promise((resolve) => (call = resolve));
  return { call, called };
}

/** Passes connections on to a node, and can end them. */
class WayToNode {
  #sockets = new Set();
  #server;

  static async open(url) {
    const { hostname, port, pathname } = new URL(url);
    const way = new WayToNode();
    way.#server = createServer((socket) => {
      const onward = connectSocket(Number(port), hostname);
      for (const end of [socket, onward]) way.#sockets.add(end.on("error", () => {}));
      socket.pipe(onward).pipe(socket);
    });
    const own = await freePort();
    await new Promise((resolve) => way.#server.listen(own, "127.0.0.1", resolve));
    way.url = `ws://127.0.0.1:${own}${pathname}`;
    return way;
  }

  /** Lets nothing more through to the clients that are connected. */
  dropAnswers() {
    for (const socket of this.#sockets) if (socket.localPort !== this.#server.address().port) socket.unpipe();
  }

  cut() {
    for (const socket of this.#sockets) socket.destroy();
    this.#sockets.clear();
  }

  close() {
    this.cut();
    this.#server.close();
  }
}

test("a request returns the handler's answer, from one receiver or from all", async () => {
  apolo.registerHandler("double", (number, { receiver }) => ({ number: number * 2, receiver }));

  const one = await apolo.request(1, "double", 21);
  const { answers, failed } = await apolo.request("all", "double", 1);
  const nodes = await apolo.request("nodes", "double", 2);

  assert.deepEqual(one, { number: 42, receiver: { shard: 1 } });
  assert.deepEqual(Object.keys(answers), ["0", "1"]);
  assert.deepEqual(failed, {});
  assert.deepEqual(Object.values(nodes.answers).map(({ number }) => number), [4]);
});

test("a broadcast reaches every shard", async () => {
  const shards = new Set();
  const { call, called } = firstCall();
  apolo.registerHandler("news", (text, { receiver, isBroadcast }) => {
    shards.add(receiver.shard);
    if (shards.size === 2) call({ text, isBroadcast });
  });

  await apolo.broadcast("all", "news", "hello");

  assert.deepEqual(await called, { text: "hello", isBroadcast: true });
});

test("errors have the node's code and text", async () => {
  apolo.registerHandler("fails", () => {
    throw new Error(`the database is away${" ".repeat(600_000)}`);
  });

  await assert.rejects(apolo.request(0, "fails"), { name: "HandlerError", message: /the database is away/ });
  for (const [request, code, message] of [
    [() => apolo.request(0, "nobody-has-this"), "noHandler", /no handler is registered for "nobody-has-this"/],
    [() => apolo.request(99, "fails"), "unknownShard", "there is no shard 99"],
    [() => apolo.request(0, "fails", null, { timeout: 300_001 }), "malformed", /the maximum is 300000 ms/],
  ]) {
    await assert.rejects(request, { name: "ApoloError", code, message });
  }
});

test("what a node would not take is refused before it is sent", async () => {
  apolo.registerHandler("long", () => "x".repeat(600_000));
  const tooLarge = { code: "tooLarge", message: /600\d+ bytes as JSON; the maximum is 540672/ };

  await assert.rejects(apolo.request(0, "long", "x".repeat(600_000)), tooLarge);
  await assert.rejects(apolo.request(0, "long"), { code: "handlerFailed", message: tooLarge.message });
  const results = await Promise.allSettled(Array.from({ length: 1_025 }, () => apolo.health()));

  const refused = results.flatMap(({ reason }) => reason?.message ?? []);
  assert.deepEqual(refused, ["1024 requests wait for an answer, which is the maximum; await some before you send more"]);
});

test("a handler that never answers costs its time-out", async () => {
  apolo.registerHandler("hangs", () => hang);

  await assert.rejects(apolo.request(0, "hangs", null, { timeout: 500 }), InDoubtError);
});

test("keys hold text, bytes and numbers, and expire", async () => {
  const kv = apolo.kv("keys");
  const revision = await kv.put("motd", "caf\u00e9\r\n");
  await kv.put("bytes", Uint8Array.of(255, 0));
  await kv.put("short", "1", { ttl: 60_000 });

  assert.equal(await kv.get("motd"), "caf\u00e9\r\n");
  assert.equal((await kv.entry("motd")).modified, revision);
  assert.deepEqual((await kv.entry("bytes")).value, Uint8Array.of(255, 0));
  await assert.rejects(kv.get("bytes"), { code: "notText" });
  assert.ok((await kv.entry("short")).ttlMs <= 60_000);
  assert.deepEqual([await kv.increment("n"), await kv.increment("n", 4)], [1, 5]);
  assert.deepEqual([await kv.delete("motd"), await kv.delete("motd"), await kv.get("motd")], [true, false, null]);
});

test("a key changes only if it holds what is expected", async () => {
  const kv = apolo.kv("conditions");
  const revision = await kv.put("owner", "ada", { expected: "absent" });

  await assert.rejects(kv.put("owner", "bob", { expected: "absent" }), ConflictError);
  await kv.put("owner", "bob", { expected: { revision } });
  await kv.put("owner", "eve", { expected: { value: "bob" } });
  await assert.rejects(kv.delete("owner", { expected: { value: "bob" } }), ConflictError);

  assert.equal(await kv.get("owner"), "eve");
});

test("long lists and leaderboards come whole", async () => {
  const kv = apolo.kv("long");
  const board = kv.leaderboard("xp");
  const members = Array.from({ length: 1_010 }, (_, nth) => `m${nth}`);
  for (let from = 0; from < members.length; from += 505) {
    const some = members.slice(from, from + 505);
    await Promise.all(some.map((member) => Promise.all([kv.put(`user/${member}`, "1"), board.add(member, 1)])));
  }
  await board.add("m7", 2);
  await board.set("m8", 2);
  await board.remove("m9");

  const keys = [];
  for await (const { key } of kv.list("user/")) keys.push(key);

  assert.deepEqual(keys, members.map((member) => `user/${member}`).sort());
  assert.deepEqual(await board.top(2), [{ member: "m7", score: 3 }, { member: "m8", score: 2 }]);
  assert.equal((await board.top(2_000)).length, 1_009);
});

test("one process at a time has a lock, for as long as it wants", async () => {
  const kv = apolo.kv("locks");
  const lock = await kv.lock("job", { ttl: 6_000 });

  // The time that is left falls with each change, until the lock is renewed.
  const left = async () => (await kv.put("any", ""), (await kv.entry("job")).ttlMs);
  for (let last = Infinity, now = await left(); now <= last; now = await left()) last = now;

  await assert.rejects(kv.lock("job"), ConflictError);
  assert.ok(lock.isHeld);
  await lock.release();
  assert.ok(!lock.isHeld);
  const next = await kv.lock("job");

  assert.ok(next.token > lock.token);
  await next.release();
  await next.release();
});

test("a watch returns changes in order", async () => {
  const kv = apolo.kv("watched");
  const changes = kv.watch("a/");
  const first = changes.next();

  await kv.put("b/1", "other");
  await kv.put("a/1", "one");
  await kv.delete("a/1");

  const { value: put } = await first;
  const { value: deleted } = await changes.next();
  assert.deepEqual([put.key, put.change, put.value], ["a/1", "put", "one"]);
  assert.deepEqual([deleted.key, deleted.change], ["a/1", "deleted"]);
  await changes.return();
});

test("an event comes again if its process is killed before its handler has returned", async () => {
  const script = `import { connect } from "apolo-client";
    const apolo = await connect(${JSON.stringify(node.options)});
    const handler = ({ id }) => (console.log(id), new Promise(() => {}));
    await apolo.subscribe({ MESSAGE_CREATE: handler }, { window: 1 });`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", script], { cwd: new URL(".", import.meta.url) });
  const [first] = await once(createInterface({ input: child.stdout }), "line");
  child.kill("SIGKILL");

  const { call, called } = firstCall();
  await apolo.subscribe({ MESSAGE_CREATE: ({ id }, { redelivered }) => id === first && call(redelivered) });

  assert.equal(await called, true);
});

test("a job ends with keys and jobs, and a failed one is tried again", async () => {
  const { call, called } = firstCall();
  const seen = [];
  await apolo.work("mail", async (job) => {
    seen.push([job.name, job.data, job.attemptsMade]);
    if (job.name === "last") return call(job);
    if (job.data.hopeless) throw new UnrecoverableError("the job has no recipient");
    if (job.attemptsMade === 0) throw new Error("not yet");
    return job.done().put("mail", "to", job.data.to).increment("mail", "sent", 3).add("mail", "last");
  });

  const once = { once: "ada", priority: "low" };
  const [first] = await apolo.jobs("mail").addBulk([{ name: "a", data: { to: "ada" }, opts: once }]);
  const again = await apolo.jobs("mail").add("a", null, once);
  await apolo.jobs("mail").add("b", { hopeless: true });
  const last = await called;

  assert.deepEqual(again, { id: first.id, isNew: false });
  assert.deepEqual(seen.filter(([name]) => name === "a"), [["a", { to: "ada" }, 0], ["a", { to: "ada" }, 1]]);
  assert.equal(seen.filter(([name]) => name === "b").length, 1);
  assert.deepEqual([last.queueName, last.data, last.nonce.length > 8], ["mail", null, true]);
  assert.deepEqual([await apolo.kv("mail").get("to"), await apolo.kv("mail").increment("sent")], ["ada", 4]);
  await assert.rejects(apolo.work("mail", () => {}, { atOnce: 4_097 }), { code: "malformed", message: /the maximum is 4096/ });
});

test("a job that takes too long is aborted, and runs again when its handler says so", async () => {
  const { call, called } = firstCall();
  const handler = async (job) => {
    if (job.name === "again") return job.timestamp + 200 > Date.now() ? job.againAfter(50) : call(job.attemptsMade);
    await once(job.signal, "abort");
    await apolo.jobs("slow").add("again");
    throw job.signal.reason;
  };
  await apolo.work("slow", handler, { withinMs: 100 });

  await apolo.jobs("slow").add("hangs", null, { attempts: 1 });

  assert.equal(await called, 0);
});

test("the jobs of a process that is killed start in another one", async () => {
  const script = `import { connect } from "apolo-client";
    const apolo = await connect(${JSON.stringify(node.options)});
    await apolo.work("killed", ({ id }) => (console.log(id), new Promise(() => {})));`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", script], { cwd: new URL(".", import.meta.url) });
  const begun = once(createInterface({ input: child.stdout }), "line");
  const { id } = await apolo.jobs("killed").add("a");
  assert.deepEqual(await begun, [String(id)]);
  child.kill("SIGKILL");

  const { call, called } = firstCall();
  await apolo.work("killed", call);

  const job = await called;
  assert.deepEqual([job.id, job.attemptsMade], [id, 0]);
});

test("a job goes on while its client reconnects, and is given back when the client closes", async () => {
  const way = await WayToNode.open(node.options.url);
  const cut = await connect({ ...node.options, url: way.url });
  const [first, second] = [firstCall(), firstCall()];
  let runs = 0;
  let finish;
  await cut.work("long", ({ name }) => {
    runs++;
    (name === "ends" ? first : second).call();
    return new Promise((resolve) => (finish = resolve));
  });
  await apolo.jobs("long").add("ends");
  await first.called;

  way.cut();
  await cut.health();
  finish();
  await apolo.jobs("long").add("hangs");
  await second.called;
  const { call, called } = firstCall();
  await apolo.work("long", call);
  await cut.close();

  const { name, attemptsMade } = await called;
  assert.deepEqual([name, attemptsMade, runs], ["hangs", 0, 2]);
  way.close();
});

/** Waits until a queue has so many failed jobs, and returns their errors by name. */
async function failures(queue, count) {
  for (;;) {
    const rows = JSON.parse(await node.command("jobs", "list", "--json", "--state=failed", `--queue=${queue}`));
    if (rows.length === count) return Object.fromEntries(rows.map(({ name, error }) => [name, error]));
  }
}

test("whatever a handler throws or returns costs only its job", async () => {
  const lines = [];
  const worker = await connect({ ...node.options, log: (line) => lines.push(line) });
  const thrown = { half: "ab😀".slice(0, 3), bare: Object.create(null), symbol: Symbol("no") };
  const pauses = { nan: NaN, huge: 1e30, years: 1e12 };
  await worker.work("bad", ({ name, againAfter }) => (name in pauses ? againAfter(pauses[name]) : Promise.reject(thrown[name])));

  await apolo.jobs("bad").addBulk(Object.keys({ ...thrown, ...pauses }).map((name) => ({ name, opts: { attempts: 1 } })));

  const errors = await failures("bad", 6);
  assert.deepEqual([errors.half, errors.symbol], ["ab\ufffd", "Symbol(no)"]);
  assert.match(errors.nan, /`delay` must be a number of milliseconds, not NaN/);
  assert.match(errors.years, /longer than a year/);
  assert.deepEqual(lines.filter((line) => line.startsWith("no connection")), []);
  await worker.close();
});

test("an event whose handler throws half a character is acknowledged", async () => {
  const lines = [];
  const failing = await connect({ ...node.options, log: (line) => lines.push(line) });
  const { call, called } = firstCall();
  const seen = [];
  const MESSAGE_CREATE = ({ id }) => {
    if (seen.push(id) === 3) call(seen.slice());
    throw "ab😀".slice(0, 3);
  };

  await failing.subscribe({ MESSAGE_CREATE }, { window: 1 });

  assert.equal(new Set(await called).size, 3);
  assert.deepEqual(lines.filter((line) => line.startsWith("no connection")), []);
  await failing.close();
});

test("a computed delay is taken, and a wrong or unknown option is refused with its name", async () => {
  const [queue, kv] = [apolo.jobs("options"), apolo.kv("options")];
  for (const options of [{ delay: -5 }, { delay: 1500.5 }, { at: Date.now() + 0.5 }]) await queue.add("a", null, options);
  await kv.put("a", "1", { ttl: 60_000.5 });

  for (const [call, message] of [
    [() => queue.add("a", null, { jobId: "1" }), /no option `jobId`: use `once`/],
    [() => queue.add("a", null, { repeat: { every: 5 } }), /no option `repeat`: use `schedule/],
    [() => queue.add("a", null, { dealy: 5 }), /no option `dealy`: The options are: delay, at/],
    [() => queue.add("a", null, { at: new Date("tomorrow") }), /`at` must be a valid Date/],
    [() => queue.add("a", null, { at: Date.now() * 1_000 }), /`at` must be in milliseconds/],
    [() => queue.add("a", null, { delay: "5s" }), /`delay` must be a number/],
    [() => queue.add("a", null, { priority: 1 }), /`priority` must be "high"/],
    [() => queue.add("a", null, { attempts: 70_000 }), /attempts: invalid value/],
    [() => queue.add("a", null, { oncePerEvent: true }), /only works in a handler of `subscribe`/],
    [() => queue.addBulk([{ name: "a", delay: 5 }]), /no option `delay`/],
    [() => queue.schedule("a", "0 9 * * *", null, { tz: "UTC" }), /no option `tz`: use `zone`/],
    [() => apolo.work("options", () => {}, { concurrency: 4 }), /no option `concurrency`: use `atOnce`/],
    [() => apolo.work("options", () => {}, { atOnce: 1.5 }), /`atOnce` must be a whole number/],
    [() => apolo.request(0, "\ud83d"), /`event` must be a string of whole characters/],
    [() => kv.put("a", "1", { ttl: NaN }), /`ttl` must be a number/],
    [() => kv.put("a", "1", { EX: 5 }), /no option `EX`/],
  ]) {
    await assert.rejects(call, { code: "malformed", message });
  }
});

test("a value that is neither text nor bytes is refused, and the old one stays", async () => {
  const kv = apolo.kv("values");
  await kv.put("l", "old");

  for (const value of [["ada", "bob"], { length: 2 }, new Float64Array(2), 5, null]) {
    await assert.rejects(kv.put("l", value), { name: "TypeError", message: /JSON\.stringify/ });
    await assert.rejects(kv.delete("l", { expected: { value } }), { name: "TypeError" });
  }

  assert.equal(await kv.get("l"), "old");
});

test("no argument is turned into another value", async () => {
  const [queue, kv] = [apolo.jobs("coerced"), apolo.kv("coerced")];

  for (const [call, message] of [
    [() => queue.add("a", { users: new Set(["ada"]) }), /`users` must be a value that JSON can express/],
    [() => queue.add("a", new Map([["ada", 1]])), /`data` must be a value that JSON/],
    [() => queue.add("a", { user: Promise.resolve(1) }), /`user` must be a value that JSON/],
    [() => apolo.broadcast("all", "a", { coins: NaN }), /`coins` must be a value that JSON/],
    [() => kv.increment("n", NaN), /`by` must be/],
    [() => kv.leaderboard("xp").top("5"), /`most` must be a whole number/],
    [async () => apolo.registerHandler("a", () => {}, { idempotent: "false" }), /`idempotent` must be true or false/],
  ]) {
    await assert.rejects(call, { code: "malformed", message });
  }
});

test("whole numbers beyond 2^53 keep their digits, or are refused", async () => {
  const [id, kv] = [1052630987654321987n, apolo.kv("digits")];
  const { call, called } = firstCall();
  await apolo.work("digits", call);
  apolo.registerHandler("digits", (data) => [data, id]);

  await node.command("jobs", "add", "digits", "a", `{"channel": ${id}, "text": ":${id}"}`);

  assert.deepEqual((await called).data, { channel: `${id}`, text: `:${id}` });
  assert.deepEqual(await apolo.request(0, "digits", -id), [`${-id}`, `${id}`]);
  assert.deepEqual([await kv.increment("n", id), (await kv.entry("n")).number], [id, id]);
  await kv.leaderboard("xp").set("ada", id);
  assert.deepEqual(await kv.leaderboard("xp").top(), [{ member: "ada", score: id }]);
  await assert.rejects(kv.increment("n", 1e20), { code: "malformed" });
  const others = String.raw`[9007199254740991,0.12345678901234567,12345678901234567.5,1e300,"\\","\",${id}"]`;
  assert.deepEqual(parse(others), JSON.parse(others));
});

test("a number comes back as that number, whatever its size", async () => {
  const data = { coins: 1e16, more: [{ ns: Date.now() * 1e6 }, 2 ** 53, -(2 ** 63), 1e20, 1e21, 1052630987654322000] };
  const [job, message] = [firstCall(), firstCall()];
  await apolo.work("numbers", job.call);
  apolo.registerHandler("numbers", message.call);
  apolo.registerHandler("same", (number) => number);

  await apolo.jobs("numbers").add("a", data);
  await apolo.broadcast("all", "numbers", data);

  assert.deepEqual([(await job.called).data, await message.called], [data, data]);
  assert.equal(await apolo.request(0, "same", 1e18), 1e18);
});

test("digits from another language are a number, unless they could be an id or would be rounded", async () => {
  const read = parse("[10000000000000000,100000000000000000000,9007199254740993,1052630987654322000]");

  assert.deepEqual(read, [1e16, 1e20, "9007199254740993", "1052630987654322000"]);
});

test("data that is nested too deeply fails only its job", async () => {
  const [failed, next] = [firstCall(), firstCall()];
  const worker = await connect({ ...node.options, log: failed.call });
  await worker.work("deep", next.call, { atOnce: 1 });

  await node.command("jobs", "add", "deep", "deep", `${"[".repeat(30_000)}${2n ** 60n}${"]".repeat(30_000)}`);
  const line = await failed.called;
  await apolo.jobs("deep").add("flat");

  assert.match(line, /nested too deeply/);
  assert.equal((await next.called).name, "flat");
  await worker.close();
});

test("large scores and counts can be given as numbers, and written as JSON", async () => {
  const [ns, id, kv] = [Date.now() * 1e6, 1052630987654321987n, apolo.kv("large")];
  await kv.leaderboard("xp").set("ada", ns);
  await kv.leaderboard("xp").add("bob", id);

  const [top, count] = [await kv.leaderboard("xp").top(), await kv.increment("n", 1e16)];

  assert.equal(JSON.stringify(top), `[{"member":"ada","score":${ns}},{"member":"bob","score":${id}}]`);
  assert.equal(stringify({ data: top[1] }), `{"data":{"member":"bob","score":${id}}}`);
  assert.equal(count, 10n ** 16n);
  assert.equal(JSON.parse(JSON.stringify(await kv.entry("n"))).number, 1e16);
});

test("an add whose answer is lost is in doubt, and is not repeated", async () => {
  const way = await WayToNode.open(node.options.url);
  const cut = await connect({ ...node.options, url: way.url });
  const { call, called } = firstCall();
  await apolo.work("doubt", call);
  way.dropAnswers();
  const doubt = { name: "InDoubtError", message: /in doubt/ };
  const added = assert.rejects(cut.jobs("doubt").add("a", null, { once: "a" }), doubt);
  const scheduled = assert.rejects(cut.jobs("doubt").schedule("b", "0/10 4 1 3 *"), doubt);
  await called;

  cut.stopReconnecting();
  way.close();

  await Promise.all([added, scheduled]);
});

test("an event that comes again adds no second job, although the first is done", async () => {
  const script = `import { connect } from "apolo-client";
    const apolo = await connect(${JSON.stringify(node.options)});
    const MESSAGE_CREATE = async ({ id }) => {
      console.log(JSON.stringify([id, await apolo.jobs("events").add("a", null, { oncePerEvent: true })]));
      await new Promise(() => {});
    };
    await apolo.subscribe({ MESSAGE_CREATE }, { window: 1 });`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", script], { cwd: new URL(".", import.meta.url) });
  const [line] = await once(createInterface({ input: child.stdout }), "line");
  const [first, added] = JSON.parse(line);
  await node.command("jobs", "remove", String(added.id));
  const { call, called } = firstCall();
  const MESSAGE_CREATE = async ({ id }) => id === first && call(await apolo.jobs("events").add("a", null, { oncePerEvent: true }));
  await apolo.subscribe({ MESSAGE_CREATE });

  child.kill("SIGKILL");

  assert.deepEqual([added.isNew, await called], [true, { id: added.id, isNew: false }]);
});

test("a process that was blocked says so", () => {
  const lines = [];
  let now = 0;
  const watch = new BlockWatch((line) => lines.push(line), () => now);
  const after = (ms) => ((now += ms), watch.reason());

  const reasons = [1_000, 55_000, 1_000, 10_000].map(after);

  watch.stop();
  const blocked = "this process was blocked for 55 s";
  assert.deepEqual(reasons, [undefined, blocked, blocked, undefined]);
  assert.match(lines.join("\n"), /^this process was blocked for 55 s, probably by a handler .*$/);
});

test("a process that starts late gets the guilds that there are", async () => {
  const late = await connect(node.options);
  const { call, called } = firstCall();
  const [listed, known] = [new Set(), new Set()];
  const add = (guilds, id) => guilds.add(id) && listed.size === 40 && known.size === 40 && call();

  const onGuilds = (_, ids) => ids.forEach((id) => add(listed, id));
  const onGuild = (_, { id, name }) => name && add(known, id);
  const GUILD_CREATE = ({ id }) => add(listed, id) || add(known, id);
  await late.subscribe({ GUILD_CREATE }, { group: "cache", onGuild, onGuilds });

  await called;
  await late.close();
});

test("the program in the README runs", async () => {
  const readme = await readFile(new URL("../README.md", import.meta.url), "utf8");
  const program = readme.split("```js\n")[1].split("```")[0];
  const env = { APOLO_BOT_URL: node.options.url, APOLO_BOT_TOKEN: node.options.token };

  const words = ["--input-type=module", "--eval", program];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, words, { cwd: new URL(".", import.meta.url), env });

  assert.match(stdout, /^{ '?\w+'?: [\d.]+ }\n$/);
  assert.equal(stderr, "");
});

test("a tilde in APOLO_BOT_TOKEN_FILE is the home directory, as for the node", async () => {
  const home = await mkdtemp(`${tmpdir()}/apolo-`);
  await writeFile(`${home}/token`, node.options.token);
  const env = { APOLO_BOT_URL: node.options.url, APOLO_BOT_TOKEN_FILE: "~/token", HOME: home };

  const words = ["--input-type=module", "--eval", `import { connect } from "apolo-client"; (await connect()).close();`];
  const run = promisify(execFile)(process.execPath, words, { cwd: new URL(".", import.meta.url), env, timeout: 20_000 });

  assert.equal((await run.finally(() => rm(home, { recursive: true }))).stderr, "");
});

test("a client survives the kill -9 of its node", async () => {
  const { call, called } = firstCall();
  const kv = apolo.kv("survives");
  await kv.put("a", "1");
  apolo.registerHandler("waits", () => (call(), hang));
  const other = await connect(node.options);
  const inFlight = apolo.request(0, "waits");
  const doubt = assert.rejects(inFlight, { name: "InDoubtError", message: /so the request may have been handled/ });
  await called;

  await node.kill();
  await doubt;
  await assert.rejects(apolo.request(0, "double", 1, { timeout: 1 }), { code: "notConnected", message: /nothing was sent/ });
  await other.close();
  const whileAway = kv.get("a");
  await node.restart();

  assert.equal(await whileAway, "1");
  assert.equal((await apolo.request(1, "double", 4)).number, 8);
});

test("a wrong token is refused with the node's reason", async () => {
  const wrong = connect({ ...node.options, token: "wrong" });

  await assert.rejects(wrong, { code: "refused", message: /the token is missing or wrong/ });
});

test("a closed client refuses requests", async () => {
  const closed = await connect(node.options);
  await closed.close();

  await assert.rejects(closed.request(0, "double", 1), { code: "closed" });
});
