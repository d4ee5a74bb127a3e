// Reads its JSON file before each change.
import { renameSync, writeFileSync } from "node:fs";
import { on, post, readJson, run } from "./plain.mjs";

const coins = () => readJson("bank.json", 0);
on("pay", () => {
  writeFileSync(`${process.pid}.tmp`, JSON.stringify(coins() + 1));
  renameSync(`${process.pid}.tmp`, "bank.json");
});
on("check", () => post(`saved ${coins()}`));
await run();
