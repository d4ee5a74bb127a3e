// A plain discord.js bot for the chat's tests.
import { Client, Events, GatewayIntentBits, MessageFlags } from "discord.js";

const { Guilds, GuildMembers, GuildMessages, MessageContent } = GatewayIntentBits;
const client = new Client({ intents: [Guilds, GuildMembers, GuildMessages, MessageContent] });
const row = (...components) => ({ type: 1, components });
const option = (name, type, description, more) => ({ name, type, description, required: true, ...more });
const sizes = { type: 3, custom_id: "size", placeholder: "Size", options: ["small", "large"].map((value) => ({ label: value, value })) };

const COMMANDS = [
  { name: "ping", description: "Checks that the bot is there" },
  { name: "order", description: "Orders pizza", options: [option("count", 4, "How many", { min_value: 1 })] },
  { name: "echo", description: "Repeats a text", options: [option("text", 3, "What to say", { autocomplete: true })] },
  { name: "menu", description: "Shows the menu" },
  { name: "mod", description: "Moderates", options: [{ name: "ban", type: 1, description: "Bans a member", options: [option("whom", 6, "The member")] }] },
  { name: "Quote", type: 3 },
];

/** @type {Record<string, (it: import("discord.js").Interaction) => Promise<unknown>>} */
const HANDLERS = {
  ping: (it) => it.reply("Pong!"),
  async order(it) {
    const count = it.options.getInteger("count");
    const fields = Object.entries({ Pizza: `${count} × Margherita`, Total: `€${count * 9}`, For: `${it.user}` });
    const response = await it.reply({
      embeds: [{ title: "Your order", color: 0xeaa53c, timestamp: new Date().toISOString(), fields: fields.map(([name, value]) => ({ name, value, inline: true })) }],
      components: [row({ type: 2, style: 3, custom_id: "confirm", label: "Confirm" }, { type: 2, style: 2, custom_id: "note", label: "Add a note" })],
    });
    const press = await response.awaitMessageComponent({ filter: ({ customId }) => customId === "confirm" }).catch(() => {});
    await press?.update({ content: `Confirmed ${count}`, components: [] });
  },
  note: (it) => it.showModal({
    custom_id: "noted",
    title: "A note for the kitchen",
    components: [{ type: 18, label: "Note", component: { type: 4, style: 2, custom_id: "text" } }],
  }),
  noted: (it) => it.reply({ content: `Noted: ${it.fields.getTextInputValue("text")}`, flags: MessageFlags.Ephemeral }),
  echo(it) {
    const text = it.options.getString("text");
    if (it.isAutocomplete()) return it.respond([{ name: `${text}, please`, value: `${text}!` }]);
    return it.reply({ content: text, embeds: [{ title: "Echo", url: "javascript:void 0", description: text }] });
  },
  async menu(it) {
    await it.deferReply();
    const gallery = { type: 12, items: [{ media: { url: "attachment://pizza.png" } }] };
    const components = [{ type: 10, content: "## Menu\nAll with **basil** and `love`" }, row(sizes), row({ type: 5, custom_id: "guests", max_values: 3 }), gallery];
    await it.editReply({ components: [{ type: 17, components }], flags: MessageFlags.IsComponentsV2, files: [{ name: "pizza.png", attachment: Buffer.from("abc") }] });
  },
  size: (it) => it.reply(`One ${it.values[0]} pizza`),
  guests: (it) => it.reply(`${it.members.size} guests`),
  async mod(it) {
    const member = it.options.getMember("whom");
    if (it.user.id !== it.guild.ownerId || !member.bannable) return it.reply("Not allowed");
    await member.roles.add(await it.guild.roles.create({ name: "Muted" }));
    await member.timeout(60_000);
    await member.ban({ reason: "too much pineapple" });
    const log = await it.guild.channels.create({ name: "log" });
    await log.permissionOverwrites.edit(it.guild.id, { SendMessages: false });
    await log.send(`Banned for ${(await it.guild.bans.fetch()).first().reason}`);
    await it.reply(`Deleted ${(await it.channel.bulkDelete(2)).size}`);
  },
  Quote: (it) => it.reply(`“${it.targetMessage.content}”`),
};

client.once(Events.ClientReady, () => client.application.commands.set(COMMANDS).then(() => console.log("the bot is ready")));
client.on(Events.InteractionCreate, (it) => HANDLERS[it.commandName ?? it.customId]?.(it).catch(console.error));
client.on(Events.MessageCreate, async (message) => {
  if (message.content === "!ping") await message.reply("Pong!");
  if (message.content === "!pid") await message.channel.send(`${process.pid}`);
});
await client.login(process.env.DISCORD_TOKEN);
