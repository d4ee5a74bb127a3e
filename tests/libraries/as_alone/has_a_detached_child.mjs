// Has a detached child that saves at SIGTERM. The first version is too busy to end by itself.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { on, post, run, version } from "./plain.mjs";

const code = `process.on("SIGTERM", () => process.exit(fs.writeFileSync("saved-${process.pid}", "")));
  setInterval(() => {}, 1000);
  console.log("runs");`;
await once(spawn(process.execPath, ["-e", code], { detached: true }).stdout, "data");
if (version === "1") process.on("SIGTERM", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));
on("before", () => writeFileSync("parent", String(process.pid)));
on("check", (act) => act === "deploy" && existsSync(`saved-${readFileSync("parent")}`) && post("due child has saved"));
await run();
