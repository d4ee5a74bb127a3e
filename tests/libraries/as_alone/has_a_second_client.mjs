// Has a module that logs in with a client of its own, and reports new guilds.
import { once } from "node:events";
import { Client, Events, GatewayIntentBits } from "discord.js";
import { api, HOME, on, post, run } from "./plain.mjs";

const second = new Client({ intents: [GatewayIntentBits.Guilds], rest: { api } });
second.on(Events.GuildCreate, (guild) => guild.id !== HOME && post(`due report of ${guild.id}`));
on("ready", () => Promise.all([once(second, Events.ClientReady), second.login()]));
await run();
