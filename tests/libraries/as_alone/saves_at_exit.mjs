// Reads a JSON file at its start, and writes it only when it is told to end.
import { writeFileSync } from "node:fs";
import { on, post, readJson, run } from "./plain.mjs";

const bank = readJson("bank.json", { coins: 0 });
on("pay", () => (bank.coins += 1));
on("check", () => post(`saved ${bank.coins}`));
process.on("SIGTERM", () => {
  writeFileSync("bank.json", JSON.stringify(bank));
  process.exit(0);
});
await run();
