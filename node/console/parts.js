// Small pieces that several views use.

import { h } from "./dom.js";
import { duration, rate } from "./format.js";
import { redraw } from "./redraw.js";

/** @typedef {[title: string, value: import("./dom.js").Child, level?: string]} Figure */

/** The text that was copied last, whose button says so for a moment. */
let copied = "";

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Without HTTPS, browsers only offer the older way.
    const area = document.createElement("textarea");
    area.value = text;
    (document.querySelector("dialog[open]") ?? document.body).append(area);
    area.select();
    document.execCommand("copy");
    area.remove();
  }
  copied = text;
  redraw();
  setTimeout(() => {
    copied = "";
    redraw();
  }, 1500);
}

/**
 * A button that copies a text.
 * @param {string} text
 * @param {string} [label]
 */
export function copyButton(text, label = "Copy") {
  return h("button", { type: "button", class: "copy", onclick: () => copy(text) }, copied === text ? "Copied" : label);
}

/**
 * A command for the terminal.
 * @param {string} text
 */
export function command(text) {
  return h("div", { class: "command" }, h("code", {}, text), copyButton(text));
}

/**
 * A message for views without data: why there is none, and what to do.
 * @param {string} title
 * @param {...import("./dom.js").Child} rest
 */
export function empty(title, ...rest) {
  return h("div", { class: "empty" }, h("p", { class: "title" }, title), ...rest);
}

/**
 * A problem in place of data.
 * @param {Error} error
 */
export function failure(error) {
  return h("p", { class: "failure", role: "alert" }, error.message);
}

/**
 * Stands for data that was not read yet.
 * @param {{ error?: Error }} poll
 * @param {string} text
 */
export function loading({ error }, text) {
  return error ? failure(error) : h("p", { class: "loading" }, text);
}

/** Stands for a figure that cannot be read. */
export function unknown() {
  return h("span", { class: "unknown" }, "unknown");
}

/** Sentences about data that is missing. @param {string[]} texts */
export function notices(texts) {
  return texts.length > 0 && h("p", { class: "notice", role: "status" }, texts.join(" "));
}

/** Says that the data of a view is old. @param {import("./poll.js").Poll<any>} poll */
export function staleNotice({ isStale, error, at }) {
  return notices(isStale ? [`These figures are ${duration((performance.now() - at) / 1000)} old: ${error?.message ?? "there is no response"}.`] : []);
}

/** A row of cards. @param {Figure[]} all */
export function figures(all) {
  return h("div", { class: "figures" }, all.map(([title, value, level]) => h("div", { class: "card", role: "group", "aria-label": title }, h("small", {}, title), h("strong", { class: level }, value))));
}

/**
 * The last rate, with a line through those before it.
 * @param {number[]} rates
 * @param {boolean} isKnown
 */
export function rateCell(rates, isKnown) {
  if (!isKnown) return unknown();
  return h("span", { class: "rate" }, sparkline(rates), h("span", {}, rates.length > 0 ? rate(rates[rates.length - 1]) : "..."));
}

/**
 * A line through the last values.
 * @param {number[]} values
 */
export function sparkline(values) {
  const [width, height] = [96, 22];
  const top = Math.max(...values, 1);
  const step = width / Math.max(values.length - 1, 1);
  const points = values.map((value, index) => `${(index * step).toFixed(1)} ${(height - 2 - (value / top) * (height - 4)).toFixed(1)}`);
  return h("svg", { class: "sparkline", viewBox: `0 0 ${width} ${height}`, "aria-hidden": "true" },
    values.length > 1 && h("path", { d: `M${points.join("L")}` }));
}
