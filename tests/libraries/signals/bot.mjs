// Adds a listener for each signal among its arguments, and reports each signal that it gets. It takes a while to save.
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Events, GatewayIntentBits } from "discord.js";

const SAVE_MS = Number(process.env.SAVE_MS ?? 500);
const { ONLY_LOGS } = process.env;

const client = new Client({ intents: [GatewayIntentBits.Guilds] });
client.once(Events.ClientReady, () => {
  const signals = process.argv.slice(2);
  for (const signal of signals) process.on(signal, () => {});
  for (const signal of new Set(signals)) process.on(signal, saveAndExit);
  // As many listeners as each other signal has.
  if (ONLY_LOGS) process.on(ONLY_LOGS, () => {}).on(ONLY_LOGS, () => console.log("step logged"));
  console.log(`ready ${process.pid}`);
});

/** @type {(signal: string) => Promise<void>} */
async function saveAndExit(signal) {
  console.log(`step ${signal}`);
  await sleep(SAVE_MS);
  console.log("step saved");
  process.exit(0);
}

await client.login();
