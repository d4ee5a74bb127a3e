// Draws embeds, buttons, select menus and modals. Anything else is shown as JSON.

import { asJson, byId, make, orJson, say, submit, things } from "./shared.js";
import { link, prose } from "./text.js";

// Discord's types of components.
const [ROW, BUTTON, SELECT, INPUT, SECTION, TEXT, SEPARATOR, CONTAINER, LABEL] = [1, 2, 3, 4, 9, 10, 14, 17, 18];
const [RADIO_GROUP, CHECKBOX_GROUP, CHECKBOX] = [21, 22, 23];
const LISTS = { 5: ["members"], 6: ["roles"], 7: ["members", "roles"], 8: ["channels"] };
const STYLES = { 1: "primary", 3: "success", 4: "danger" };

/** @returns {HTMLElement} Images are links, because the page loads nothing from other servers. */
export function embed({ title, url, description, color, author, fields, footer, timestamp, image, thumbnail, ...rest }) {
  const unknown = Object.entries(rest).filter(([key, value]) => key !== "type" && value);
  const field = (it) => make(it.inline ? "div.inline" : "div", {}, make("dt", {}, prose(it.name)), make("dd", {}, prose(it.value)));
  const foot = [footer?.text, timestamp && new Date(timestamp).toLocaleString()].filter(Boolean).join(" · ");
  return card(color,
    author && link(author.url, author.name, ".under"),
    title && make("b", {}, url ? link(url, title) : prose(title)),
    prose(description),
    fields?.length && make("dl.fields", {}, fields.map(field)),
    [image, thumbnail].map((it) => it?.url && make("p.quote", {}, "Image: ", link(it.url, it.url))),
    foot && make("p.under", {}, foot),
    unknown.length && asJson(Object.fromEntries(unknown)));
}

function card(color, ...children) {
  const element = make("div.embed", {}, children);
  if (color) element.style.borderColor = `#${color.toString(16).padStart(6, "0")}`;
  return element;
}

/** @param {string} messageId */
export function component(it, messageId) {
  const children = () => it.components.map((child) => component(child, messageId));
  const use = (values) => say({ custom_id: it.custom_id, message_id: messageId, values });
  switch (LISTS[it.type] ? SELECT : it.type) {
    case ROW: return make("div.controls", {}, children());
    case CONTAINER: return card(it.accent_color, children());
    case SECTION: return make("div.controls", {}, make("div.stack", {}, children()), component(it.accessory, messageId));
    case TEXT: return prose(it.content);
    case SEPARATOR: return make("hr");
    case BUTTON:
      if (it.url) return link(it.url, `${caption(it)} ↗`, ".button.secondary");
      if (!it.custom_id) return asJson(it);
      return make(`button.button.${STYLES[it.style] ?? "secondary"}`, { disabled: it.disabled, onclick: () => use() }, caption(it));
    case SELECT: {
      const element = menu(it);
      const send = () => use(valueOf(element));
      if (element.matches("select")) element.onchange = () => (element.value || it.min_values === 0) && send();
      else element.append(make("button.button.secondary", { onclick: send }, "Choose"));
      return element;
    }
    default: return asJson(it);
  }
}

const caption = ({ emoji, label }) => [emoji?.id ? `:${emoji.name}:` : emoji?.name, label].filter(Boolean).join(" ");

/** @returns {HTMLElement} a select menu, or checkboxes if several options can be chosen */
export function menu({ type, options, channel_types, default_values, max_values, placeholder, disabled }) {
  const all = LISTS[type] ? things(LISTS[type], channel_types) : options;
  const isChosen = (it) => it.default || default_values?.some(({ id }) => id === it.value);
  if (max_values > 1 || type === CHECKBOX_GROUP) {
    const box = (it) => make("input", { type: "checkbox", value: it.value, checked: isChosen(it) });
    const boxes = all.map((it) => make("label", {}, box(it), " ", caption(it)));
    return make("fieldset.controls", { disabled }, placeholder && make("legend.under", {}, placeholder), boxes);
  }
  const option = (it) => make("option", { value: it.value, selected: isChosen(it) }, caption(it), it.description && ` (${it.description})`);
  const empty = make("option", { value: "" }, placeholder ?? "Choose…");
  return make("select", { disabled, title: empty.text }, empty, all.map(option));
}

function valueOf(control) {
  if (control.matches("select, fieldset")) return [...control.querySelectorAll(":checked")].map((it) => it.value).filter(Boolean);
  return control.type === "checkbox" ? control.checked : control.value;
}

/** @param {HTMLElement} control gets a label and a description */
export function field(control, { label, description, required }) {
  control.required = Boolean(required);
  const title = make("b", {}, label, !required && make("small", {}, " optional"));
  return make(control.matches("fieldset") ? "div.field" : "label.field", {}, title, control, description && make("small", {}, description));
}

function modalPart(it, { label, description } = it) {
  if (it.type === ROW) return it.components.map((child) => modalPart(child));
  if (it.type === LABEL) return modalPart(it.component, it);
  if (it.type === TEXT) return prose(it.content);
  let control;
  if (it.type === INPUT) {
    const { value, placeholder, min_length: minLength, max_length: maxLength } = it;
    control = make(it.style === 2 ? "textarea" : "input", { value, placeholder, minLength, maxLength, rows: 4 });
  } else if (it.type === CHECKBOX) control = make("input", { type: "checkbox", checked: it.default });
  else if (LISTS[it.type] || [SELECT, RADIO_GROUP, CHECKBOX_GROUP].includes(it.type)) control = menu(it);
  else return asJson(it);
  control.dataset.field = it.custom_id;
  return field(control, { label, description, required: it.type !== CHECKBOX && it.required !== false });
}

/** @param {{ custom_id: string, title: string, components: object[] }} modal */
export function openModal(modal) {
  const [dialog, problem] = [byId("modal"), make("p.bad", { role: "alert" })];
  const onsubmit = async (event) => {
    event.preventDefault();
    const fields = Object.fromEntries([...dialog.querySelectorAll("[data-field]")].map((it) => [it.dataset.field, valueOf(it)]));
    if (await submit(event.target, { custom_id: modal.custom_id, fields }, problem)) dialog.close();
  };
  dialog.replaceChildren(make("form.stack", { onsubmit },
    make("h2", { id: "modal-title" }, modal.title),
    orJson(modal, () => modal.components.map((it) => modalPart(it))),
    problem,
    make("div.controls.end", {},
      make("button.button", { type: "button", onclick: () => dialog.close() }, "Cancel"),
      make("button.button.primary", {}, "Submit"))));
  dialog.showModal();
}
