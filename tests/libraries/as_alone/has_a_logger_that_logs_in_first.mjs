// Has a logger with fewer intents, which is ready three seconds before the bot logs in.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Events, GatewayIntentBits } from "discord.js";
import { api, on, run } from "./plain.mjs";

const logger = new Client({ intents: [GatewayIntentBits.Guilds], rest: { api } });
on("login", async () => {
  await Promise.all([once(logger, Events.ClientReady), logger.login()]);
  await sleep(3000);
});
await run();
