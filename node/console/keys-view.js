// The current value of each key of a topic.

import { get, topicPath } from "./api.js";
import { keyText, preview } from "./content.js";
import { h } from "./dom.js";
import { field } from "./form.js";
import { counted, fullTime, time } from "./format.js";
import { deleteKey, whenIndexed } from "./key-dialog.js";
import { failure } from "./parts.js";
import { redraw } from "./redraw.js";
import { may } from "./rights.js";
import { address, setQuery } from "./router.js";
import { table } from "./table.js";
import { topicHeading } from "./topic-heading.js";

/** @typedef {import("./types.d.ts").Message} Message */

/** Keys that are read at a time, unless their values reach this many characters. */
const KEYS_AT_ONCE = 1000;
const LENGTH_AT_ONCE = 16_000_000;
/** Characters of a key or value in the table. */
const SHOWN_LENGTH = 120;

class Listing {
  /** @type {Map<string, Message>} */
  values = new Map();
  /** The cursor of the next page. @type {string | undefined} */
  next;
  /** Empty unless it is being read. */
  progress = "";
  /** @type {Error | undefined} */
  error;
  isShown = true;

  /** @param {string} topic @param {string} prefix */
  constructor(topic, prefix) {
    this.topic = topic;
    this.prefix = prefix;
  }

  async readMore() {
    const wanted = this.values.size + KEYS_AT_ONCE;
    let length = 0;
    this.error = undefined;
    this.report("Reading the keys ...");
    try {
      do {
        const query = new URLSearchParams({ prefix: this.prefix, limit: String(wanted - this.values.size), ...(this.next && { from: this.next }) });
        const page = await whenIndexed(() => get(topicPath(this.topic, `/keys?${query}`)), () => this.isShown, (text) => this.report(text));
        if (!page) return;
        for (const message of page.messages) {
          this.values.set(identity(message), message);
          length += (message.value ?? message.value_base64 ?? "").length;
        }
        this.next = page.next;
      } while (this.next && this.values.size < wanted && length < LENGTH_AT_ONCE);
    } catch (error) {
      this.error = /** @type {Error} */ (error);
    }
    this.report("");
  }

  /** @param {string} progress */
  report(progress) {
    this.progress = progress;
    redraw();
  }
}

const form = { prefix: "" };
let listing = new Listing("", "");

/** @param {Message} message */
function identity({ key, key_base64: base64 }) {
  return JSON.stringify([key, base64]);
}

/** @param {string} topic */
function begin(topic) {
  listing.isShown = false;
  listing = new Listing(topic, form.prefix);
  listing.readMore();
}

/** @param {string} text */
function shortened(text) {
  return text.length > SHOWN_LENGTH ? `${text.slice(0, SHOWN_LENGTH)} ...` : text || h("small", {}, "empty");
}

/** @returns {import("./table.js").Column<Message>[]} */
function columns() {
  const { topic, values } = listing;
  /** @param {Message} message */
  const link = (message) => h("a", { href: address(["topics", topic, message.partition, message.offset]) }, shortened(keyText(message) ?? ""));
  /** @param {Message} message */
  const button = (message) => h("button", { type: "button", onclick: () => deleteKey(topic, message, () => values.delete(identity(message))) }, "Delete key ...");
  return [
    { title: "Key", value: keyText, cell: link },
    { title: "Value", value: ({ value }) => value ?? null, cell: (message) => shortened(preview(message).map(({ text }) => text).join("")) },
    { title: "Changed", isMinor: true, value: (message) => message.timestamp_ms, cell: (message) => h("time", { title: fullTime(message.timestamp_ms) }, time(message.timestamp_ms)) },
    ...(may("publish", topic) ? [{ title: "Action", value: () => null, cell: button }] : []),
  ];
}

export default {
  title: (/** @type {import("./router.js").Route} */ { parts }) => `Keys of ${parts[1]}`,
  open(/** @type {import("./router.js").Route} */ { parts, query }) {
    form.prefix = query.get("prefix") ?? "";
    begin(parts[1]);
  },
  close() {
    listing.isShown = false;
    listing.values.clear();
  },
  draw() {
    const { topic, values, next, progress, error } = listing;
    const submit = (/** @type {Event} */ event) => {
      event.preventDefault();
      setQuery({ prefix: form.prefix });
      begin(topic);
    };
    return h("div", { class: "list current-values" },
      topicHeading(topic, "keys"),
      h("form", { onsubmit: submit }, field(form, "prefix", "Keys that begin with"), h("button", {}, "Read again")),
      error && failure(error),
      !error && h("p", { class: "hint", role: "status" }, progress || `${counted(values.size, "key")} with a value${next ? " so far" : ""}`),
      values.size > 0 && table({ label: "Current values", columns: columns(), rows: [...values.values()], key: identity }),
      next !== undefined && h("p", {}, h("button", { type: "button", disabled: progress !== "", onclick: () => listing.readMore() }, "Read more keys")));
  },
};
