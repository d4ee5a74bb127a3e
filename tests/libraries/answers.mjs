// A plain bot that answers every message. It fails to start while the file `broken` exists, and hangs after SIGUSR2.
import { existsSync } from "node:fs";

if (existsSync("broken")) throw new Error("this version is broken");
process.on("SIGUSR2", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));

const { Client, Events, GatewayIntentBits } = await import("discord.js");
const { Guilds, GuildMessages, MessageContent } = GatewayIntentBits;
const client = new Client({ intents: [Guilds, GuildMessages, MessageContent] });
client.on(Events.ClientReady, () => console.log(`ready ${process.pid}`));
client.on(Events.MessageCreate, (message) => {
  if (message.author.id === client.user.id) return;
  message.channel.send("pong").then(
    () => console.log(`answered ${message.id}`),
    (error) => console.log(`failed ${message.id}: ${error}`),
  );
});
await client.login(process.env.BOTS_OWN_TOKEN);
