// The list of messages, interactions and notes.

import { component, embed, openModal } from "./components.js";
import { asJson, byId, guild, make, orJson, ownTurns, post } from "./shared.js";
import { nameOf, prose } from "./text.js";

// Discord refuses a later first answer to an interaction.
const ANSWER_WITHIN_MS = 3000;
// A press that is answered this fast needs no sign that it waits.
const QUICK_MS = 400;
// As many as the simulator keeps.
const ROWS_MAX = 500;
const [EPHEMERAL, LOADING] = [1 << 6, 1 << 7];
const [COMMAND, COMPONENT] = [2, 3];

const DEEDS = {
  CHANNEL_CREATE: "created #", CHANNEL_UPDATE: "changed #", CHANNEL_DELETE: "deleted #",
  GUILD_ROLE_CREATE: "created the role ", GUILD_ROLE_UPDATE: "changed the role ", GUILD_ROLE_DELETE: "deleted the role ",
  GUILD_MEMBER_UPDATE: "changed @", GUILD_MEMBER_REMOVE: "removed @", GUILD_BAN_ADD: "banned @", GUILD_BAN_REMOVE: "unbanned @",
};

// The rows by the id of their message or interaction. Each is an entry with its element.
const rows = new Map();
let lastModal;

/** @returns {{ value: string, label: string }[]} the messages, the newest first */
export function messageOptions() {
  const messages = [...rows.values()].filter((row) => row.data?.author && !row.isDeleted).reverse();
  return messages.map(({ data }) => ({ value: data.id, label: data.content.slice(0, 60) || "(no text)" }));
}

/** @param {boolean} areAll whether the entries replace those that are shown */
export function showEntries(entries, areAll) {
  if (areAll) {
    rows.clear();
    byId("transcript").replaceChildren();
  }
  entries.forEach(add);
  for (const [id, row] of [...rows].slice(0, -ROWS_MAX)) {
    row.element.remove();
    rows.delete(id);
  }
  byId("welcome").hidden = rows.size > 0;
  openOwnModal();
}

// The modal may arrive before or after the id of its turn.
function openOwnModal() {
  if (ownTurns.delete(lastModal?.turn)) openModal(lastModal.data);
}
document.addEventListener("said", openOwnModal);

function add(entry) {
  const { kind, turn, data } = entry;
  const asked = rows.get(turn);
  if (asked?.kind === "used" && !asked.answer && entry.is_by_token) update(turn, { answer: entry });
  if (kind === "said" || kind === "message") append(data.id, entry);
  else if (kind === "used") {
    append(turn, entry);
    setTimeout(() => rows.get(turn)?.answer || update(turn, { isSlow: true }), QUICK_MS);
    setTimeout(() => rows.get(turn)?.answer || update(turn, { isOverdue: true }), ANSWER_WITHIN_MS);
  } else if (kind === "edit") update(data.id, data.edited_timestamp ? { data, edit: entry } : { data, after_ms: entry.after_ms });
  else if (kind === "delete") update(data.id, { isDeleted: true });
  else if (kind === "dismissed") update(data.id, { isDeleted: true, isDismissed: true });
  else if (kind === "reaction") update(data.id, { reactions: new Set(rows.get(data.id)?.reactions).add(data.emoji) });
  else if (kind !== "deferred" && kind !== "choices") append(entry.revision, entry);
  if (kind === "modal") lastModal = entry;
}

function append(id, entry) {
  const element = draw(entry);
  rows.set(id, { ...entry, element });
  byId("transcript").append(element);
}

function update(id, change) {
  const row = rows.get(id);
  if (!row) return;
  const element = draw(Object.assign(row, change));
  row.element.replaceWith(element);
  row.element = element;
}

const draw = (row) => orJson(row.data, () => {
  const { kind, data } = row;
  if (kind === "note") return note(row, data.state, data.text);
  if (kind === "moderation") return note(row, "starting", `the bot ${DEEDS[data.event]}${data.name}`);
  if (row.isDismissed || (kind === "used" && isShownByEdit(row))) return make("div", { hidden: true });
  if (kind === "used") return speech(row, false, verdict(row), make("p", {}, deed(data)));
  if (kind === "other") return speech(row, true, timing(row), asJson(data));
  if (kind !== "modal") return message(row);
  const again = make("button.mention", { onclick: () => openModal(data) }, data.title);
  return speech(row, true, timing(row), make("p", {}, "opened the form ", again));
});

