// Saves by renaming its JSON file to a backup and writing it anew, also once at its start.
import { existsSync, renameSync, writeFileSync } from "node:fs";
import { on, post, readJson, run } from "./plain.mjs";

const bank = readJson("bank.json", { coins: 0 });

function save() {
  if (existsSync("bank.json")) renameSync("bank.json", "bank.json.bak");
  writeFileSync("bank.json", JSON.stringify(bank));
}

save();
on("pay", () => {
  bank.coins += 1;
  save();
});
on("check", () => post(`saved ${bank.coins}`));
// Even alone, a signal could otherwise end it in the middle of a save.
process.on("SIGTERM", () => process.exit(0));
await run();
