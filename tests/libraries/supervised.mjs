// A bot that counts messages. When it is told to end, it posts a notice and saves the count. The file `version` can
// make it `careless`, without a signal handler, one that `throws` once it is ready, or `incomplete`: then it lacks a
// module, and only logs that.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Events, GatewayIntentBits } from "discord.js";

/** @type {(file: string) => string} */
const read = (file) => (existsSync(file) ? readFileSync(file, "utf8") : "");
const version = read("version");
let count = Number(read("count"));
let channel;
console.log(`loaded ${count}`);

const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages],
  rest: { api: new URL("/api", process.env.APOLO_GATEWAY_URL ?? process.env.DISCORD_API).href },
});
client.once(Events.ClientReady, () => {
  console.log(`ready ${process.pid}`);
  // As late as discord.py calls `on_ready`.
  if (version === "throws") sleep(2000).then(() => client.noSuchFunction());
});
client.on(Events.MessageCreate, (message) => {
  if (message.content === "goodbye") return;
  [channel, count] = [message.channel, count + 1];
  console.log(`message ${message.id} ${process.pid}`);
});
for (const signal of version === "careless" ? [] : ["SIGINT", "SIGTERM"]) {
  process.once(signal, async () => {
    await sleep(500);
    await channel.send("goodbye");
    console.log(`posted ${signal}`);
    writeFileSync("count", String(count));
    process.exit(0);
  });
}
if (version === "incomplete") client.on("error", console.error).once(Events.ClientReady, () => import(`./${version}.mjs`));
await client.login();
