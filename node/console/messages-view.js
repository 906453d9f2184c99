// The messages of a topic: newest first and live, or from a time or an offset on, with a filter and the chosen message.

import { get, topicPath } from "./api.js";
import { keyText, preview } from "./content.js";
import { ask } from "./dialogs.js";
import { h } from "./dom.js";
import { download } from "./download.js";
import { choice, chosenTime, field, partitionOptions, timeField } from "./form.js";
import { count, fullTime, shellWord, time } from "./format.js";
import { hasNullValue, isTombstone } from "./headers.js";
import { hiddenMessages, mayHaveHoles } from "./holes.js";
import { MessageList, ROWS_MAX } from "./message-list.js";
import { messageStatus } from "./message-status.js";
import { drawMessage, showMessage } from "./message.js";
import { command, empty, failure } from "./parts.js";
import { Poll } from "./poll.js";
import { redraw } from "./redraw.js";
import { address } from "./router.js";
import { hasStart, selectionOf } from "./selection.js";
import { downNotice, topicHeading } from "./topic-heading.js";
import { longWaiting, waitingNotice } from "./transactions.js";

/** @typedef {import("./message-list.js").Row} Row */
/** @typedef {import("./selection.js").Selection} Selection */
/** @typedef {{ partition: number, offset: number }} Position */

/** A filter begins after this pause in typing, in milliseconds. */
const TYPING_MS = 300;
/** How long a new row is marked, in milliseconds. */
const FRESH_MS = 1500;
/** Rows that are drawn above and below the visible ones. */
const MARGIN_ROWS = 8;

const isNarrow = matchMedia("(max-width: 760px)");

/** @type {MessageList | null} */
let list = null;
/** @type {Position | null} */
let chosen = null;
let typed = "";
let timer = 0;
/** The element that scrolls. @type {HTMLElement | null} */
let scroller = null;

/** Notices partitions that fail or return. @type {Poll<import("./types.d.ts").Topic>} */
const watch = new Poll(async (signal) => {
  const watched = list;
  if (!watched || (watched.isLoading && !watched.description)) return undefined;
  const description = await get(topicPath(watched.selection.topic), signal);
  if (watched !== list) return undefined;
  if (watched.isOutdated(description)) reopen(watched.selection);
  else await watched.update(description);
  return description;
}, 1);

function rowHeight() {
  return isNarrow.matches ? 54 : 30;
}

/**
 * The address of the list, or of a message beside it.
 * @param {Position | null} message
 * @param {Partial<Selection>} [changes]
 */
function link(message, changes) {
  if (!list) return "#/topics";
  const { topic, ...query } = { ...list.selection, ...changes };
  return address(message ? ["topics", topic, message.partition, message.offset] : ["topics", topic], query);
}

/** @param {Selection} selection */
function reopen(selection) {
  list?.close();
  list = new MessageList(selection);
  if (scroller) scroller.scrollTop = 0;
}

/** @param {Selection} selection */
function show(selection) {
  if (JSON.stringify(list?.selection) === JSON.stringify(selection)) return;
  reopen(selection);
  watch.reset();
}

/** @param {string} text */
function type(text) {
  typed = text;
  clearTimeout(timer);
  timer = setTimeout(applyFilter, TYPING_MS);
  redraw();
}

function applyFilter() {
  if (!list) return;
  show({ ...list.selection, filter: typed.trim() });
  history.replaceState(null, "", link(chosen));
  redraw();
}

function scrolled() {
  if (!list || !scroller) return;
  const isAtTop = scroller.scrollTop < rowHeight() / 2;
  if (list.isPaused === isAtTop) list.pause(!isAtTop);
  if (scroller.scrollTop + scroller.clientHeight > scroller.scrollHeight - 20 * rowHeight()) list.loadMore();
  redraw();
}

/** @param {boolean} isPaused */
function pause(isPaused) {
  list?.pause(isPaused);
  if (!isPaused && scroller) scroller.scrollTop = 0;
}

