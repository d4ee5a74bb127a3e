// The discord.js bot to which a habit adds its few lines. See `tests/system/supervised/as_alone`.
//
// It answers each `pay` and each slash command. A habit listens to these moments of the play:
// - `pay`: before a message is confirmed.
// - `ready`: the client is ready. `before`, `gap`, `after` and `check`: the cues of an act, with its name.
// - `end`: in place of SIGKILL, if the habit's row says `crash = by itself`.
// The broken version gets ready, answers nothing, and crashes when its owner has restored the code.
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Events, GatewayIntentBits, Routes } from "discord.js";

import { api, CHANNEL, post, settle, track } from "./stage.mjs";

export { api, CHANNEL, HOME, onClock, post, track, until } from "./stage.mjs";

const [HOLD, VERSION] = [resolve("hold"), resolve("version")];
const { Guilds, GuildMessages, MessageContent } = GatewayIntentBits;
const hooks = [];

export const version = readFileSync(VERSION, "utf8");
/** A habit may change these before `run`. */
export const options = { intents: [Guilds, GuildMessages, MessageContent], rest: { api } };
export const habit = { ignores: () => version === "broken" };
export let client;

/** @type {(moment: string, hook: (about: any) => unknown) => void} */
export const on = (moment, hook) => void hooks.push({ moment, hook });
export const readJson = (file, otherwise) => (existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : otherwise);

async function reach(moment, about) {
  for (const it of hooks) if (it.moment === moment) await it.hook(about);
}

export async function answer({ content }) {
  const [word, number] = content.split(" ");
  if (word !== "pay") return;
  await reach("pay");
  await send(`answer ${number}`);
}

const send = (content) => client.rest.post(Routes.channelMessages(CHANNEL), { body: { content } });

async function takeCue(act, moment) {
  await settle();
  // This cue only says that the next process is ready.
  if (moment !== "ready") await reach(moment, act);
  if (moment === "check") await post(`due version ${version}`);
  await settle();
  await post(`done ${act} ${moment}`);
}

export async function logIn() {
  client = new Client(options);
  client.on(Events.ClientReady, async () => {
    await reach("ready");
    console.log(`ready ${process.pid} ${version}`);
    if (version === "broken") crashAfterRestore();
  });
  client.on(Events.MessageCreate, (message) => {
    const [word, act, moment] = message.content.split(" ");
    if (message.author.bot || habit.ignores(message)) return;
    if (word === "cue") takeCue(act, moment);
    else track(answer(message));
  });
  client.on(Events.InteractionCreate, (command) => {
    if (habit.ignores(command)) return;
    // A busy machine may miss Discord's three seconds, so the channel gets the answer that counts.
    track(Promise.all([command.reply("ok").catch(() => {}), send(`answer ${command.commandName}`)]));
  });
  await reach("client", client);
  await client.login();
}

async function crashAfterRestore() {
  while (readFileSync(VERSION, "utf8") === "broken") await sleep(50);
  await settle();
  throw new Error("this version is broken");
}

export async function run() {
  console.log(`started ${process.pid}`);
  while (existsSync(HOLD)) await sleep(50);
  await reach("login");
  await logIn();
}
