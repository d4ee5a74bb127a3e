// Reads a JSON file at its start, and writes it at each change.
import { writeFileSync } from "node:fs";
import { on, post, readJson, run } from "./plain.mjs";

const bank = readJson("bank.json", { coins: 0 });
on("pay", () => {
  bank.coins += 1;
  writeFileSync("bank.json", JSON.stringify(bank));
});
on("check", () => post(`saved ${bank.coins}`));
await run();
