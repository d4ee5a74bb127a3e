// A discord.js bot with the habits of a real one. It trusts READY and Discord's formula for shards.
import { Client, Events, GatewayIntentBits } from "discord.js";
import { guild, ready, say, token, url } from "./report.mjs";

/** The guilds for which its database has settings and a reminder. */
const stored = JSON.parse(process.env.STORED);
const members = process.env.MEMBERS ? [GatewayIntentBits.GuildMembers] : [];

const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages, GatewayIntentBits.GuildVoiceStates, ...members],
  rest: { api: `${url}/api` },
});

function play(one) {
  const channel = one.channels.cache.find((each) => each.isVoiceBased());
  one.shard.send({ op: 4, d: { guild_id: one.id, channel_id: channel.id, self_mute: false, self_deaf: true } });
}

client.once(Events.ClientReady, () => {
  const { shards, shardCount } = client.options;
  for (const id of stored.filter((one) => shards.includes(Number((BigInt(one) >> 22n) % BigInt(shardCount))))) {
    const known = client.guilds.cache.get(id);
    say(known ? "reminder" : "forgot", { id });
    if (known) play(known);
  }
  ready(() =>
    client.guilds.cache
      .filter((one) => one.available)
      .map((one) => guild(one, [...one.channels.cache.filter((each) => !each.isThread()).values()], [...one.roles.cache.values()])),
  );
});
client.on(Events.GuildCreate, ({ id }) => say("join", { id }));
client.on(Events.GuildDelete, ({ id }) => say("leave", { id }));
client.on(Events.GuildUnavailable, ({ id }) => say("outage", { id }));
client.on(Events.MessageCreate, ({ id, createdTimestamp }) => say("message", { id, late: Date.now() - createdTimestamp }));
client.on(Events.InteractionCreate, ({ id }) => say("interaction", { id }));

await client.login(token);
