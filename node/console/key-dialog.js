// Looks up the latest message of a key.

import { get, topicPath } from "./api.js";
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

/** Asks for a key, and opens its latest message. @param {string} topic */
export function lookUpKey(topic) {
  const form = { key: "", keyForm: "text", partition: "" };
  let progress = "";
  const text = () => [
    field(form, "key", "Key"),
    h("div", { class: "fields" },
      choice(form, "keyForm", "Written as", [["text", "text"], ["base64", "bytes in base64"]]),
      field(form, "partition", "Partition", { inputmode: "numeric", placeholder: "that of the key" })),
    progress !== "" && h("p", { class: "hint", role: "status" }, progress),
  ];
  /** @param {() => boolean} isOpen */
  const run = async (isOpen) => {
    const path = keyPath(topic, form);
    try {
      while (isOpen()) {
        const found = await get(path).catch((error) => {
          if (error.code !== "not-ready") throw error;
          progress = `Waiting: ${error.message}`;
          redraw();
          return new Promise((resolve) => setTimeout(resolve, RETRY_MS));
        });
        if (!found || !isOpen()) continue;
        location.hash = address(["topics", topic, found.partition, found.offset]);
        return;
      }
    } finally {
      progress = "";
    }
  };
  ask({ title: `Look up a key in ${topic}`, text, action: "Look up", run });
}
