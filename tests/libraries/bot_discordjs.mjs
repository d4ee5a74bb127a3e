// A discord.js bot beside an apolo node. `rest.api` is the one setting that differs from any other bot.
import { Client, Events, GatewayIntentBits } from "discord.js";
import { guild, ready, say, token, url } from "./report.mjs";

const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages],
  rest: { api: `${url}/api` },
});

client.once(Events.ClientReady, async () => {
  ready(() =>
    client.guilds.cache.filter((one) => one.available).map((one) => {
      const channels = one.channels.cache.filter((channel) => !channel.isThread());
      return guild(one, [...channels.values()], [...one.roles.cache.values()]);
    }),
  );
  await client.application.commands.set([{ name: "ping", description: "Answers" }]);
});
client.on(Events.GuildCreate, ({ id }) => say("join", { id }));
client.on(Events.GuildDelete, ({ id }) => say("leave", { id }));
client.on(Events.MessageCreate, ({ id }) => say("message", { id }));
client.on(Events.InteractionCreate, async (interaction) => {
  if (!interaction.isChatInputCommand()) return;
  await interaction.reply("pong");
  say("command", { id: interaction.id });
});

await client.login(token);
