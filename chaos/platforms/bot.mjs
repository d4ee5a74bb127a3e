// An ordinary discord.js bot that knows nothing of apolo. Its image sets VERSION, and three versions are broken.
import { createServer } from "node:http";
import { hostname } from "node:os";
import { Client, Events, GatewayIntentBits } from "discord.js";

const version = process.env.VERSION;
const hang = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
const { Guilds, GuildMessages, MessageContent } = GatewayIntentBits;
const client = new Client({ intents: [Guilds, GuildMessages, MessageContent] });
let startSeconds = 0;

client.once(Events.ClientReady, async () => {
  if (version === "hangs") hang();
  await client.application.commands.create({ name: "ping", description: "Answers with pong" });
  startSeconds = process.uptime();
  console.log(`ready in ${client.guilds.cache.size} guilds`);
});
client.on(Events.InteractionCreate, (command) => command.reply(`pong ${version} ${hostname()} ${startSeconds}`));
client.on(Events.MessageCreate, async (message) => {
  if (message.content.startsWith("!echo ")) await message.channel.send(message.content.slice(1));
});
client.on(Events.Error, console.error);

createServer((request, response) => {
  response.end(hostname());
  if (request.url === "/hang") setTimeout(hang, 100);
}).listen(3000);

if (version === "crashes") throw new Error("this version crashes");
if (version !== "idles") await client.login(process.env.DISCORD_TOKEN);
