// A discord.js bot that fetches the members of a guild when it is ready, and logs the changes of their roles.
// The file `habit` says whether its listener `awaits` the members, `forgets` to, or fetches them `late`, after a new role.
// `lags` forgets too, and its pong after the guilds comes behind its request and its ready report, as on a busy machine.
// With `menu`, it requests that guild's roles instead, as for a role menu.
import { existsSync, readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";

import { Client, Events, GatewayIntentBits } from "discord.js";
import WebSocket from "ws";

const habit = existsSync("habit") ? readFileSync("habit", "utf8") : "awaits";
const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMembers],
  rest: { api: new URL("/api", process.env.APOLO_GATEWAY_URL ?? process.env.DISCORD_API).href },
});
const firstGuild = () => client.guilds.cache.get([...client.guilds.cache.keys()].sort()[0]);
const ids = (roles) => [...roles.keys()].join(" ");

async function fetchMembers() {
  const guild = firstGuild();
  const member = (await guild.members.fetch()).filter(({ user }) => !user.bot).sort((a, b) => a.id.localeCompare(b.id)).first();
  console.log(`member ${guild.id} ${member.id} ${ids(member.roles.cache)}`);
}

if (habit === "lags") {
  const { pong, send } = WebSocket.prototype;
  const pings = [];
  let hasReported = false;
  WebSocket.prototype.send = function (data, ...rest) {
    // The request for members stays here until the pongs follow.
    if (data.includes('"op":8,')) this._socket.cork();
    hasReported ||= data.includes('"op":100,');
    send.call(this, data, ...rest);
  };
  WebSocket.prototype.pong = async function (...ping) {
    pings.push(ping);
    do await setTimeout(20);
    while (client.isReady() && !hasReported);
    for (const args of pings.splice(0)) pong.apply(this, args);
    this._socket.uncork();
  };
}

client.once(Events.ClientReady, async () => {
  console.log(`ready ${process.pid}`);
  if (habit === "menu") {
    const loaded = await firstGuild().roles.fetch().then(() => "loaded", () => "failed");
    console.log(`menu ${loaded}`);
  }
  if (habit === "awaits") await fetchMembers();
  if (habit === "forgets" || habit === "lags") void fetchMembers();
});
if (habit === "late") client.once(Events.GuildRoleCreate, fetchMembers);
client.on(Events.GuildRoleCreate, ({ id }) => console.log(`role ${id}`));
client.on(Events.GuildMemberUpdate, ({ roles: before }, { roles: after }) => {
  for (const id of after.cache.subtract(before.cache).keys()) console.log(`change added ${id}`);
  for (const id of before.cache.subtract(after.cache).keys()) console.log(`change removed ${id}`);
});
await client.login();
