// Loads its reminders when it is ready, and sets a timer for each. A new reminder gets a timer at once.
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { on, onClock, post, run } from "./plain.mjs";

const schedule = (due) => onClock((time) => time === due && post(`due reminder for ${due}`));
const add = (due) => {
  appendFileSync("reminders.txt", `${due}\n`);
  schedule(due);
};

on("ready", () => existsSync("reminders.txt") && readFileSync("reminders.txt", "utf8").split("\n").forEach(schedule));
on("before", (act) => add(`${act} after`));
await run();
