// Catches up by itself: when it is ready, it handles the channel's messages since the last one that it has noted.
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Routes } from "discord.js";
import { answer, CHANNEL, client, habit, on, run, version } from "./plain.mjs";

const { ignores } = habit;
// Like most such bots, it knows that a message after its login can come both ways.
const sinceLogin = new Set();
let loginAt = 0;

function isNew({ id, timestamp, createdTimestamp = Date.parse(timestamp) }) {
  if (sinceLogin.has(id)) return false;
  if (createdTimestamp >= loginAt) sinceLogin.add(id);
  writeFileSync(`last-${process.pid}`, id);
  renameSync(`last-${process.pid}`, "last");
  return true;
}

habit.ignores = (event) => ignores() || (event.content !== undefined && !isNew(event));
on("login", () => (loginAt = Date.now()));
on("ready", async () => {
  const after = existsSync("last") && readFileSync("last", "utf8");
  if (!after || version === "broken") return;
  // Its request is slow, so further messages come meanwhile.
  await sleep(1_000);
  const missed = await client.rest.get(Routes.channelMessages(CHANNEL), { query: new URLSearchParams({ after, limit: 100 }) });
  for (const message of missed.reverse()) if (isNew(message)) await answer(message);
});
await run();
