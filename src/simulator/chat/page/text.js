// Draws the common part of Discord's Markdown. It builds elements, and never parses HTML.

import { make, things } from "./shared.js";

const RULES = [
  [/\\([^\w\s])/, (sign) => sign],
  [/```(?:[\w+-]*\n)?([^]+?)```\n?/, (code) => make("pre", {}, code)],
  [/`([^`]+)`/, (code) => make("code", {}, code)],
  [/\*\*([^]+?)\*\*(?!\*)/, (text) => make("b", {}, spans(text))],
  [/__([^]+?)__/, (text) => make("u", {}, spans(text))],
  [/~~([^]+?)~~/, (text) => make("s", {}, spans(text))],
  [/\*([^\s*][^*\n]*)\*/, (text) => make("i", {}, spans(text))],
  [/\b_([^_\n]+)_\b/, (text) => make("i", {}, spans(text))],
  [/^#{1,3} (.+)/m, (text) => make("b.heading", {}, spans(text))],
  [/^-# (.+)/m, (text) => make("span.under", {}, spans(text))],
  [/^> (.+)/m, (text) => make("span.quoted", {}, spans(text))],
  [/\[([^\]\n]+)\]\(<?(https?:[^\s)>]+)>?\)/, (text, url) => link(url, text)],
  [/(https?:\/\/[^\s<>]*[^\s<>.,:;"')])/, (url) => link(url, url)],
  [/<([@#])[!&]?(\d+)>/, (sign, id) => make("span.mention", {}, nameOf(id) ?? sign + id)],
  [/<a?(:\w+:)\d+>/, (name) => name],
  [/<t:(\d+)(?::\w)?>/, (seconds) => new Date(seconds * 1000).toLocaleString()],
].map(([pattern, draw]) => [new RegExp(pattern, `${pattern.flags}g`), draw]);

/** @param {string} [text] */
export const prose = (text) => text && make("div.prose", {}, spans(String(text)));

/** @param {string} id of a member, a role or a channel */
export const nameOf = (id) => things(["members", "roles", "channels"]).find((it) => it.value === id)?.label;

/** @param {string} [url] becomes a link only if it is one to the web */
export function link(url, text, classes = "") {
  if (!/^https?:\/\//.test(url)) return make(`span${classes}`, {}, text);
  return make(`a${classes}`, { href: url, title: url, target: "_blank", rel: "noreferrer" }, text);
}

function spans(text) {
  const parts = [];
  for (let at = 0; ;) {
    let first;
    for (const [pattern, draw] of RULES) {
      pattern.lastIndex = at;
      const found = pattern.exec(text);
      if (found && (!first || found.index < first.found.index)) first = { found, draw };
    }
    if (!first) return [...parts, text.slice(at)];
    parts.push(text.slice(at, first.found.index), first.draw(...first.found.slice(1)));
    at = first.found.index + first.found[0].length;
  }
}