// A press that only edits its message gets no row, so that the buttons stay under the pointer.
function isShownByEdit({ data, answer, isSlow }) {
  return data.type === COMPONENT && (answer ? answer.kind === "edit" && answer.after_ms <= ANSWER_WITHIN_MS : !isSlow);
}

const clock = ({ at }) => make("time", {}, new Date(at).toLocaleTimeString("en-GB"));
const span = (ms) => (ms < 1000 ? `${ms} ms` : `${(ms / 1000).toFixed(1)} s`);
const chip = (state, text) => make("span.timing", { "data-state": state }, text);
const timing = ({ after_ms }, what = "") => after_ms !== null && chip("ready", `${what}in ${span(after_ms)}`);

function note(row, state, text) {
  return make("p.note", { "data-state": state }, make("span.mark", { "data-state": state }), make("span", {}, text), clock(row));
}

function speech(row, isBot, marks, ...content) {
  const name = isBot ? "Bot" : "You";
  const channel = row.data.channel_id;
  const place = channel && channel === guild.direct_id ? "a direct message" : nameOf(channel);
  const [body, json] = [make("div.body", { inert: row.isDeleted }, content), asJson(row.data)];
  const raw = make("button.raw", { onclick: () => (json.isConnected ? json.remove() : body.append(json)) }, "JSON");
  return make(`article.row.from-${name.toLowerCase()}${row.isDeleted ? ".deleted" : ""}`, {},
    make("span.avatar", { "aria-hidden": true }, name[0]),
    make("div.meta", {}, make("b", {}, name), clock(row), place && place !== "#general" && make("span", {}, `in ${place}`), marks, raw),
    body);
}

function message(row) {
  const { id, author, content, flags, embeds, components, attachments, poll, sticker_ids, message_reference } = row.data;
  const quoted = rows.get(message_reference?.message_id)?.data.content;
  const badges = [...attachments.map((file) => `${file.filename} · ${file.size} B`), ...(row.reactions ?? [])];
  const marks = [
    author.bot && timing(row),
    row.edit && (timing(row.edit, "edited ") || make("span", {}, "edited")),
    flags & EPHEMERAL && make("span", {}, "only you see this"),
    flags & EPHEMERAL && !row.isDeleted && make("button.mention", { onclick: () => post(`chat/dismiss/${id}`) }, "dismiss"),
    row.isDeleted && chip("down", "deleted"),
  ];
  return speech(row, author.bot, marks,
    quoted && make("p.quote", {}, `↳ ${quoted}`),
    flags & LOADING ? make("p.under", {}, "is thinking…") : prose(content),
    embeds.map((it) => orJson(it, () => embed(it))),
    components.map((it) => orJson(it, () => component(it, id))),
    (poll || sticker_ids?.length) && asJson({ poll, sticker_ids }),
    badges.length && make("p.controls", {}, badges.map((text) => make("span.badge", {}, text))));
}

function deed({ type, label, data }) {
  const named = (value) => nameOf(value) ?? data.resolved?.users?.[value]?.username ?? String(value);
  const given = (it) => it.options?.map(given) ?? [make("span.under", {}, ` ${it.name}: `), named(it.value)];
  if (type === COMMAND) return [make("span.mention", {}, data.target_id ? label : `/${label}`), data.options?.map(given)];
  if (data.values) return ["chose ", make("span.mention", {}, data.values.map(named).join(", ") || "nothing")];
  return [type === COMPONENT ? "pressed " : "submitted ", make("span.mention", {}, label)];
}

function verdict({ answer, isOverdue }) {
  if (!answer) return isOverdue ? chip("down", "no answer within Discord's 3 s") : chip("resuming", "waiting…");
  if (answer.after_ms > ANSWER_WITHIN_MS) return chip("down", `answered in ${span(answer.after_ms)}; Discord allows 3 s`);
  return ["deferred", "edit"].includes(answer.kind) && timing(answer, "answered ");
}
