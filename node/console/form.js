// Fields of forms. Each edits one property of an object.

import { h } from "./dom.js";
import { drawNow } from "./redraw.js";

/** @param {Record<string, any>} state @param {string} name */
function bound(state, name) {
  const change = (/** @type {any} */ event) => {
    state[name] = event.target.value;
    // At once, because Enter has no effect while the button of the form is still disabled.
    drawNow();
  };
  return { id: name, value: state[name], oninput: change };
}

/**
 * An input with its label. With `rows`, it has several lines.
 * @param {Record<string, any>} state
 * @param {string} name
 * @param {string} label
 * @param {Record<string, any>} [props] of the input, and a `hint` beside the label
 */
export function field(state, name, label, { hint, ...props } = {}) {
  return h("div", { key: name, class: "field" },
    h("label", { for: name }, label, hint && [" ", h("small", {}, hint)]),
    h(props.rows ? "textarea" : "input", { autocomplete: "off", spellcheck: "false", ...bound(state, name), ...props }));
}

/**
 * A list to choose from, with its label.
 * @param {Record<string, any>} state
 * @param {string} name
 * @param {string} label
 * @param {[value: string, text: string][]} options
 */
export function choice(state, name, label, options) {
  return h("div", { key: name, class: "field" },
    h("label", { for: name }, label),
    h("select", bound(state, name), options.map(([value, text]) => h("option", { value }, text))));
}

/** An input for a local time. @param {Record<string, any>} state @param {string} name */
export function timeField(state, name) {
  return field(state, name, "Time", { type: "datetime-local", step: 1, hint: Intl.DateTimeFormat().resolvedOptions().timeZone });
}

/** The time of a `timeField`. @param {string} text */
export function chosenTime(text) {
  const at = new Date(text);
  if (!(at.getTime() >= 0)) throw new Error("choose a date and a time");
  return at;
}

/**
 * The options for a partition.
 * @param {number} partitions
 * @returns {[string, string][]}
 */
export function partitionOptions(partitions) {
  return Array.from({ length: partitions }, (_, partition) => [String(partition), `Partition ${partition}`]);
}
