// The input: messages, suggestions for commands and mentions, and a command's options.

import { field, menu } from "./components.js";
import { byId, make, post, redraw, say, submit, things } from "./shared.js";
import { messageOptions } from "./transcript.js";

// Discord's types of commands, and of options.
const [SLASH, ON_USER] = [1, 2];
const [GROUP, INTEGER, BOOLEAN, USER, NUMBER, ATTACHMENT] = [2, 4, 5, 6, 10, 11];
const LISTS = { 6: ["members"], 7: ["channels"], 8: ["roles"], 9: ["members", "roles"] };
// The pause in typing after which the bot is asked for suggestions.
const TYPING_PAUSE_MS = 200;

const [form, input, picker] = ["composer", "input", "picker"].map(byId);
let commands = [];
let chosen;
let suggestions = [];
let current = 0;

/** @param {object[]} registered the commands as Discord lists them */
export function showCommands(registered) {
  redraw(byId("commands"), registered, () => {
    const all = registered.toSorted((a, b) => a.version - b.version).flatMap((it) => leaves(it, it.name, it.type));
    commands = [...new Map(all.map((it) => [it.type + it.label, it])).values()].sort((a, b) => a.label.localeCompare(b.label));
    suggest();
    return commands.map((it) => make("button.mention", { title: it.description, onclick: () => choose(it) }, it.label));
  });
  byId("no-commands").hidden = commands.length > 0;
}

// Each subcommand counts as a command.
function leaves({ description, options }, name, type) {
  if (type !== SLASH) return { name, type, label: name, description: type === ON_USER ? "on a user" : "on a message" };
  const all = Array.isArray(options) ? options.filter(Boolean) : [];
  if (all[0]?.type <= GROUP) return all.flatMap((it) => leaves(it, `${name} ${it.name}`, type));
  return { name, type, label: `/${name}`, description, options: all };
}

function suggest() {
  const text = input.value.toLowerCase();
  const mention = /(?<=^|\s)@\S*$/.exec(input.value);
  if (text.startsWith("/")) {
    const typed = text.slice(1).trim();
    const rank = ({ name }) => name.toLowerCase().indexOf(typed);
    const named = commands.filter((it) => rank(it) >= 0).sort((a, b) => rank(a) - rank(b));
    return offer(named.map((it) => ({ ...it, take: () => choose(it) })));
  }
  const members = mention ? things(["members"]).filter((it) => it.label.startsWith(mention[0].toLowerCase())) : [];
  offer(members.map((it) => ({ ...it, take: () => write(`${input.value.slice(0, mention.index)}<@${it.value}> `) })));
}

function offer(list, selected = 0) {
  [suggestions, current] = [list, selected];
  picker.replaceChildren(...list.map(({ label, description, take }, nth) => make("li",
    { id: `suggestion-${nth}`, role: "option", "aria-selected": nth === current, onclick: take },
    make("b", {}, label), make("span.under", {}, description))));
  picker.hidden = list.length === 0;
  picker.children[current]?.scrollIntoView({ block: "nearest" });
  input.ariaExpanded = !picker.hidden;
  input.setAttribute("aria-activedescendant", picker.children[current]?.id ?? "");
}

function write(text) {
  setChosen();
  input.value = text;
  input.focus();
  suggest();
}

function setChosen(command) {
  chosen = command;
  input.hidden = Boolean(command);
  byId("options").hidden = byId("chosen").hidden = !command;
  byId("options").replaceChildren();
  Object.assign(byId("slash"), command ? { textContent: "✕", ariaLabel: "Cancel" } : { textContent: "/", ariaLabel: "Commands" });
}

// A command without options is sent at once.
function choose(command) {
  write("");
  setChosen(command);
  byId("chosen").replaceChildren(make("span.mention", {}, command.label), " ", make("span.under", {}, command.description));
  const target = command.type === ON_USER ? { type: USER } : { menu: messageOptions() };
  for (const option of command.options ?? [{ name: "target", required: true, ...target }]) {
    const element = control(option);
    element.dataset.option = option.name;
    byId("options").append(field(element, { ...option, label: option.name }));
  }
  const first = form.querySelector("[data-option]");
  if (first) first.focus();
  else form.requestSubmit();
}

