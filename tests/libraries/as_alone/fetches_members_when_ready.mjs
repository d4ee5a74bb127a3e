// Fills a cache when it is ready, as an invite tracker does: here with all members of each guild.
import { GatewayIntentBits } from "discord.js";
import { client, on, options, post, run } from "./plain.mjs";

let incomplete = 0;
options.intents.push(GatewayIntentBits.GuildMembers);
on("ready", async () => {
  // Discord sends all members of a guild only once in 30 s, so alone the bot is spared that wait.
  if (!process.env.APOLO_GATEWAY_URL) return;
  const guilds = [...client.guilds.cache.values()];
  await Promise.all(guilds.map((guild) => guild.members.fetch()));
  // The users of the slash commands are no members, but get into the cache too.
  incomplete = guilds.filter((guild) => guild.members.cache.size < guild.memberCount).length;
});
on("check", () => post(`due ${incomplete} guilds lack members`));
await run();
