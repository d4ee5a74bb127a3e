// A discord.js bot with the usual intents and caches that answers each command, for the benchmark `cost`.
import { Client, Events, GatewayIntentBits } from "discord.js";

const { Guilds, GuildMessages, GuildVoiceStates, MessageContent } = GatewayIntentBits;
const client = new Client({
  intents: [Guilds, GuildMessages, GuildVoiceStates, MessageContent],
  rest: { api: process.env.API },
  shards: "auto",
});
client.on(Events.ClientReady, () => console.log(`ready with ${client.guilds.cache.size} guilds`));
client.on(Events.MessageCreate, () => {});
client.on(Events.InteractionCreate, (interaction) => {
  const answer = interaction.isAutocomplete() ? interaction.respond([]) : interaction.reply("pong");
  answer.catch((error) => console.log(`failed: ${error}`));
});
await client.login(process.env.DISCORD_TOKEN);
