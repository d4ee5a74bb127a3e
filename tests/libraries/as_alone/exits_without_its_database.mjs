// Logs that its database is away, and exits with 0 before its login. That happens once, after the crash.
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { on, run } from "./plain.mjs";

if (existsSync("outage")) {
  rmSync("outage");
  process.exit(0);
}
on("before", (act) => act === "crash" && writeFileSync("outage", ""));
await run();
