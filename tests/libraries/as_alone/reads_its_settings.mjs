// Writes default settings at its very first start, and reads them for each message.
import { existsSync, writeFileSync } from "node:fs";
import { on, readJson, run } from "./plain.mjs";

if (!existsSync("settings.json")) writeFileSync("settings.json", '{"prefix":"!"}');
on("pay", () => readJson("settings.json"));
await run();
