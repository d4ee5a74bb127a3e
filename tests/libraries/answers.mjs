// A plain bot that answers every message. It hangs after SIGUSR2. Files in its folder give it habits:
// - `broken`: it fails to start, after so many seconds.
// - `busy`: SIGUSR2 blocks it for only so many seconds.
// - `stuck`: it hangs once before it logs in.
// - `slow`: its start takes so many more seconds.
// - `fragile`: it crashes so many seconds after it is ready.
// - `tidy`: it cleans up for so many seconds after SIGTERM.
// - `thinks`: it needs so many seconds for each answer.
// - `pays`: it takes each message for a `!pay`, and pays before it answers.
import { existsSync, readFileSync, rmSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

/** @type {(habit: string) => Promise<void>} */
const takeTime = (habit) => sleep(1000 * Number(readFileSync(habit, "utf8")));

if (existsSync("broken")) {
  await takeTime("broken");
  throw new Error("this version is broken");
}
const hang = (ms = Infinity) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
process.on("SIGUSR2", () => hang(existsSync("busy") ? 1000 * Number(readFileSync("busy", "utf8")) : Infinity));
if (existsSync("stuck")) {
  rmSync("stuck");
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

const { Client, Events, GatewayIntentBits } = await import("discord.js");
const { Guilds, GuildMessages, MessageContent } = GatewayIntentBits;
const client = new Client({ intents: [Guilds, GuildMessages, MessageContent] });
client.on(Events.ClientReady, () => console.log(`ready ${process.pid}`));
if (existsSync("fragile")) client.on(Events.ClientReady, () => takeTime("fragile").then(() => client.noSuchFunction()));
// apolo counts an event as handled a second after it was read, even if it waits in the library or in its handler.
const open = new Set();
client.on(Events.Raw, ({ t: type, d: message }) => {
  if (type !== "MESSAGE_CREATE" || message.author.id === client.user?.id) return;
  open.add(message.id);
  setTimeout(() => open.delete(message.id) && console.log(`waiting ${message.id}`), 800);
});
client.on(Events.MessageCreate, async (message) => {
  if (message.author.id === client.user.id) return;
  if (existsSync("pays")) console.log(`paid ${message.id}`);
  if (existsSync("thinks")) await takeTime("thinks");
  message.channel
    .send("pong")
    .then(
      () => console.log(`answered ${message.id}`),
      (error) => console.log(`failed ${message.id}: ${error}`),
    )
    .finally(() => open.delete(message.id));
});
await client.login(process.env.BOTS_OWN_TOKEN);
