// The top of the views of a topic: its name, the tabs, and partitions that are down.

import { h } from "./dom.js";
import { listed, plural } from "./format.js";
import { lookUpKey } from "./key-dialog.js";
import { may } from "./rights.js";
import { address } from "./router.js";
import { INTERNAL_TOPIC } from "./topic-figures.js";

/**
 * @param {string} topic
 * @param {"messages" | "keys" | "details"} current
 * @param {import("./dom.js").Child} [buttons]
 */
export function topicHeading(topic, current, buttons) {
  const isInternal = topic === INTERNAL_TOPIC;
  return h("div", { class: "heading" },
    h("h1", { class: "tabbed" }, h("a", { href: "#/topics" }, "Topics"), " / ", topic, isInternal && h("small", {}, " internal: the positions of Kafka's groups")),
    h("div", { class: "tabs" },
      !isInternal && may("subscribe", topic) !== false && h("a", { key: "messages", href: address(["topics", topic]), "aria-current": current === "messages" && "page" }, "Messages"),
      !isInternal && may("subscribe", topic) && h("a", { key: "keys", href: address(["topics", topic, "keys"]), "aria-current": current === "keys" && "page" }, "Keys"),
      h("a", { key: "details", href: address(["topics", topic, "details"]), "aria-current": current === "details" && "page" }, "Details")),
    !isInternal && may("subscribe", topic) && h("button", { key: "key", type: "button", onclick: () => lookUpKey(topic) }, "Look up a key ..."),
    buttons,
    !isInternal && may("publish", topic) && h("a", { key: "publish", class: "button primary", href: address(["publish", topic]) }, "Publish"));
}

/**
 * Only the text, without the right to read the messages.
 * @param {string} topic
 * @param {string} href
 * @param {string} text
 */
export function linkToMessages(topic, href, text) {
  return topic === INTERNAL_TOPIC || may("subscribe", topic) === false ? text : h("a", { href }, text);
}

/**
 * @param {number[]} down partitions without a leader
 * @param {string} effect
 */
export function downNotice(down, effect) {
  if (down.length === 0) return null;
  const subject = `${plural(down.length, "Partition", "Partitions")} ${listed(down.map(String))} ${plural(down.length, "has", "have")}`;
  return h("p", { class: "notice", role: "status" }, `${subject} no leader. ${down.length === 1 ? effect.replace("Their", "Its").replace(" them", " it") : effect} `, h("a", { href: "#/problems" }, "What to do"));
}
