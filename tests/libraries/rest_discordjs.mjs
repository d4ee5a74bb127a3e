// Sends REST requests with discord.js at a steady rate, for as long as the file GO exists.
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Routes } from "discord.js";
import { say, token, url } from "./report.mjs";

// More requests than this would only wait in the process.
const OPEN_MAX = 300;

const { GO, PER_SECOND, FIRST_CHANNEL, STEP } = process.env;
// As in a bot whose limit Discord has raised.
const { rest } = new Client({ intents: [], rest: { api: `${url}/api`, globalRequestsPerSecond: 1_200 } });
rest.setToken(token);

const answered = [];
let [open, failed] = [0, 0];

async function send(channel) {
  open += 1;
  await rest.post(Routes.channelTyping(String(channel))).then(() => answered.push(channel), () => (failed += 1));
  open -= 1;
}

say("ready");
while (!existsSync(GO)) await sleep(10);
for (let nth = 0, began = performance.now(); existsSync(GO); await sleep(5)) {
  for (; nth < ((performance.now() - began) / 1_000) * PER_SECOND; nth += 1) {
    if (open < OPEN_MAX) send(Number(FIRST_CHANNEL) + nth * STEP);
  }
}
while (open > 0) await sleep(10);
say("done", { answered, failed });
