// One message: its key, headers and value, and what can be done with it.

import { get, messagesPath, topicPath } from "./api.js";
import { bytesText, decodeBase64, hexDump, keyText, layoutJson, visible } from "./content.js";
import { h } from "./dom.js";
import { bytes, count, counted, duration, fullTime, shellWord } from "./format.js";
import { hasNullValue, isTombstone, ownHeaders, producerTime } from "./headers.js";
import { History } from "./history.js";
import { wasCompacted } from "./holes.js";
import { command, copyButton } from "./parts.js";
import { redraw } from "./redraw.js";
import { may } from "./rights.js";
import { address } from "./router.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {{ partition: number, offset: number }} Position */

/** Bytes that are shown of a value that is no text, and characters of a text. */
const DUMP_BYTES_MAX = 2048;
const TEXT_LENGTH_MAX = 200_000;
/** Headers that are shown, and characters of each. */
const HEADERS_MAX = 200;
const HEADER_LENGTH_MAX = 2000;

let topic = "";
/** @type {Position | null} */
let position = null;
/** @type {Message | null} */
let message = null;
let failure = "";
/** The offsets of the messages before and after it in a topic with holes, once they were requested. @type {{ before: number, after: number } | null} */
let neighbours = null;

/**
 * Chooses the message to show. It is read unless the page has it.
 * @param {string} name
 * @param {Position | null} chosen
 * @param {Message[]} loaded
 */
export function showMessage(name, chosen, loaded) {
  const isSame = name === topic && chosen?.partition === position?.partition && chosen?.offset === position?.offset;
  if (isSame) return;
  [topic, position, failure] = [name, chosen, ""];
  neighbours = null;
  message = loaded.find(({ partition, offset }) => partition === chosen?.partition && offset === chosen.offset) ?? null;
  if (chosen && !message) read(name, chosen);
}

/**
 * @param {string} name
 * @param {Position} at
 * @returns {Promise<Message>}
 */
export async function readMessage(name, { partition, offset }) {
  /** @type {import("./types.d.ts").PullResponse} */
  const { messages, high_watermarks: [end] } = await get(messagesPath(name, { partition, from: offset, limit: 1 }))
    .catch((error) => {
      if (error.code !== "offset-out-of-range") throw error;
      return { messages: [], high_watermarks: [{ high_watermark: error.problem.high_watermark }] };
    });
  if (messages[0]?.offset === offset) return messages[0];
  if (messages.length > 0) {
    throw new Error(wasCompacted(await get(topicPath(name)))
      ? "Compaction has removed this message: its key has a newer value, or was deleted. Transactions also leave offsets without a message."
      : "This offset has no message: it ends a transaction, or belongs to one that was aborted.");
  }
  throw new Error(offset >= (end?.high_watermark ?? 0) ? "There is no message at this position yet." : "This message is no longer stored: it was deleted, or retention has removed it.");
}

/**
 * The first stored message at a position or after it.
 * @param {string} name
 * @param {Position} at
 * @returns {Promise<Message | undefined>}
 */
export async function readFrom(name, { partition, offset }) {
  /** @param {number | string} from */
  const pull = (from) => get(messagesPath(name, { partition, from, limit: 1 }));
  const { messages } = await pull(offset).catch((error) => (error.problem?.start_offset > offset ? pull("earliest") : Promise.reject(error)));
  return messages[0];
}

/** Returns the adjacent offsets, and replaces them by those with a message when it has found them. @param {string} name @param {Position} at */
function findNeighbours(name, { partition, offset }) {
  const found = { before: offset - 1, after: offset + 1 };
  Promise.allSettled([
    new History(name, [{ partition, start: 0, end: offset }]).next(1).then(([before]) => (found.before = before?.offset ?? -1)),
    readFrom(name, { partition, offset: offset + 1 }).then((after) => (found.after = after?.offset ?? found.after)),
  ]).then(redraw);
  return found;
}

/** @param {string} name @param {Position} at */
async function read(name, at) {
  try {
    const found = await readMessage(name, at);
    if (position === at) message = found;
  } catch (error) {
    if (position === at) failure = /** @type {Error} */ (error).message;
  }
  redraw();
}

