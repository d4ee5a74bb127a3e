// Answers the command /ping. Put your own bot in its place, and keep the line with `rest`.
import { Client, Events, GatewayIntentBits } from "discord.js";

const client = new Client({
  intents: [GatewayIntentBits.Guilds],
  rest: { api: process.env.DISCORD_API_URL },
});

client.once(Events.ClientReady, async () => {
  await client.application.commands.create({ name: "ping", description: "Answers with pong" });
  console.log(`ready in ${client.guilds.cache.size} guilds`);
});

client.on(Events.InteractionCreate, async (interaction) => {
  if (!interaction.isChatInputCommand() || interaction.commandName !== "ping") return;
  await interaction.reply("pong");
  console.log(`answered ${interaction.user.username}`);
});

// A reply fails if the node restarts at that moment. Without a listener, that would end the bot.
client.on(Events.Error, console.error);

await client.login(process.env.DISCORD_TOKEN);
