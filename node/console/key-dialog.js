// Looks up the latest message of a key, and deletes a key.

import { get, send, topicPath } from "./api.js";
import { keyText } from "./content.js";
import { ask } from "./dialogs.js";
import { h } from "./dom.js";
import { encodeBase64 } from "./draft.js";
import { choice, field } from "./form.js";
import { redraw } from "./redraw.js";
import { address } from "./router.js";

/** The pause between requests while the peer reads the keys of the partition, in milliseconds. */
const RETRY_MS = 500;

/**
 * The path of a key in the API. It is always in base64, because browsers remove `.` and `..` from paths.
 * @param {string} topic
 * @param {{ key: string, keyForm: string, partition: string }} form
 */
export function keyPath(topic, { key, keyForm, partition }) {
  const base64 = keyForm === "text" ? encodeBase64(key) : key.trim();
  const query = new URLSearchParams({ encoding: "base64", ...(partition.trim() !== "" && { partition: partition.trim() }) });
  return topicPath(topic, `/keys/${encodeURIComponent(base64.replaceAll("/", "_") || "=")}?${query}`);
}

/**
 * Repeats a request while the peer reads the keys. Returns nothing if the response is no longer wanted.
 * @param {() => Promise<any>} run
 * @param {() => boolean} isWanted
 * @param {(progress: string) => void} [report]
 */
export async function whenIndexed(run, isWanted, report) {
  while (isWanted()) {
    try {
      const response = await run();
      return isWanted() ? response : undefined;
    } catch (failed) {
      const error = /** @type {import("./api.js").ApiError} */ (failed);
      if (error.code !== "not-ready") throw error;
      report?.(`Waiting: ${error.message}`);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
  return undefined;
}

/**
 * Asks before the key of a message is deleted.
 * @param {string} topic
 * @param {import("./types.d.ts").Message} message
 * @param {() => void} deleted
 */
export function deleteKey(topic, message, deleted) {
  const path = keyPath(topic, { key: message.key_base64 ?? encodeBase64(message.key ?? ""), keyForm: "base64", partition: "" });
  ask({
    title: `Delete a key of ${topic}`,
    text: () => h("p", {}, "The key ", h("code", {}, keyText(message)), " loses its value. Consumers receive a tombstone."),
    action: "Delete key",
    isDangerous: true,
    run: (isOpen) => whenIndexed(() => send("DELETE", path).then(deleted), isOpen),
  });
}

/** Asks for a key, and opens its latest message. @param {string} topic */
export function lookUpKey(topic) {
  const form = { key: "", keyForm: "text", partition: "" };
  let progress = "";
  const text = () => [
    field(form, "key", "Key"),
    h("div", { class: "fields" },
      choice(form, "keyForm", "Written as", [["text", "text"], ["base64", "bytes in base64"]]),
      field(form, "partition", "Partition", { inputmode: "numeric", placeholder: "any" })),
    progress !== "" && h("p", { class: "hint", role: "status" }, progress),
  ];
  /** @param {() => boolean} isOpen */
  const run = async (isOpen) => {
    const path = keyPath(topic, form);
    try {
      const found = await whenIndexed(() => get(path), isOpen, (waiting) => {
        progress = waiting;
        redraw();
      });
      if (found) location.hash = address(["topics", topic, found.partition, found.offset]);
    } finally {
      progress = "";
    }
  };
  ask({ title: `Look up a key in ${topic}`, text, action: "Look up", run });
}
