// Loads its commands in its ready listener, and ignores all events until then.
import { setTimeout as sleep } from "node:timers/promises";
import { habit, on, run } from "./plain.mjs";

const { ignores } = habit;
habit.ignores = () => true;
on("ready", () => sleep(1500).then(() => (habit.ignores = ignores)));
await run();
