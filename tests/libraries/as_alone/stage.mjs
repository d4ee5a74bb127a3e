// What a process needs to take part in the play, even without discord.js: the chat and the clock.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const CLOCK = resolve("clock");
const [open, timers] = [new Set(), []];

export const api = new URL("/api", process.env.APOLO_GATEWAY_URL ?? process.env.DISCORD_API).href;
/** The guild and the channel of the simulator's chat. */
export const [HOME, CHANNEL] = [0n, 2n].map((it) => String((214_169_155_200n << 22n) + it));

export async function until(holds) {
  while (!(await holds())) await sleep(50);
}

/** Has the next cue wait for this work. */
export function track(work) {
  open.add(work);
  return work.finally(() => open.delete(work));
}

export async function settle() {
  timers.forEach((look) => look());
  while (open.size > 0) await Promise.allSettled(open);
}

/** The chat's channel appears shortly after the very first login. */
export function post(content) {
  const headers = { authorization: `Bot ${process.env.DISCORD_TOKEN}`, "content-type": "application/json" };
  const send = () => request(`${api}/v10/channels/${CHANNEL}/messages`, { method: "POST", headers }).end(JSON.stringify({ content }));
  return track(until(async () => (await once(send(), "response"))[0].resume().statusCode !== 404));
}

/** A timer, which fires each time that the test's clock strikes. */
export function onClock(fire) {
  const read = () => readFileSync(CLOCK, "utf8").split("\n").slice(0, -1);
  let known = read().length;
  const look = () => {
    for (const time of read().slice(known)) {
      known += 1;
      track(Promise.resolve(fire(time)));
    }
  };
  timers.push(look);
  setInterval(look, 50);
}
