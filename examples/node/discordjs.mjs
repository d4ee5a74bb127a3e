// Registers and answers /hello with discord.js's own REST packages. Events come from apolo, and REST calls go through it.
// `npm ci; DISCORD_TOKEN=… APOLO_BOT_TOKEN=… node discordjs.mjs`, beside `apolo run`.
import { API, GatewayDispatchEvents, InteractionType } from "@discordjs/core/http-only";
import { REST } from "@discordjs/rest";
import { connect } from "apolo-client";

const rest = new REST({ api: process.env.DISCORD_REST_API ?? "http://127.0.0.1:7420/api" });
const api = new API(rest.setToken(process.env.DISCORD_TOKEN));
const apolo = await connect();

const { id } = await api.applications.getCurrent();
await api.applicationCommands.createGlobalCommand(id, { name: "hello", description: "Says hello" });

// An event counts as handled when its handler has returned.
await apolo.subscribe({
  async [GatewayDispatchEvents.InteractionCreate](interaction, { shard }) {
    if (interaction.type !== InteractionType.ApplicationCommand) return;
    await api.interactions.reply(interaction.id, interaction.token, { content: `Hello from shard ${shard}` });
    console.log(`answered /${interaction.data.name}`);
  },
});

// Kubernetes stops a sidecar after its node: the bot ends once its connection has ended.
process.once("SIGTERM", () => apolo.stopReconnecting());
