// What all parts of the page use: the guild, elements, and requests.

/** The guild as the simulator last showed it. */
export const guild = { channels: [], roles: [], members: [] };

/** @param {string} id */
export const byId = (id) => document.getElementById(id);

/**
 * An element such as `p.hint`. Strings become text, never HTML, and empty children are left out.
 * @param {string} name
 * @param {object} [properties]
 */
export function make(name, properties, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes);
  element.append(...children.flat(Infinity).filter(Boolean));
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null) continue;
    if (key.includes("-")) element.setAttribute(key, value);
    else element[key] = value;
  }
  return element;
}

const drawn = new WeakMap();

/**
 * Draws an element's children only if their data has changed, so that they keep the focus.
 * @param {Element} element
 * @param {() => Node[]} draw
 */
export function redraw(element, data, draw) {
  const text = JSON.stringify(data);
  if (drawn.get(element) !== text) element.replaceChildren(...draw());
  drawn.set(element, text);
}

export const asJson = (value) => make("pre.json", {}, JSON.stringify(value, null, 2));

/** @param {() => Node | Node[]} draw may throw, because a bot can send anything */
export function orJson(value, draw) {
  try {
    return draw();
  } catch {
    return asJson(value);
  }
}

/**
 * The guild's members, roles or channels, as options of a menu.
 * @param {string[]} lists
 * @param {number[]} [types] of channels
 */
export function things(lists, types) {
  return lists.flatMap((list) => guild[list].filter((it) => !types?.length || types.includes(it.type)).map((it) => {
    const { id, name, username } = it.user ?? it;
    const label = `${list === "channels" ? "#" : "@"}${(name ?? username).replace(/^@/, "")}`;
    return { value: id, label, description: id === guild.owner_id ? "you" : it.user?.bot && "bot" };
  }));
}

/**
 * Returns the simulator's answer. A refusal returns nothing, and is shown in `problem`.
 * @param {string} path
 */
export async function post(path, body, problem = byId("problem")) {
  problem.textContent = "";
  try {
    const response = await fetch(`/simulator/${path}`, { method: "POST", body: JSON.stringify(body) });
    const answer = response.status === 204 ? {} : await response.json();
    if (response.ok) return answer;
    problem.textContent = answer.message;
  } catch {
    problem.textContent = "the simulator does not answer";
  }
}

const sending = new WeakSet();

/**
 * Sends a form that stays open until the simulator accepts it. Meanwhile, a second click or Enter sends nothing.
 * @param {Element} form or one of its fields
 * @param {object} turn
 */
export async function submit(form, turn, problem) {
  if (sending.has(form)) return undefined;
  sending.add(form);
  const answer = await say(turn, problem);
  sending.delete(form);
  return answer;
}

/** The turns that this tab has begun. Only their modals open by themselves. */
export const ownTurns = new Set();

/** @param {object} turn a body for `POST /simulator/say` */
export async function say(turn, problem) {
  const answer = await post("say", { ...turn, wait_ms: 0, quiet_ms: 0 }, problem);
  if (answer) {
    ownTurns.add(answer.id);
    document.dispatchEvent(new Event("said"));
  }
  return answer;
}
