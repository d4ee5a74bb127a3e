// What the bots in this folder have in common: where to connect, and one JSON object a line for what they notice.
import { createInterface } from "node:readline";

export const url = process.env.APOLO_DISCORD_URL ?? "http://127.0.0.1:7420";
export const token = process.env.DISCORD_TOKEN;

/** The shard of one of several processes, as Eris and Oceanic want it. discord.js reads the two variables by itself. */
const [shard] = [JSON.parse(process.env.SHARDS ?? "[]")].flat();
export const share =
  shard === undefined ? {} : { firstShardID: shard, lastShardID: shard, maxShards: Number(process.env.SHARD_COUNT) };

/** The message that this bot does not survive, for the test of crashes. */
const deadly = process.env.DIES_OF;

export function say(event, fields) {
  if (event === "message" && fields.id === deadly) process.exit(1);
  console.log(JSON.stringify({ event, ...fields }));
}

/** A guild as all libraries report it. `channels` and `roles` are lists of objects with an id and a name. */
export function guild({ id, name, memberCount }, channels, roles) {
  const names = (list) => Object.fromEntries(list.map((one) => [one.id, one.name]));
  return { id, name, members: memberCount, channels: names(channels), roles: names(roles) };
}

/** Reports the cache now, and again for each line on the standard input. */
export function ready(guilds) {
  say("ready", { guilds: guilds() });
  createInterface({ input: process.stdin }).on("line", () => say("cache", { guilds: guilds() }));
}
