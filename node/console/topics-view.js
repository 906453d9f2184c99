// The list of topics, with their messages and rates.

import { groups as allGroups, topics } from "./data.js";
import { h } from "./dom.js";
import { bytes, count, duration, rate } from "./format.js";
import { command, empty, failure, sparkline } from "./parts.js";
import { redraw } from "./redraw.js";
import { address } from "./router.js";

/** @typedef {import("./types.d.ts").TopicSummary} TopicSummary */

/** Samples of each topic for its rate and line. */
const SAMPLES_MAX = 40;
/** Topics in the list. The filter finds the others. */
const ROWS_MAX = 500;

/** The number of messages ever published, at several times. @type {Map<string, { at: number, total: number }[]>} */
const samples = new Map();
let filter = "";

/** @param {TopicSummary} topic */
function published({ offsets }) {
  return (offsets ?? []).reduce((sum, { high_watermark: end }) => sum + end, 0);
}

/** Takes one sample of each topic from the newest list. */
function sample() {
  for (const topic of topics.value ?? []) {
    const taken = samples.get(topic.name) ?? [];
    if (taken.at(-1)?.at === topics.at) return;
    taken.push({ at: topics.at, total: published(topic) });
    samples.set(topic.name, taken.slice(-SAMPLES_MAX));
  }
}

/**
 * Messages a second between each two samples.
 * @param {{ at: number, total: number }[]} taken
 */
export function rates(taken) {
  return taken.slice(1).map(({ at, total }, index) => Math.max(0, (total - taken[index].total) / ((at - taken[index].at) / 1000)));
}

/** @param {TopicSummary} topic */
function row(topic) {
  const { name, partitions, retention, offsets = [] } = topic;
  const groups = topic.groups + (allGroups.value ?? []).filter((group) => group.kind === "kafka" && group.topic === name).length;
  const stored = offsets.reduce((sum, { start_offset: start, high_watermark: end }) => sum + end - start, 0);
  const speeds = rates(samples.get(name) ?? []);
  const kept = [retention.age_ms !== null && duration(retention.age_ms / 1000), retention.bytes !== null && bytes(retention.bytes)].filter(Boolean);
  return h("tr", { key: name },
    h("th", { scope: "row" }, h("a", { href: address(["topics", name]) }, name)),
    h("td", { class: "number", "data-label": "Messages" }, count(stored)),
    h("td", { class: "number rate", "data-label": "Published" }, sparkline(speeds), h("span", {}, speeds.length ? rate(speeds.at(-1) ?? 0) : "")),
    h("td", { class: "number", "data-label": "Partitions" }, count(partitions)),
    h("td", { class: "number", "data-label": "Groups" }, groups > 0 ? h("a", { href: address(["groups", name]) }, count(groups)) : "0"),
    h("td", { "data-label": "Kept" }, kept.length ? kept.join(", ") : "for ever"));
}

export default {
  title: () => "Topics",
  polls: [topics],
  /** @param {import("./router.js").Route} route */
  open({ query }) {
    filter = query.get("filter") ?? "";
  },
  close() {
    samples.clear();
  },
  draw() {
    sample();
    const all = topics.value;
    if (!all) return topics.error ? failure(topics.error) : h("p", { class: "loading" }, "Reading the topics ...");
    if (all.length === 0) {
      return empty("There are no topics yet", h("p", {}, "Create the first one:"), command("hcube topic create orders --partitions 4"), command("hcube publish orders 'one book'"));
    }
    const found = all.filter(({ name }) => name.toLowerCase().includes(filter.toLowerCase()));
    return h("div", { class: "list" },
      h("div", { class: "heading" },
        h("h1", {}, "Topics"),
        h("input", { type: "search", "aria-label": "Filter topics", placeholder: "Filter   /", value: filter, oninput: (/** @type {any} */ event) => {
          filter = event.target.value;
          history.replaceState(null, "", address(["topics"], { filter }));
          redraw();
        } })),
      h("table", {},
        h("thead", {}, h("tr", {}, ["Topic", "Messages", "Published", "Partitions", "Groups", "Kept"].map((name, index) =>
          h("th", { scope: "col", class: index > 0 && index < 5 ? "number" : null }, name)))),
        h("tbody", {}, found.slice(0, ROWS_MAX).map(row))),
      found.length === 0 && h("p", { class: "hint" }, `No topic contains “${filter}”.`),
      found.length > ROWS_MAX && h("p", { class: "hint" }, `${count(ROWS_MAX)} of ${count(found.length)} topics. Filter to find the others.`));
  },
};
