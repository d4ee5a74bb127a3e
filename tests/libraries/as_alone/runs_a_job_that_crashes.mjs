// Runs a job with one more intent, which crashes a second after it is ready.
import { fork } from "node:child_process";
import { once } from "node:events";
import { Client, Events, GatewayIntentBits } from "discord.js";
import { on, options, run } from "./plain.mjs";

if (process.send) {
  const job = new Client({ ...options, intents: [...options.intents, GatewayIntentBits.GuildMessageReactions] });
  job.once(Events.ClientReady, () => setTimeout(() => process.kill(process.pid, "SIGKILL"), 1000));
  await job.login();
} else {
  on("after", () => once(fork(process.argv[1]), "exit"));
  await run();
}
