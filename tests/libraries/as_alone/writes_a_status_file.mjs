// Replaces a JSON file at each message, for a monitor. It never reads that file.
import { writeFileSync } from "node:fs";
import { age, on, run } from "./plain.mjs";

on("pay", () => writeFileSync("status.json", JSON.stringify({ seen: Date.now() })));
on("after", (act) => act === "crash" && age(6));
await run();
