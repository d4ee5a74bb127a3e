// Messages between bot shards, and queries about guilds. The tests share three nodes, and run in this order.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Client, PermissionFlagsBits as Flags, PermissionsBitField } from "discord.js";
import { HandlerError, InDoubtError, connectCluster } from "../../clients/node/lib/index.js";
import { APOLO } from "../../clients/node/test/node.js";
import { Stage, TOKEN, identify, until } from "../../clients/node/test/stage.js";

const GUILDS = 18;
const path = (file) => fileURLToPath(new URL(`../../${file}`, import.meta.url));

// With this profile, a busy machine does not make a node look lost.
const stage = await Stage.start([`--guilds=${GUILDS}`], ["--profile=wan", "--repeats=on"]);
const { nodes } = stage;
const ids = (await stage.simulator("guilds")).sort((one, other) => (BigInt(one) < BigInt(other) ? -1 : 1));
const cleanups = [];
afterEach(async () => {
  // The oldest process first, because it would take its bot shard back.
  for (const cleanup of cleanups.splice(0)) await cleanup();
});
after(() => stage.end());

/** @param {string} url @param {object} [options] */
async function connect(url, options) {
  const cluster = await connectCluster({ url, token: TOKEN, log: () => {}, ...options });
  cleanups.push(() => cluster.close());
  return cluster;
}

/** A process of two that notes what it is asked. Its entry node is the first, and its package connects to `url`.
 *  @param {string} name @param {number} shard @param {string} url */
async function bot(name, shard, url) {
  const { socket, sessions } = await identify(nodes[0].url, [shard, 2]);
  cleanups.push(() => socket.readyState === socket.OPEN && (socket.close(1000), once(socket, "close")));
  const cluster = Object.assign(await connect(url, { sessions }), { got: [] });
  cluster.registerHandler("note", (data) => (cluster.got.push(data), sleep(10, name)));
  return cluster;
}

/** Asks again and again until `stop()`, which returns all answers and errors. @param {(nth: number) => Promise<unknown>} ask */
function keepAsking(ask) {
  const answers = [];
  let [nth, isOver] = [0, false];
  const loop = async () => {
    while (!isOver) answers.push(await ask(nth++).catch((error) => error));
  };
  const loops = Promise.all([loop(), loop()]);
  const stop = () => ((isOver = true), loops.then(() => answers));
  cleanups.unshift(stop);
  return { answers, stop };
}

/** @param {number} nth @param {string} rest */
async function get(nth, rest, token = TOKEN) {
  const answer = await fetch(`${nodes[nth].url}/apolo/v1/guilds${rest}`, { headers: { authorization: `Bot ${token}` } });
  return [answer.status, await answer.json()];
}

test("every node has every guild, although the bot has never run", async () => {
  for (const id of ids) {
    const real = await stage.simulator(`guilds/${id}`);
    for (const [nth, { http }] of nodes.entries()) {
      const [status, { name, channels, roles }] = await get(nth, `/${id}`);
      const ofOperator = await fetch(`${http}/api/v1/guilds/${id}`, { headers: { authorization: "Bearer test" } });

      assert.deepEqual([status, name, channels, roles], [200, real.name, real.channels, real.roles]);
      assert.equal((await ofOperator.json()).name, name);
    }
  }
});

