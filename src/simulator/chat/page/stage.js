// The processes of `apolo dev`, with the buttons that kill and deploy them.

import { byId, make, post, redraw } from "./shared.js";

const BOT_STATES = { connected: "ready", connecting: "starting", waiting: "starting", deploying: "resuming" };

/** @param {{ bot?: object, nodes?: object[], buttons?: string[] }} stage */
export function showStage({ bot, nodes = [], buttons = [] }) {
  const isCluster = nodes.length > 1;
  byId("bot-panel").hidden = !bot;
  byId("nodes-panel").hidden = nodes.length === 0;
  byId("nodes-hint").textContent = isCluster
    ? "Kill the node that has this chat, and ask your bot again."
    : "Start with --nodes 3 to kill one.";
  redraw(byId("bot"), true, () => [row(button("Deploy", "bot"), button("Kill", "bot"))]);
  const names = nodes.map((node) => node.name);
  redraw(byId("nodes"), names, () => names.map((name) => row(isCluster && button("Kill", name))));

  if (bot) describe(byId("bot").firstChild, BOT_STATES[bot.status] ?? "down", bot.status, bot.command);
  nodes.forEach((node, nth) => {
    const shards = node.shards === null ? "running" : `${node.shards} ${node.shards === 1 ? "shard" : "shards"}`;
    const detail = node.is_running ? `${shards}${isCluster && node.is_leader ? " · leader" : ""}` : "dead, restarts soon";
    describe(byId("nodes").children[nth], node.is_running ? "ready" : "down", node.name, detail, isCluster && node.has_chat);
  });
  for (const it of document.querySelectorAll(".process button")) it.disabled = !buttons.includes(it.id);
  const href = nodes.find((node) => node.is_running)?.dashboard;
  Object.assign(byId("dashboard"), { href, hidden: !href });
}

const row = (...buttons) => make("li.process", {}, make("div.about"), buttons);

function button(verb, whom) {
  const id = `${verb.toLowerCase()}-${whom}`;
  return make(`button.button.${verb.toLowerCase()}`, { id, ariaLabel: `${verb} ${whom}`, onclick: () => post(`chat/buttons/${id}`) }, verb);
}

function describe(process, state, name, detail, hasChat) {
  redraw(process.firstChild, [state, name, detail, hasChat], () => [
    make("p", {}, make("span.mark", { "data-state": state }), make("span.name", {}, name), hasChat && make("span.badge.leader", {}, "this chat")),
    make("p.under", { title: detail }, detail),
  ]);
}
