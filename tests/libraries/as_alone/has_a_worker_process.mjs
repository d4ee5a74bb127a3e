// Starts a child that polls a feed and posts the news. Nothing in the bot ends that child.
import { fork } from "node:child_process";
import { once } from "node:events";
import { onClock, post, settle } from "./stage.mjs";

if (process.send) {
  // `has_a_cron_job` covers the time in which two processes run.
  onClock((time) => time.endsWith("after") && post(`due news at ${time}`));
  process.on("message", () => settle().then(() => process.send("settled")));
  process.send("runs");
} else {
  const worker = fork(process.argv[1]);
  const [{ on, run }] = await Promise.all([import("./plain.mjs"), once(worker, "message")]);
  on("check", () => worker.send("settle") && once(worker, "message"));
  await run();
}
