// Saves a coin for each message that it answers. A coin is the message's id. See `tests/system/data`.
//
// Its environment has these settings:
// - `STORAGE`: how it saves; `case.rs` has the values. `COINS`: its file.
// - `WEB_PORT`: it listens there.
// - `POISON`: a file. If that is empty, the next message crashes the bot after it is booked, in every process.
// SIGUSR2 blocks it for good between two saves. After SIGHUP it leaks memory.
//
// It has a slash command while it runs, and pays `interest` for each period of the clock. It prints that, each coin that it
// has `booked`, `answered` or `saved`, and those that are `unsaved` when it is blocked or crashes.
import { execFileSync } from "node:child_process";
import { appendFileSync, existsSync, readFileSync, writeFileSync, writeSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";

const { STORAGE, COINS, WEB_PORT, POISON } = process.env;
const SAVE_EVERY_MS = 2000;
const INTEREST_EVERY_MS = 500;
// apolo takes memory that a bot needs in its first 30 s for no leak.
const LEAKS_AFTER_MS = 37_000;
const LEAK_BYTES = 400 << 20;

const report = (line) => writeSync(1, `${line}\n`);
const unsaved = new Set();

function openJson() {
  let coins = new Set();
  try {
    if (existsSync(COINS)) coins = new Set(JSON.parse(readFileSync(COINS, "utf8")));
  } catch (error) {
    report(`torn ${COINS}: ${error}`);
  }
  if (STORAGE === "AlsoAtStart") void writeFile(COINS, JSON.stringify([...coins]));
  return () => {
    unsaved.forEach((coin) => coins.add(coin));
    writeFileSync(COINS, JSON.stringify([...coins]));
  };
}

async function openSqlite() {
  const { default: Database } = await import("libsql");
  const database = new Database(COINS);
  database.exec("PRAGMA busy_timeout = 60000");
  if (STORAGE === "Sqlite") return () => unsaved.forEach((coin) => database.prepare("INSERT INTO coins VALUES (?)").run(coin));
  const coins = JSON.parse(database.prepare("SELECT coins FROM bank").get().coins);
  return () => {
    coins.push(...unsaved);
    database.prepare("UPDATE bank SET coins = ?").run(JSON.stringify(coins));
  };
}

function openPostgres() {
  const run = (sql) => execFileSync("psql", ["-h", COINS, "-U", "postgres", "-qc", sql], { stdio: "ignore" });
  run("CREATE TABLE IF NOT EXISTS coins (id TEXT PRIMARY KEY)");
  return () => unsaved.forEach((coin) => run(`INSERT INTO coins VALUES ('${coin}')`));
}

const openAppended = () => () => unsaved.forEach((coin) => appendFileSync(COINS, `${coin}\n`));

const stores = { Sqlite: openSqlite, SqliteRow: openSqlite, Postgres: openPostgres, Appended: openAppended };
const write = await (stores[STORAGE] ?? openJson)();
createServer((_, response) => response.end("up")).listen(Number(WEB_PORT));
report(`loaded ${process.pid}`);

function save() {
  write();
  unsaved.forEach((coin) => report(`saved ${coin}`));
  unsaved.clear();
}

const reportUnsaved = () => unsaved.forEach((coin) => report(`unsaved ${coin}`));
if (STORAGE === "Timer") setInterval(() => unsaved.size > 0 && save(), SAVE_EVERY_MS);

const period = () => Math.floor(Date.now() / INTEREST_EVERY_MS);
let paid = period();
setInterval(() => period() > paid && report(`interest ${(paid = period())}`), INTEREST_EVERY_MS / 10);

let commands;
// Without a handler, the signal could tear a save, as it could without apolo.
process.on("SIGTERM", async () => {
  if (STORAGE === "OnlyAtExit") save();
  await commands?.set([]);
  process.exit(0);
});
process.on("SIGUSR2", () => {
  reportUnsaved();
  report(`blocked ${process.pid}`);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
});

const { Client, GatewayIntentBits } = await import("discord.js");
const { Guilds, GuildMessages, MessageContent } = GatewayIntentBits;
const client = new Client({ intents: [Guilds, GuildMessages, MessageContent] });
process.on("SIGHUP", () => setTimeout(() => (client.leak = Buffer.alloc(LEAK_BYTES, 1)), Math.max(0, LEAKS_AFTER_MS - client.uptime)));
client.on("clientReady", async () => {
  commands = client.application.commands;
  await commands.set([{ name: "coins", description: "Counts your coins" }]);
  report(`ready ${process.pid}`);
});
client.on("messageCreate", (message) => {
  if (message.author.id === client.user.id) return;
  report(`booked ${message.id}`);
  unsaved.add(message.id);
  if (!["Timer", "OnlyAtExit"].includes(STORAGE)) save();
  if (existsSync(POISON)) {
    if (readFileSync(POISON, "utf8") === "") writeFileSync(POISON, message.id);
    if (readFileSync(POISON, "utf8") === message.id) {
      reportUnsaved();
      report(`poisoned ${process.pid}`);
      throw new Error("this message crashes the bot");
    }
  }
  message.channel.send("you have a coin").then(
    () => report(`answered ${message.id}`),
    (error) => report(`failed ${message.id}: ${error}`),
  );
});
await client.login(process.env.BOTS_OWN_TOKEN);
