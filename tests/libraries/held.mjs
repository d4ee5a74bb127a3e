// A plain bot with a command for each way to answer. Its start takes as many seconds as the file `$SLOW` says, and its
// end takes three. `held_discordpy.py` and `held_hikari.py` give the same answers.
import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const slow = process.env.SLOW ?? "slow";
if (existsSync(slow)) await sleep(1000 * Number(readFileSync(slow, "utf8")));
process.once("SIGTERM", () => {
  console.log(`ending ${process.pid}`);
  sleep(3000).then(() => process.exit(0));
});

const { Client, Events, GatewayIntentBits, MessageFlags } = await import("discord.js");
const { Ephemeral, IsComponentsV2 } = MessageFlags;
const buttons = (...ids) => [{ type: 1, components: ids.map((id) => ({ type: 2, style: 1, custom_id: id, label: id })) }];
const files = [{ name: "a.txt", attachment: Buffer.from("abc") }];

/** @type {Record<string, (it: import("discord.js").Interaction) => Promise<unknown>>} */
const HANDLERS = {
  public: (it) => it.reply("hello"),
  private: (it) => it.reply({ content: "secret", flags: Ephemeral }),
  async later(it) {
    await it.deferReply();
    await it.editReply("hello");
    await it.followUp({ content: "secret", flags: Ephemeral });
  },
  async hidden(it) {
    await it.deferReply({ flags: Ephemeral });
    await it.followUp("secret");
    await it.followUp("hello");
  },
  async fetch(it) {
    await it.reply("one");
    await it.editReply(`${(await it.fetchReply()).content} two`);
  },
  async delete(it) {
    await it.reply("gone");
    await it.deleteReply();
    await it.followUp("hello");
  },
  upload: (it) => it.reply({ content: "hello", files }),
  stash: (it) => it.reply({ content: "secret", files, flags: Ephemeral }),
  layout: (it) => it.reply({ components: [{ type: 10, content: "secret" }], flags: Ephemeral | IsComponentsV2 }),
  async counter(it) {
    const response = await it.reply({ content: "0", components: buttons("count") });
    const filter = (press) => press.user.id === press.message.interaction.user.id;
    response.createMessageComponentCollector({ filter }).on("collect", (press) => press.update("1"));
  },
  form: (it) => it.showModal({ custom_id: "form", title: "Form", components: [{ type: 18, label: "Text", component: { type: 4, style: 1, custom_id: "text" } }] }),
  menu: (it) => it.reply({ content: "menu", components: buttons("update", "whisper", "buy") }),
  update: (it) => it.update(`updated ${it.id}`),
  async whisper(it) {
    await it.deferReply({ flags: Ephemeral });
    await it.editReply("secret");
  },
  buy: (it) => it.reply("bought"),
  // Only this bot has the following two.
  team: (it) => it.reply({ content: "team", components: buttons("join") }),
  join: (it) => it.update({ content: `${it.message.content} +`, components: it.message.content === "team" ? buttons("join") : [] }),
};

const client = new Client({ intents: [GatewayIntentBits.Guilds] });
// It hangs after SIGALRM, like a bot without a listener for SIGTERM, and leaks after SIGUSR2.
process.on("SIGALRM", () => process.removeAllListeners("SIGTERM"));
process.on("SIGALRM", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0));
const leaked = [];
process.on("SIGUSR2", () => setInterval(() => leaked.length < 300 && leaked.push(Buffer.alloc(1 << 20, 1)), 30));
client.on(Events.ClientReady, () => console.log(`ready ${process.pid}`));
client.on(Events.InteractionCreate, async (it) => {
  const handle = HANDLERS[it.commandName ?? it.customId];
  if (!handle) return;
  console.log(`began ${it.id}`);
  await handle(it).then(() => console.log(`finished ${it.id}`), (error) => console.log(`failed ${it.id}: ${error}`));
});
await client.login(process.env.BOTS_OWN_TOKEN);
