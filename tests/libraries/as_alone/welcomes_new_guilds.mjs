// Greets each guild that it joins, and notes each that it leaves.
import { Events } from "discord.js";
import { HOME, on, post, run, version } from "./plain.mjs";

on("client", (client) => {
  client.on(Events.GuildCreate, ({ id }) => id !== HOME && version !== "broken" && post(`due welcome to ${id}`));
  client.on(Events.GuildDelete, ({ id }) => post(`notice has left ${id}`));
});
await run();