/** Asks for a time or an offset. @param {MessageList} shown */
function goTo({ selection, description }) {
  const partitions = description?.partitions.length ?? 1;
  const now = fullTime(selection.time ?? Date.now()).slice(0, 19).replace(" ", "T").replace(/:00$/, "");
  const form = { by: selection.offset === null ? "time" : "offset", time: now, offset: String(selection.offset ?? ""), partition: String(selection.partition ?? 0) };
  ask({
    title: "Go to a time or an offset",
    text: () => [
      choice(form, "by", "Show the messages from", [["time", "a time"], ["offset", "an offset"]]),
      form.by === "time" ? timeField(form, "time") : h("div", { class: "fields" },
        choice(form, "partition", "In", partitionOptions(partitions)), field(form, "offset", "Offset", { inputmode: "numeric" })),
    ],
    action: "Go",
    run: async () => {
      const digits = form.offset.replace(/[\s,_]/g, "");
      if (form.by === "offset" && !/^\d{1,15}$/.test(digits)) throw new Error(`“${form.offset}” is no offset`);
      location.hash = link(null, form.by === "time" ? { time: chosenTime(form.time).getTime(), offset: null } : { time: null, offset: Number(digits), partition: Number(form.partition) });
    },
  });
}

/** @param {Row} row */
function content(row) {
  if (isTombstone(row.message)) return h("i", { class: "deleted" }, "key deleted");
  if (hasNullValue(row.message)) return h("i", {}, "null");
  const tokens = (row.line ??= preview(row.message));
  return tokens.length === 1 && tokens[0].text === "" ? h("i", {}, "empty") : tokens.map(({ kind, text }) => (kind === "key" || kind === "sign" ? h("span", { class: kind }, text) : text));
}

/** @param {Row} row @param {number} index */
function drawRow(row, index) {
  const { message, at } = row;
  const { partition, offset, timestamp_ms: stamp } = message;
  const isChosen = chosen?.partition === partition && chosen.offset === offset;
  const key = keyText(message);
  const height = rowHeight();
  return h("a", {
    key: `${partition}:${offset}`,
    class: `row ${performance.now() - at < FRESH_MS && at > 0 ? "fresh" : ""}`,
    href: link(message),
    "aria-current": isChosen ? "true" : null,
    style: { transform: `translateY(${index * height}px)`, height: `${height}px` },
  },
    h("span", { class: "time" }, time(stamp)),
    h("span", { class: "position" }, `${partition}:${offset}`),
    h("span", { class: "key" }, key === null ? "" : h("bdi", {}, key)),
    h("span", { class: `value ${message.value_base64 === undefined ? "" : "binary"}` }, h("bdi", {}, content(row))));
}

/** Why the list has no rows. @param {MessageList} shown */
function withoutRows({ isLoading, hasMore, error, down, description, selection }) {
  if (error) return null;
  if (isLoading) return h("p", { class: "hint end" }, selection.filter ? "Searching ..." : "Reading the messages ...");
  if (hasMore) return empty("No message found so far");
  if (down.length > 0) return empty("No message found in the partitions that can be read");
  if (hiddenMessages("waiting", watch.value?.compaction, selection.partition) > 0) return empty("No message found before the open transaction");
  if (selection.filter) return empty("No message matches the filter", !hasStart(selection) && h("p", {}, "New ones appear here as soon as they are published."));
  if (hasStart(selection)) return empty("No message is stored from there on");
  const place = selection.partition === null ? "topic" : "partition";
  const hadMessages = description?.partitions.some(({ partition, high_watermark: end }) => end && (selection.partition ?? partition) === partition);
  return empty(hadMessages ? `The messages of this ${place} were deleted` : `This ${place} has no messages yet`,
    h("p", {}, "New ones appear here as soon as they are published:"), command(`hcube publish ${shellWord(selection.topic)} 'hello'`));
}

/** The text below the last row. @param {MessageList} shown */
function endText({ rows, isLoading, history: read, down, selection, error }) {
  if (isLoading) return "Reading ...";
  if (!read?.isComplete) return rows.length >= ROWS_MAX ? `The page keeps ${count(ROWS_MAX)} rows. Filter, or go to a time, to see others.` : "";
  if (error || down.length > 0 || (hasStart(selection) && longWaiting(selection.topic, selection.partition) > 0)) return "";
  return hasStart(selection) ? "No newer message was stored when this list was read." : "No older message is stored.";
}

