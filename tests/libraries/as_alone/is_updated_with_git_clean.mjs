// Its update script removes all that git does not track, also `apolo-data`, and kills the bot.
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { on, run, until } from "./plain.mjs";

on("end", () => {
  if (existsSync("cleaned")) return;
  writeFileSync("cleaned", "");
  rmSync("apolo-data", { recursive: true, force: true });
  process.kill(process.pid, "SIGKILL");
});
// A node may end in order to recover. This keeps that out of the later acts.
if (process.env.APOLO_GATEWAY_URL) await until(() => existsSync("apolo-data/apolo.sock"));
await run();
