// A plain bot that answers every message. It hangs after SIGUSR2. Files in its folder give it habits:
// - `broken`: it fails to start, after so many seconds.
// - `busy`: SIGUSR2 blocks it for only so many seconds.
// - `stuck`: it hangs once before it logs in.
// - `slow`: its start takes so many more seconds.
// - `fragile`: it crashes so many seconds after it is ready.
// - `blocks`: it hangs so many seconds after it is ready.
// - `chokes`: the message that comes first after this file blocks its handler, in every process.
// - `trips`: that message crashes each process instead.
// - `tidy`: it cleans up for so many seconds after SIGTERM.
// - `thinks`: it needs so many seconds for each answer.
// - `pays`: it takes each message for a `!pay`, and pays before it answers.
// - `prepares`: its ready listener needs so many seconds, and it ignores messages until then.
// - `library`: it uses `eris` or `oceanic.js`.
// Only with discord.js:
// - `awaits`: its ready listener then waits `forever`, for a `voice` server, or for all `members`.
// - `threads`: it uses `WorkerShardingStrategy`.
// - `counts`: before each answer, it counts the guilds of all shards of `manager.mjs`.
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

/** @type {(habit: string) => Promise<void>} */
const takeTime = (habit) => sleep(1000 * Number(readFileSync(habit, "utf8")));
const read = (habit) => (existsSync(habit) ? readFileSync(habit, "utf8") : undefined);

if (existsSync("broken")) {
  await takeTime("broken");
  throw new Error("this version is broken");
}
const hang = (ms = Infinity) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
process.on("SIGUSR2", () => console.log(`blocked ${process.pid}`));
process.on("SIGUSR2", () => hang(existsSync("busy") ? 1000 * Number(readFileSync("busy", "utf8")) : Infinity));
if (existsSync("stuck")) {
  rmSync("stuck");
  console.log(`stuck ${process.pid}`);
  hang();
}
if (existsSync("slow")) await takeTime("slow");
if (existsSync("tidy")) {
  process.once("SIGTERM", async () => {
    console.log(`cleaning ${process.pid}`);
    await takeTime("tidy");
    process.exit(0);
  });
}

const [library, awaits, token] = [read("library") ?? "discord.js", read("awaits"), process.env.BOTS_OWN_TOKEN];
const { Client } = await import(library);
const [GUILDS, MEMBERS, VOICE_STATES, MESSAGES, CONTENT] = [0, 1, 7, 9, 15].map((bit) => 1 << bit);
const intents = GUILDS | MESSAGES | CONTENT | { voice: VOICE_STATES, members: MEMBERS }[awaits];
const threads = existsSync("threads") && (await import("@discordjs/ws"));
const ws = threads ? { buildStrategy: (it) => new threads.WorkerShardingStrategy(it, { shardsPerWorker: 1 }) } : {};
const { settings, ready, raw, start, send } = {
  "discord.js": { settings: [{ intents, ws }], ready: "clientReady", raw: "raw", start: "login", send: "send" },
  eris: { settings: [`Bot ${token}`, { intents }], ready: "ready", raw: "rawWS", start: "connect", send: "createMessage" },
  "oceanic.js": {
    settings: [{ auth: `Bot ${token}`, gateway: { intents, maxShards: 1 } }],
    ready: "ready",
    raw: "packet",
    start: "connect",
    send: "createMessage",
  },
}[library];
const client = new Client(...settings);
// These libraries report each broken connection as an error.
if (library !== "discord.js") client.on("error", console.error);

const WAITS = {
  forever: () => new Promise(() => {}),
  members: () => Promise.all(client.guilds.cache.map((guild) => guild.members.fetch())),
  voice: () =>
    new Promise((onVoiceServerUpdate) => {
      const { guild, id } = client.channels.cache.find((it) => it.isVoiceBased());
      const adapter = guild.voiceAdapterCreator({ onVoiceServerUpdate, onVoiceStateUpdate() {}, destroy() {} });
      adapter.sendPayload({ op: 4, d: { guild_id: guild.id, channel_id: id, self_mute: false, self_deaf: true } });
    }),
};
let isPrepared = !existsSync("prepares");
client.on(ready, () => console.log(`ready ${process.pid}`));
client.once(ready, async () => {
  if (!isPrepared) await takeTime("prepares");
  isPrepared = true;
  await WAITS[awaits]?.().then(() => console.log(`awaited ${process.pid}`), console.error);
});
// The listener returns at once, so the crash comes after the process has reported ready.
if (existsSync("fragile")) client.on(ready, () => void takeTime("fragile").then(() => client.noSuchFunction()));
if (existsSync("blocks")) client.on(ready, () => void takeTime("blocks").then(() => hang()));
// discord.js begins a new session, as after an op 9.
process.on("SIGHUP", () => client.ws._ws.strategy.shards.get(0).destroy({ recover: 0 }));
// apolo counts an event as handled a second after it was read, even if it waits in the library or in its handler.
const open = new Set();
// The next process does not get these again.
process.prependListener("SIGUSR2", () => open.forEach((id) => console.log(`waiting ${id}\ninterrupted ${id}`)));
client.on(raw, ({ t: type, d: message }) => {
  if (type !== "MESSAGE_CREATE" || message.author.id === client.user?.id) return;
  open.add(message.id);
  setTimeout(() => open.delete(message.id) && console.log(`waiting ${message.id}`), 800);
});
client.on("messageCreate", async (message) => {
  if (message.author.id === client.user.id) return;
  if (!isPrepared) {
    open.delete(message.id);
    return console.log(`ignored ${message.id}`);
  }
  if (read("chokes") === "") writeFileSync("chokes", message.id);
  if (read("chokes") === message.id) {
    console.log(`choked ${message.id}`);
    process.emit("SIGUSR2");
  }
  if (existsSync("pays")) console.log(`paid ${message.id}`);
  if (read("trips") === "") writeFileSync("trips", message.id);
  if (read("trips") === message.id) throw new TypeError("this message is fatal");
  if (existsSync("thinks")) await takeTime("thinks");
  if (existsSync("counts")) console.log(`counted ${await client.shard.fetchClientValues("guilds.cache.size").catch(String)}`);
  message.channel[send]({ content: "pong" })
    .then(
      () => console.log(`answered ${message.id}`),
      (error) => console.log(`failed ${message.id}: ${error}`),
    )
    .finally(() => open.delete(message.id));
});
await client[start](token);