/** @param {Message} shown */
function value(shown) {
  const { value: text, value_base64: base64 } = shown;
  if (isTombstone(shown)) return [h("h3", {}, "Value ", h("small", {}, "a tombstone")), h("pre", {}, h("i", {}, "null")), h("p", { class: "hint" }, "This message deletes its key.")];
  if (hasNullValue(shown)) return [h("h3", {}, "Value"), h("pre", {}, h("i", {}, "null"))];
  if (base64 !== undefined) {
    const data = decodeBase64(base64);
    const rest = data.length - DUMP_BYTES_MAX;
    return [
      h("h3", {}, "Value ", h("small", {}, `binary data, ${bytes(data.length)}`)),
      h("pre", { class: "dump", tabindex: 0 }, hexDump(data.slice(0, DUMP_BYTES_MAX))),
      rest > 0 && h("p", { class: "hint" }, `and ${counted(rest, "byte")} more`),
      command(`hcube pull ${shellWord(topic)} --partition ${position?.partition} --from ${position?.offset} --limit 1 -o raw > message`),
    ];
  }
  const tokens = layoutJson(text ?? "");
  const size = bytes(new Blob([text ?? ""]).size);
  const isCut = (text ?? "").length > TEXT_LENGTH_MAX;
  return [
    h("h3", {}, "Value ", h("small", {}, tokens ? `JSON, ${size}` : size), copyButton(text ?? "")),
    h("pre", { tabindex: 0 }, tokens ? tokens.map(({ kind, text: part }) => h("span", { class: kind }, part)) : visible((text ?? "").slice(0, TEXT_LENGTH_MAX), true) || h("i", {}, "empty")),
    isCut && h("p", { class: "hint" }, `The first ${count(TEXT_LENGTH_MAX)} characters are shown. Copy has all.`),
  ];
}

/** @param {Message} shown */
function headers(shown) {
  const all = ownHeaders(shown);
  if (all.length === 0) return null;
  /** @param {string} text */
  const cut = (text) => (text === "" ? h("i", {}, "empty") : h("bdi", {}, visible(text.slice(0, HEADER_LENGTH_MAX)), text.length > HEADER_LENGTH_MAX && " ..."));
  return [
    h("h3", {}, "Headers"),
    h("dl", { class: "headers mono" }, all.slice(0, HEADERS_MAX).map(([name, content, isNull]) =>
      [h("dt", {}, cut(name)), h("dd", {}, isNull ? h("i", {}, "null") : typeof content === "string" ? cut(content) : [bytesText(content.base64), h("small", {}, " bytes")])])),
    all.length > HEADERS_MAX && h("p", { class: "hint" }, `The first ${count(HEADERS_MAX)} of ${counted(all.length, "header")} are shown. A download has all.`),
  ];
}

/**
 * @param {string} back the address of the list
 * @param {boolean} hasHoles whether offsets of the topic may have no message
 */
export function drawMessage(back, hasHoles) {
  if (!position) return null;
  const { partition, offset } = position;
  const { before, after } = hasHoles ? (neighbours ??= findNeighbours(topic, position)) : { before: offset - 1, after: offset + 1 };
  /** @param {number} other */
  const neighbour = (other) => address(["topics", topic, partition, other], Object.fromEntries(new URLSearchParams(back.split("?")[1])));
  const key = message && keyText(message);
  const produced = message && producerTime(message);
  return h("article", { class: "message", "aria-label": `Message ${partition}:${offset}` },
    h("div", { class: "heading" },
      h("h2", {}, `${partition}:${offset}`),
      before >= 0 && h("a", { class: "button", href: neighbour(before), "aria-label": "Message before" }, "‹"),
      h("a", { class: "button", href: neighbour(after), "aria-label": "Message after" }, "›"),
      // An address of `hcube console` only works while it runs, and contains a secret.
      location.pathname === "/console/" ? copyButton(location.origin + location.pathname + address(["topics", topic, partition, offset]), "Copy link")
        : copyButton(`hcube console ${shellWord(`${topic}/${partition}/${offset}`)}`, "Copy command"),
      message && may("publish", topic) && h("a", { class: "button", href: address(["publish", topic], { again: `${partition}:${offset}` }) }, "Publish again"),
      h("a", { class: "button close", href: back, "aria-label": "Close" }, "×")),
    failure !== "" && h("p", { class: "failure", role: "alert" }, failure),
    !message && failure === "" && h("p", { class: "loading" }, "Reading the message ..."),
    message && [
      h("dl", {},
        h("dt", {}, "Stored"), h("dd", {}, fullTime(message.timestamp_ms), h("small", {}, ` ${duration((Date.now() - message.timestamp_ms) / 1000)} ago`)),
        produced !== null && [h("dt", {}, "Producer's time"), h("dd", {}, produced < 0 ? h("i", {}, "none") : fullTime(produced))],
        h("dt", {}, "Key"), h("dd", { class: "mono" }, key ? h("bdi", {}, key) : h("i", {}, key === null ? "none" : "empty"))),
      headers(message),
      value(message),
    ]);
}
