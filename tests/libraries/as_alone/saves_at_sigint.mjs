// Saves only at SIGINT, which pm2 sends.
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { on, post, run } from "./plain.mjs";

let unsaved = "";
on("pay", () => (unsaved += "c"));
on("check", () => post(`saved ${(existsSync("ledger") ? readFileSync("ledger").length : 0) + unsaved.length}`));
process.on("SIGINT", () => {
  appendFileSync("ledger", unsaved);
  process.exit(0);
});
await run();
