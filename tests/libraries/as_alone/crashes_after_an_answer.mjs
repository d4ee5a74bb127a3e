// Has a command that answers, and then crashes on a rejected promise.
import { on, post, run } from "./plain.mjs";

on("end", async () => {
  await post("due answer before the crash");
  throw new Error("no such channel");
});
await run();
