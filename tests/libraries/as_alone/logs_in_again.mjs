// Restarts within its process: it destroys its client, and logs in with a new one.
import { client, on, post, run } from "./plain.mjs";

on("end", async () => {
  await post("due restarting");
  await client.destroy();
  await run();
});
await run();
