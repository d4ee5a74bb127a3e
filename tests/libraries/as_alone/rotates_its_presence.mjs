// Sets its presence when it is ready, and changes it on a timer.
import { client, on, onClock, run } from "./plain.mjs";

on("ready", () => {
  client.user.setActivity(`${client.guilds.cache.size} guilds`);
  onClock((time) => client.user.setActivity(time));
});
await run();
