// A discord.js bot that catches no errors, like many. It needs `$START` seconds to start, and has the `$HABIT`:
// - `slow`: it answers after 1.2 s.
// - `refused`: Discord refuses every fifth answer to a held command.
// - `proxy`: its REST requests bypass the node, as through a proxy of its own.
// - `roles`: a new role crashes it.
// The command `fatal` always crashes it, and it never answers `ignored`.
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Events, GatewayIntentBits } from "discord.js";

const { APOLO_GATEWAY_URL, DISCORD_API, HABIT, SHARD_ID, START } = process.env;
/** No other command is passed on at this age. */
const HELD_FROM_MS = 4000;
await sleep(1000 * Number(START));

/** The scripts would send a connection for Discord's gateway to the node, but not one for the simulator's. */
async function makeRequest(url, init) {
  const answer = await fetch(url, init);
  if (!url.endsWith("/gateway/bot")) return answer;
  return Response.json({ ...(await answer.json()), url: APOLO_GATEWAY_URL.replace("http", "ws") });
}

const rest = HABIT === "proxy" ? { api: new URL("/api", DISCORD_API).href, makeRequest } : {};
const client = new Client({ intents: [GatewayIntentBits.Guilds], rest });
let held = 0;
client.on(Events.ClientReady, () => console.log(`ready ${process.pid}`));
client.on(Events.ClientReady, () => console.log(`shard-${SHARD_ID} ${process.pid}`));
client.on(Events.GuildRoleCreate, () => {
  if (HABIT === "roles") throw new Error("this event is fatal");
});
client.on(Events.InteractionCreate, async (it) => {
  console.log(`began ${it.id}`);
  if (it.commandName === "fatal") throw new Error("this command is fatal");
  if (it.commandName === "ignored") return;
  if (HABIT === "slow") await sleep(1200);
  const isRefused = HABIT === "refused" && Date.now() - it.createdTimestamp > HELD_FROM_MS && ++held % 5 === 0;
  await it.reply(isRefused ? { content: "" } : "hello");
  console.log(`finished ${process.pid}`);
});
await client.login(process.env.BOTS_OWN_TOKEN);
