// Has a console, as bots on a hosting panel do. It ends when its input does.
import { createInterface } from "node:readline";
import { on, post, run, until } from "./plain.mjs";

const typed = new Set();
const input = createInterface({ input: process.stdin });
input.on("line", (line) => post(`due typed ${line}`).then(() => typed.add(line)));
input.on("close", () => process.exit(0));
on("check", (act) => until(() => typed.has(act)));
await run();
