// A discord.js bot that knows nothing of apolo. It answers one message, and says so.
const { Client, Events, GatewayIntentBits } = require("discord.js");

const client = new Client({
  intents: [GatewayIntentBits.Guilds, GatewayIntentBits.GuildMessages, GatewayIntentBits.MessageContent],
});

let hasAnswered = false;
client.on(Events.MessageCreate, async (message) => {
  if (hasAnswered || message.author.bot) return;
  hasAnswered = true;
  const reply = await message.reply("pong");
  console.log(`the bot has answered: ${reply.content}`);
});

client.login(process.env.DISCORD_TOKEN);
