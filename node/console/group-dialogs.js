// The questions before a consumer group is moved, or its dead messages are delivered again.

import { withOwner } from "./access.js";
import { send, topicPath } from "./api.js";
import { accessStatus } from "./data.js";
import { ask } from "./dialogs.js";
import { h } from "./dom.js";
import { choice, chosenTime, timeField } from "./form.js";

/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {{ partition: number, offset: number }} Position */

/**
 * The path of a group in the API.
 * @param {Pick<Group, "kind" | "topic" | "group">} group
 * @param {string} [rest]
 */
export function groupPath({ kind, topic, group }, rest = "") {
  return topicPath(topic, `/${kind === "kafka" ? "kafka-groups" : "groups"}/${encodeURIComponent(group)}${rest}`);
}

/** @param {Group} group @param {() => void} done */
export function rewind(group, done) {
  const form = { to: "earliest", time: "" };
  ask({
    title: `Move ${withOwner(group.name ?? group.group, accessStatus.value)} to another position`,
    text: () => [
      h("p", {}, "Its consumers receive all messages from there on, also those that they have finished before."),
      choice(form, "to", "New position", [["earliest", "the first message"], ["latest", "the end: skip what waits"], ["time", "a time"]]),
      form.to === "time" && timeField(form, "time"),
    ],
    action: "Move",
    run: () => send("POST", groupPath(group, "/reset"), { to: form.to === "time" ? chosenTime(form.time).toISOString() : form.to }).then(done),
  });
}

/**
 * Asks before dead messages are delivered again, or removed from the list.
 * @param {Group} group
 * @param {"retry" | "discard"} action
 * @param {Position | null} message `null` for all
 * @param {() => void} done
 */
export function decideDead(group, action, message, done) {
  const which = message ? `message ${message.partition}:${message.offset}` : "all dead messages";
  const isRetry = action === "retry";
  const selection = message ? { messages: [{ partition: message.partition, offset: message.offset }] } : { all: true };
  ask({
    title: isRetry ? `Deliver ${which} again?` : `Remove ${which} from the list?`,
    text: () => (isRetry ? "Consumers receive them as new ones. First correct what made them fail." : "The group never receives them again. They stay in the topic."),
    action: isRetry ? "Deliver again" : "Remove",
    run: () => send("POST", groupPath(group, `/dead/${action}`), selection).then(done),
  });
}
