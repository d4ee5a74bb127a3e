// Asks a slow database before it answers a command, and crashes if Discord says that the answer is too late.
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Events, RESTJSONErrorCodes } from "discord.js";
import { on, post, run } from "./plain.mjs";

on("client", (client) =>
  client.prependListener(Events.InteractionCreate, (command) => {
    const reply = command.reply.bind(command);
    // The plain bot would catch the error.
    command.reply = async (text) => void sleep(1200).then(() => reply(text));
  }),
);
process.on("uncaughtExceptionMonitor", ({ code }) => code === RESTJSONErrorCodes.UnknownInteraction && appendFileSync("crashes.log", "x"));
// So a process that crashes on waiting commands never reports that it is ready.
on("ready", () => sleep(2500));
on("check", () => existsSync("crashes.log") && readFileSync("crashes.log").length > 1 && post("aside it crashes again"));
await run();