function control(option) {
  const { type, choices, min_value: min, max_value: max, min_length: minLength, max_length: maxLength } = option;
  if (option.menu) return menu({ options: option.menu });
  if (choices?.length) return menu({ options: choices.map(({ name, value }) => ({ label: name, value })) });
  if (LISTS[type]) return menu({ options: things(LISTS[type], option.channel_types) });
  if (type === BOOLEAN) return menu({ options: ["true", "false"].map((value) => ({ label: value, value })) });
  if (option.autocomplete) return completed(option.name);
  if (type === INTEGER || type === NUMBER) return make("input", { type: "number", step: type === NUMBER ? "any" : 1, min, max });
  return make("input", { minLength, maxLength, placeholder: type === ATTACHMENT ? "a file's name" : "" });
}

// A field for which the bot suggests values.
function completed(name) {
  const element = make("input");
  let timer;
  const take = (value) => {
    element.value = value;
    offer([]);
  };
  const ask = async () => {
    const asked = timer;
    const answer = element.isConnected && await post("say", { ...turn(), focused: name, wait_ms: 3000 });
    if (asked !== timer || document.activeElement !== element) return;
    offer(answer?.choices?.map((it) => ({ label: it.name, take: () => take(it.value) })) ?? []);
  };
  element.oninput = element.onfocus = () => {
    offer([]);
    clearTimeout(timer);
    timer = setTimeout(ask, TYPING_PAUSE_MS);
  };
  return element;
}

function turn() {
  const channel_id = byId("channel").value;
  if (!chosen) return { channel_id, content: input.value };
  const filled = [...form.querySelectorAll("[data-option]")].filter((it) => it.value !== "");
  const options = Object.fromEntries(filled.map((it) => [it.dataset.option, it.value]));
  return { channel_id, command: chosen.name, ...(chosen.type === SLASH ? { options } : options) };
}

form.onsubmit = async (event) => {
  event.preventDefault();
  const [sent, command] = [turn(), chosen];
  if (!command && input.value.startsWith("/") && suggestions.length) return suggestions[current].take();
  if (sent.content?.trim() === "") return;
  // The input is free for the next message at once. Options stay until they are accepted.
  const option = form.querySelector("[data-option]");
  if (!option) write("");
  if (!await (option ? submit(option, sent) : say(sent))) input.value ||= sent.content ?? "";
  else if (chosen && chosen === command) write("");
};

form.onkeydown = (event) => {
  const step = { ArrowDown: 1, ArrowUp: suggestions.length - 1 }[event.key];
  const isEnter = event.key === "Enter" && !event.shiftKey && !event.isComposing && !event.target.matches("button");
  if (suggestions.length && step !== undefined) offer(suggestions, (current + step) % suggestions.length);
  else if (suggestions.length && isEnter) suggestions[current].take();
  else if (suggestions.length && event.key === "Escape") offer([]);
  else if (chosen && event.key === "Escape") write("");
  else if (isEnter) form.requestSubmit();
  else return;
  event.preventDefault();
};

input.oninput = suggest;
byId("slash").onclick = () => write(chosen ? "" : "/");
// The suggestions close with the focus, so these must not take it.
picker.onmousedown = byId("send").onmousedown = (event) => event.preventDefault();
form.addEventListener("focusout", () => offer([]));

// As at Discord, typing needs no click into the input, whichever button has the focus.
const focusInput = () => (form.querySelector("[data-option]") ?? input).focus();
byId("modal").addEventListener("close", focusInput);
document.addEventListener("keydown", ({ key, ctrlKey, metaKey, target }) => {
  const isText = /^\S$/u.test(key) && !ctrlKey && !metaKey;
  if (isText && !byId("modal").open && !target.matches("input, select, textarea")) focusInput();
});
