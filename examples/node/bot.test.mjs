// Tests a bot without Discord. Run `node --test bot.test.mjs` beside `apolo dev -- node bot.js`.
import assert from "node:assert/strict";
import { test } from "node:test";

const SIMULATOR = process.env.SIMULATOR ?? "http://127.0.0.1:9901";

/** @param {object} turn */
async function say(turn) {
  const response = await fetch(`${SIMULATOR}/simulator/say`, { method: "POST", body: JSON.stringify(turn) });
  const { answers, message } = await response.json();
  assert.ok(response.ok, message);
  return answers.map((answer) => answer.content);
}

test("answers a message", async () => assert.deepEqual(await say({ content: "!ping" }), ["Pong!"]));

test("answers a command", async () => assert.deepEqual(await say({ command: "ping" }), ["Pong!"]));
