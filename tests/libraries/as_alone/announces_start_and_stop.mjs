// Posts that it is online, and that it goes offline. Users believe the last of these posts.
import { Routes } from "discord.js";
import { CHANNEL, client, on, post, run } from "./plain.mjs";

on("ready", () => post("notice online"));
process.once("SIGTERM", () => post("notice offline").finally(() => process.exit(0)));
on("check", async () => {
  const latest = await client.rest.get(Routes.channelMessages(CHANNEL), { query: new URLSearchParams({ limit: 100 }) });
  const last = latest.find(({ content }) => content.startsWith("notice"));
  if (last?.content === "notice offline") await post("fault it is shown as offline");
});
await run();
