// A discord.js bot that notes each shard's first message, for `cargo bench --bench figures -- --only aged-comeback`.
// Its argument is the file for the notes.
import { appendFileSync } from "node:fs";
import { Client, Events, GatewayIntentBits } from "discord.js";

const intents = ["Guilds", "GuildMessages", "GuildVoiceStates"].map((name) => GatewayIntentBits[name]);
const [client, served] = [new Client({ intents, shards: "auto" }), new Set()];
client.on(Events.MessageCreate, ({ guild }) => {
  if (!guild || served.has(guild.shardId)) return;
  served.add(guild.shardId);
  appendFileSync(process.argv[2], `${process.env.POD_NAME} ${process.pid} ${guild.shardId}\n`);
});
await client.login(process.env.DISCORD_TOKEN);
