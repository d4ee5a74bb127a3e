// A bot that `apolo run` starts. It reports with its process id, and fails to start while the file `broken` exists.
import { existsSync } from "node:fs";

import { Client, Events, GatewayIntentBits } from "discord.js";

if (existsSync("broken")) process.exit(3);

const { Guilds, GuildMessages, MessageContent } = GatewayIntentBits;
const client = new Client({
  intents: [Guilds, GuildMessages, MessageContent],
  rest: { api: `${process.env.APOLO_GATEWAY_URL}/api` },
});
client.on(Events.ClientReady, () => console.log(`ready ${process.pid}`));
client.on(Events.MessageCreate, (message) => console.log(`message ${message.id}`));
await client.login(process.env.BOTS_OWN_TOKEN ?? process.env.DISCORD_TOKEN);
