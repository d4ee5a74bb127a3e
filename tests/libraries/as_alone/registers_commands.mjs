// Registers its slash commands at each start. Each version has its own.
import { client, on, post, run, version } from "./plain.mjs";

on("ready", () => client.application.commands.set([{ name: `version-${version}`, description: "Says hello" }]));
on("check", async () => post(`due command ${(await client.application.commands.fetch()).first().name}`));
await run();
