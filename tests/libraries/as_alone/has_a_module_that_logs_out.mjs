// Has a module with the bot's intents. It logs in just before the bot, and logs out a second after the bot is ready.
import { once } from "node:events";
import { Client, Events } from "discord.js";
import { on, options, run } from "./plain.mjs";

const module = new Client(options);
on("login", () => Promise.all([once(module, Events.ClientReady), module.login()]));
on("ready", () => void setTimeout(() => module.destroy(), 1000));
await run();