/** @param {MessageList} shown */
function drawRows(shown) {
  const { rows, selection } = shown;
  const height = rowHeight();
  const first = Math.max(0, Math.floor((scroller?.scrollTop ?? 0) / height) - MARGIN_ROWS);
  const visible = rows.slice(first, first + Math.ceil(innerHeight / height) + 2 * MARGIN_ROWS);
  const hasDates = visible.some(({ message }) => time(message.timestamp_ms).includes(" "));
  const mounted = (/** @type {HTMLElement} */ element) => (scroller = element);
  return h("div", { key: "rows", class: `frame ${hasDates ? "dated" : ""}` },
    h("div", { class: "titles", "aria-hidden": "true" }, h("span", {}, "Time"), h("span", { title: "Partition and offset" }, "Position"), h("span", { class: "key" }, "Key"), h("span", { class: "value" }, "Value")),
    h("div", { class: "rows", tabindex: 0, role: "region", "aria-label": `Messages, ${hasStart(selection) ? "oldest" : "newest"} first`, onscroll: scrolled, mounted },
      h("div", { class: "sheet", style: { height: `${rows.length * height}px` } }, visible.map((row, index) => drawRow(row, first + index))),
      rows.length === 0 ? withoutRows(shown) : h("p", { class: "hint end" }, endText(shown).replace("message", selection.filter ? "match" : "message"))));
}

/** @param {MessageList} shown */
function toolbar(shown) {
  const { partition } = shown.selection;
  /** @param {any} event */
  const choose = ({ target: { value } }) => (location.hash = link(null, { partition: value === "" ? null : Number(value), filter: typed.trim(), offset: null }));
  const save = () => {
    applyFilter();
    download({ ...shown.selection, filter: typed.trim() });
  };
  const partitions = shown.description?.partitions.length ?? 0;
  return h("div", { class: "toolbar" },
    h("input", { type: "search", "aria-label": "Filter messages", placeholder: "Filter   /   such as  alaska  mag>=4  key=NZ", value: typed, spellcheck: "false", oninput: (/** @type {any} */ event) => type(event.target.value) }),
    partitions > 1 && h("select", { key: "partition", "aria-label": "Partition", onchange: choose, value: String(partition ?? "") },
      [["", "All partitions"], ...partitionOptions(partitions)].map(([value, text]) => h("option", { value }, text))),
    h("button", { key: "go", type: "button", onclick: () => goTo(shown) }, "Time or offset ..."),
    h("button", { key: "download", type: "button", onclick: save }, "Download"));
}

export default {
  /** @param {import("./router.js").Route} route */
  title: ({ parts }) => parts.slice(1).join("/"),
  polls: [watch],

  /** @param {import("./router.js").Route} route */
  open({ parts: [, topic, partition, offset], query }) {
    clearTimeout(timer);
    chosen = /^\d+ \d+$/.test(`${partition} ${offset}`) ? { partition: Number(partition), offset: Number(offset) } : null;
    show(selectionOf(topic, query));
    typed = list?.selection.filter ?? "";
    showMessage(topic, chosen, list?.rows.map(({ message }) => message) ?? []);
  },

  close() {
    list?.close();
    showMessage("", null, []);
    [list, chosen, scroller] = [null, null, null];
  },

  /** @param {KeyboardEvent} event */
  press({ key }) {
    const step = { j: 1, k: -1 }[key];
    if (key === "p") pause(!list?.isPaused);
    if (key === "Escape" && chosen) location.hash = link(null);
    if (!step || !list) return;
    const at = list.rows.findIndex(({ message }) => message.partition === chosen?.partition && message.offset === chosen.offset);
    const next = list.rows[at < 0 ? 0 : at + step];
    if (!next) return;
    const top = list.rows.indexOf(next) * rowHeight();
    if (scroller && (top < scroller.scrollTop || top > scroller.scrollTop + scroller.clientHeight - rowHeight())) scroller.scrollTop = top - rowHeight();
    location.hash = link(next.message);
  },

  draw() {
    if (!list) return null;
    const { topic } = list.selection;
    if ([list.error, watch.error].some((error) => /** @type {any} */ (error)?.code === "unknown-topic")) return empty(`There is no topic ${topic}`, h("a", { href: "#/topics" }, "Show all topics"));
    return h("div", { class: `messages ${chosen ? "split" : ""}` },
      h("div", { class: "top" },
        topicHeading(topic, "messages"),
        toolbar(list),
        messageStatus(list, { isStale: watch.isStale, liveAddress: link(null, { time: null, offset: null }), pause }),
        downNotice(list.down, "Their messages are missing in this list."),
        waitingNotice(list.selection, longWaiting(topic, list.selection.partition), "The list ends before it."),
        list.error && failure(new Error(`The messages cannot be read: ${list.error.message}`))),
      drawRows(list),
      chosen && drawMessage(link(null), mayHaveHoles(list.description)));
  },
};
