// Calls its loader in a ready listener without `await`, and logs unhandled rejections. The broken version lacks a module.
import { on, run, version } from "./plain.mjs";

async function loadCommands() {
  await import(version === "broken" ? "not-installed" : "node:os");
}

process.on("unhandledRejection", console.error).on("uncaughtException", console.error);
on("ready", () => void loadCommands());
await run();
