// Tells its owner when its connection breaks, and has a watchdog that exits if the client is not ready.
import { Events, Status } from "discord.js";
import { client, on, onClock, post, run } from "./plain.mjs";

on("ready", () => {
  for (const event of [Events.ShardDisconnect, Events.ShardReconnecting, Events.ShardResume, Events.GuildUnavailable]) {
    client.on(event, () => post(`notice ${event}`));
  }
  onClock(() => client.ws.status === Status.Ready || post("notice watchdog").then(() => process.exit(1)));
});
await run();
