// Changes to its data folder, loads a JSON file there with `require`, and writes it through a stream.
import { createWriteStream, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { rename } from "node:fs/promises";
import { createRequire } from "node:module";
import { finished } from "node:stream/promises";
import { on, post, run } from "./plain.mjs";

mkdirSync("data", { recursive: true });
process.chdir("data");
if (!existsSync("bank.json")) writeFileSync("bank.json", '{"coins":0}');
const bank = createRequire(import.meta.url)("./data/bank.json");
let saving;

async function save() {
  await finished(createWriteStream(`${process.pid}.new`).end(JSON.stringify(bank)));
  await rename(`${process.pid}.new`, "bank.json");
}

on("pay", () => {
  bank.coins += 1;
  return (saving = Promise.resolve(saving).then(save));
});
on("check", () => post(`saved ${bank.coins}`));
await run();