test("each refusal has its status and Discord's code", async () => {
  const { owner_id: owner } = await stage.simulator(`guilds/${ids[0]}`);
  const refusal = async (...asked) => get(0, ...asked).then(([status, { code }]) => [status, code]);

  assert.deepEqual(await refusal(`/${ids[0]}`, "wrong"), [401, 0]);
  assert.deepEqual(await refusal("/undefined"), [400, 0]);
  assert.deepEqual(await refusal("/7"), [404, 10_004]);
  assert.deepEqual(await refusal(`/${ids[0]}/members/7`), [404, 10_007]);
  assert.deepEqual(await refusal(`/${ids[0]}/members/${owner}/permissions?channel=7`), [404, 10_003]);
  await assert.rejects(connect(nodes[0].url, { token: "wrong" }), { code: "refused", message: /bot's token/ });
});

test("a website lists the bot's guilds", async () => {
  const website = await connect(nodes[1].url);

  const first = await website.guilds({ limit: GUILDS / 2 });
  const second = await website.guilds({ limit: GUILDS / 2, after: first.next });

  assert.deepEqual([...first.guilds, ...second.guilds].map((it) => it.id), ids);
  assert.deepEqual([second.next, second.totalGuilds], [null, GUILDS]);
  assert.deepEqual((await website.guildsAmong([ids[3], "7", ids[1]])).map((it) => it.id), [ids[3], ids[1]]);
  assert.deepEqual([await website.guildsAmong([]), await website.guild("7")], [[], null]);
  await assert.rejects(website.guild(Number(ids[0])), { code: "malformed" });
});

test("permissions are those of discord.js, with Discord's implicit rules", async () => {
  const client = new Client({ intents: 1, rest: { api: `${stage.discord}/api` } });
  client.rest.setToken(TOKEN);
  cleanups.push(() => client.destroy());
  const [website, seen] = [await connect(nodes[2].url), new Set()];
  const effective = (bits, channel) => {
    if (!bits.has(Flags.ViewChannel)) return 0n;
    if (channel.isVoiceBased() && !bits.has(Flags.Connect)) {
      bits = bits.remove(["ManageChannels", "ManageRoles", "Speak", "Stream", "UseVAD", "PrioritySpeaker", "RequestToSpeak"]);
      bits = bits.remove(["MuteMembers", "DeafenMembers", "MoveMembers", "UseSoundboard", "UseExternalSounds", 1n << 48n]);
    }
    if (bits.has(channel.isThread() ? Flags.SendMessagesInThreads : Flags.SendMessages)) return bits.bitfield | Flags.SendMessages;
    return bits.remove(["SendMessages", "AttachFiles", "EmbedLinks", "MentionEveryone", "SendTTSMessages"]).bitfield;
  };
  // The libraries know different numbers of bits, so only the common ones are compared.
  const known = PermissionsBitField.All & (await website.permissions(ids[0], (await website.guild(ids[0])).owner_id));
  assert.ok(known >= Flags.SendPolls);

  for (const id of ids) {
    const real = await stage.simulator(`guilds/${id}`);
    // The simulator's overwrites have random bits, also those that only a role can give.
    const ofRoles = Flags.KickMembers | Flags.BanMembers | Flags.Administrator | Flags.ManageGuild | Flags.ViewAuditLog;
    for (const it of real.channels.flatMap((channel) => channel.permission_overwrites)) it.allow = BigInt(it.allow) & ~ofRoles;
    const guild = client.guilds._add(real);
    await guild.members.list({ limit: 30 });
    // Half of the simulator's roles make an administrator.
    const plain = guild.members.cache.filter((it) => !it.permissions.has(Flags.Administrator));
    plain.sort((one, other) => other.roles.cache.size - one.roles.cache.size);
    for (const member of id === ids[0] ? guild.members.cache.first(2) : plain.first(2)) {
      const inGuild = member.permissions.has(Flags.Administrator) ? known : member.permissions.bitfield & known;
      assert.equal((await website.permissions(id, member.id)) & known, inGuild);
      for (const channel of guild.channels.cache.last(10)) {
        const found = (await website.permissions(id, member.id, channel.id)) & known;
        assert.equal(found, effective(channel.permissionsFor(member), channel) & known, `${id} ${member.id} ${channel.id}`);
        seen.add(found);
      }
    }
  }
  assert.ok(seen.size > 20 && seen.has(0n), `only ${seen.size} cases`);
});

test("a missing bot shard is named, and gets a broadcast when it comes", async () => {
  const [first, website] = [await bot("first", 0, nodes[1].url), await connect(nodes[2].url)];
  await until("the claim is known", () => website.request(0, "note").catch(() => {}));

  const { answers, failed } = await website.requestAll("note", 1, { timeout: 3_000 });
  const { missing } = await website.broadcast("note", 2);
  const second = await bot("second", 1, nodes[0].url);

  assert.deepEqual([answers, Object.keys(failed), missing], [{ 0: "first" }, ["1"], [1]]);
  assert.deepEqual([failed[1].code, failed[1].message], ["missing", "bot shard 1 of 2: it has no process"]);
  await until("the broadcast", () => first.got.includes(2) && second.got.includes(2));
  assert.deepEqual(second.got, [2]);
});

test("data arrives unchanged, and each failure has its error", async () => {
  const [first, website] = [await bot("first", 0, nodes[1].url), await connect(nodes[2].url)];
  first.registerHandler("echo", (data) => data);
  first.registerHandler("throw", () => assert.fail("on purpose"));
  first.registerHandler("huge", () => "x".repeat(600_000));

  for (const data of [null, { "a\nb": [1e21, "\u2028\ud83d"] }, "é".repeat(250_000)]) {
    assert.deepEqual(await website.request(0, "echo", data), data);
  }
  await assert.rejects(website.request(0, "throw"), { name: "HandlerError", message: /on purpose/ });
  await assert.rejects(website.request(0, "huge"), HandlerError);
  await assert.rejects(website.request(0, "other"), { code: "noHandler", message: /"other"/ });
  await assert.rejects(website.request(2, "echo"), { code: "unknownShard" });
  await assert.rejects(website.request(0, "echo", "x".repeat(530_000)), { code: "tooLarge" });
  await assert.rejects(website.request(0, "echo", 1, { timeout: 1e6 }), { code: "malformed" });
  await assert.rejects(website.requestAll(() => 1), { code: "malformed" });
  assert.throws(() => website.registerHandler("echo", () => {}), /client/);
});

test("the examples of discord.js and discord.py answer each other under apolo exec", async () => {
  const python = path("examples/python/.venv/bin/python");
  const exec = (nth, words) => {
    const env = { APOLO_BOT_SHARD: `${nth}/2`, PYTHONPATH: path("clients/python") };
    const child = stage.run(APOLO, ["exec", "--gateway", nodes[nth].url, "--", ...words], env);
    cleanups.push(() => child.kill() && once(child, "close"));
    return child;
  };
  const bots = [exec(0, ["node", path("examples/node/bot_shards.mjs")]), exec(1, [python, path("examples/python/bot_shards.py")])];
  const say = (line) => until(line, () => bots.every((it) => line.test(it.output) || assert.equal(it.exitCode, null, it.output)));
  await say(/guilds on/);
  for (const { output } of bots) assert.ok(output.includes(`${GUILDS} guilds on 2 bot shards`), output);

  const [website, inPython] = [await connect(nodes[2].url), exec(2, [python, path("tests/libraries/website.py")])];
  assert.equal((await once(inPython, "close"))[0], 0, inPython.output);
  for (const guild of ids) {
    assert.equal((await website.request({ guild }, "refresh-cache", { guild })).name, (await website.guild(guild)).name);
  }
  await stage.simulator("guilds", { join: 1 });
  await say(/shard [01] has joined/);
});

test("each request runs once through a deploy, and through the stop of a node", async () => {
  let node = 2;
  const url = await stage.balancer(() => node);
  const [old, website] = [await bot("old", 0, nodes[1].url), await connect(url)];
  const asking = keepAsking((nth) => website.request(0, "note", nth));
  await until("the old process answers", () => asking.answers.includes("old"));

  const next = await bot("new", 0, url);
  await until("the new process answers", () => next.got.length > 10);
  const oldGot = old.got.length;
  node = 1;
  nodes[2].process.kill();
  await once(nodes[2].process, "exit");
  nodes[2].start();
  const before = next.got.length;
  await until("it answers at another node", () => next.got.length > before + 10);

  const answers = await asking.stop();
  assert.deepEqual([new Set(answers), old.got.length], [new Set(["old", "new"]), oldGot]);
  assert.deepEqual([...old.got, ...next.got].sort((one, other) => one - other), [...answers.keys()]);
});

test("a request waits for a process that returns only after its node has stopped", async () => {
  await stage.isWhole();
  const [first, website] = [await bot("first", 0, nodes[2].url), await connect(nodes[1].url)];
  await until("it answers", () => website.request(0, "note", -1).catch(() => {}));
  const asking = keepAsking((nth) => website.request(0, "note", nth, { timeout: 90_000 }));

  nodes[2].process.kill();
  await once(nodes[2].process, "exit");
  nodes[2].start();
  const before = first.got.length;
  await until("it answers again", () => first.got.length > before + 10);

  assert.deepEqual(new Set(await asking.stop()), new Set(["first"]));
});

test("after a node's crash, guilds are found, and only an idempotent request is repeated", async () => {
  await stage.isWhole();
  let [node, finish] = [1];
  const [first, website] = [await bot("first", 1, await stage.balancer(() => node)), await connect(nodes[0].url)];
  const finished = new Promise((resolve) => (finish = resolve));
  first.registerHandler("wait", (data) => (first.got.push(data), finished));
  const ask = (idempotent) => website.request(1, "wait", idempotent, { idempotent, timeout: 90_000 }).catch((error) => error);
  const [plain, idempotent] = [ask(false), ask(true)];
  await until("both have arrived", () => first.got.length === 2);

  node = 2;
  nodes[1].process.kill("SIGKILL");
  await once(nodes[1].process, "exit");
  finish("done");

  // The lease of this profile can outlast a query.
  const found = (id) => until("the guild", async () => (await get(0, `/${id}`)).slice(0, 1).find((status) => status !== 503));
  assert.deepEqual(new Set(await Promise.all(ids.map(found))), new Set([200]));
  assert.ok((await plain) instanceof InDoubtError, String(await plain));
  assert.deepEqual([await idempotent, first.got.sort()], ["done", [false, true, true]]);
});
