// The lines above the list of messages: whether it is live, how the filter was understood, and how much was searched.

import { cluster } from "./data.js";
import { h } from "./dom.js";
import { count, counted, fullTime } from "./format.js";
import { hasStart } from "./selection.js";
import { longWaiting } from "./transactions.js";

/** @typedef {import("./message-list.js").MessageList} MessageList */

/**
 * Whether new messages arrive, as a text and a class.
 * @param {MessageList} list
 * @param {boolean} isStale whether the topic could not be read lately
 */
function liveness({ tail, down, history: read, error, isPaused, pending, selection }, isStale) {
  if (isPaused && pending.length > 0) return [`${counted(pending.length, "new message")} ↑`, "paused"];
  if (isStale || cluster.isStale || tail?.error || (error && !read) || read?.sources.length === 0) return ["Not live", "off"];
  if (isPaused) return ["Paused", "paused"];
  if (down.length > 0) return ["Partly live", "partly"];
  if (longWaiting(selection.topic, selection.partition) > 0) return ["Waiting", "partly"];
  return tail?.isConnected ? ["Live", "on"] : ["Connecting", "off"];
}

/** @param {MessageList} list */
function terms({ filter }) {
  const alternatives = filter.explain();
  if (alternatives.length === 0) return null;
  const warnings = new Set(alternatives.flat().map(({ warning }) => warning).filter(Boolean));
  return h("div", { class: "terms", role: "group", "aria-label": "How the filter was understood" },
    alternatives.map((conditions, alternative) => conditions.map(({ text, isMissing }, index) => [
      alternative + index > 0 && h("span", {}, index === 0 ? " or " : " and "),
      h("bdi", { class: `term ${isMissing ? "missing" : ""}` }, text),
    ])),
    [...warnings].map((warning) => h("span", { class: "warning" }, ` ${warning}`)));
}

/**
 * @param {MessageList} list
 * @param {{ isStale: boolean, liveAddress: string, pause: (isPaused: boolean) => void }} view
 */
export function messageStatus(list, { isStale, liveAddress, pause }) {
  const { rows, isPaused, isLoading, selection, history: read, skipped, tail, arrived } = list;
  const isFiltered = selection.filter !== "";
  const [text, state] = liveness(list, isStale);
  const start = selection.time === null ? `offset ${count(selection.offset ?? 0)}` : fullTime(selection.time).replace(/\.000$/, "");
  return h("div", { class: "status" },
    hasStart(selection) ? [h("a", { class: "button", href: liveAddress }, "Back to live"), h("span", {}, `From ${start}, oldest first`)]
      : h("button", { type: "button", class: `live ${state}`, onclick: () => pause(!isPaused) }, h("span", { class: "light", "aria-hidden": "true" }), text),
    isFiltered && read && h("span", { role: "status" }, `${count(rows.length)} found in ${count(read.scanned + arrived)} of ${read.isEstimate ? "about " : ""}${counted(read.total + arrived + skipped + longWaiting(selection.topic, selection.partition), "message")}`),
    isFiltered && isLoading && read && h("button", { type: "button", onclick: () => list.stopSearch() }, "Stop"),
    isFiltered && !isLoading && list.hasMore && h("button", { type: "button", onclick: () => list.loadMore() }, "Search on"),
    skipped > 0 && h("span", { class: "warning" }, `${counted(skipped, "message")} skipped: too many at a time`),
    tail?.error && h("span", { class: "warning" }, tail.error.message),
    terms(list));
}
