// Ends the process that its pid file names, and takes its place.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { run } from "./plain.mjs";

const old = existsSync("bot.pid") && readFileSync("bot.pid", "utf8");
try {
  if (old && readFileSync(`/proc/${old}/cmdline`, "utf8").includes("kills_its_predecessor")) process.kill(Number(old));
} catch {
  // It has ended already.
}
writeFileSync("bot.pid", String(process.pid));
await run();
