// Asks a question, and waits for the reply with a collector. It has a cooldown in memory for that.
import { CHANNEL, client, on, post, run } from "./plain.mjs";

let hasAsked = false;

async function ask(reply) {
  const filter = ({ content }) => content === `cue ${reply}`;
  const collector = (await client.channels.fetch(CHANNEL)).createMessageCollector({ filter, max: 1 });
  collector.on("collect", () => post(`due thanks for ${reply}`));
}

on("before", (act) => ask(`${act} after`));
on("after", async (act) => {
  await ask(`${act} check`);
  if (!hasAsked) await post("notice daily reward");
  hasAsked = true;
});
await run();
