// Posts at fixed times. One falls on the moment at which a deploy's new process is ready, and one into its trial.
import { setTimeout as sleep } from "node:timers/promises";
import { onClock, post, run } from "./plain.mjs";

onClock(async (time) => {
  await post(`due post at ${time}`);
  if (time === "deploy ready") await sleep(3000).then(() => post(`due post 3 s after ${time}`));
});
await run();
