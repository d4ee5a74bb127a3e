// Replaces a JSON file at each message, for a monitor. It never reads that file.
import { writeFileSync } from "node:fs";
import { on, run } from "./plain.mjs";

on("pay", () => writeFileSync("status.json", JSON.stringify({ seen: Date.now() })));
await run();
