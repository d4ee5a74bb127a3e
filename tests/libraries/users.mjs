// A plain discord.js bot that answers each command, for the benchmark `users`. It hangs after SIGUSR2.
// Its ready listener needs 2 s, and until then it ignores events.
// Its arguments are a file in which it notes each handler's run, and without apolo the API's address.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Events, GatewayIntentBits } from "discord.js";

const [, , notes, api] = process.argv;
const note = (kind, id) => appendFileSync(notes, `${kind} ${id} ${Date.now()} ${process.pid} ${process.env.POD_NAME ?? "alone"}\n`);
process.on("SIGUSR2", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));

const { Guilds, GuildMessages, GuildVoiceStates, MessageContent } = GatewayIntentBits;
const client = new Client({
  intents: [Guilds, GuildMessages, GuildVoiceStates, MessageContent],
  rest: api ? { api: api.replace(/\/v10$/, "") } : {},
  shards: "auto",
});
let isSetUp = false;
client.once(Events.ClientReady, async () => {
  await sleep(2000);
  isSetUp = true;
});
client.on(Events.MessageCreate, (message) => isSetUp && note("message", message.id));
client.on(Events.InteractionCreate, (interaction) => {
  if (!isSetUp) return;
  note("command", interaction.id);
  interaction.reply("pong").catch((error) => console.log(`failed: ${error}`));
});
await client.login(process.env.DISCORD_TOKEN);
