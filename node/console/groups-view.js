// Consumer groups: how far they are behind, when they will have caught up, and what they gave up.

import { get, post, topicPath } from "./api.js";
import { keyText, preview } from "./content.js";
import { groups } from "./data.js";
import { ask } from "./dialogs.js";
import { h } from "./dom.js";
import { count, counted, duration, time } from "./format.js";
import { SAMPLES_MAX, catchUp } from "./lag.js";
import { command, empty, failure, sparkline } from "./parts.js";
import { Poll } from "./poll.js";
import { redraw } from "./redraw.js";
import { may } from "./rights.js";
import { address } from "./router.js";

/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {import("./types.d.ts").DeadMessage} DeadMessage */

/** @type {Map<string, import("./lag.js").Sample[]>} */
const samples = new Map();
let topic = "";
let name = "";
/** Whether the group that is shown belongs to Kafka clients. */
let isKafka = false;

/** Dead messages of the group that is shown. @type {Poll<{ of: string, messages: DeadMessage[], total: number }>} */
const dead = new Poll(async () => {
  const of = `${topic}/${name}`;
  if (!name || isKafka) return { of, messages: [], total: 0 };
  return { of, ...(await get(groupPath("/dead"))) };
}, 5);

function groupPath(rest = "") {
  return topicPath(topic, `/${isKafka ? "kafka-groups" : "groups"}/${encodeURIComponent(name)}${rest}`);
}

/** Identifies a group, because groups of both kinds can have the same name. @param {Group} group */
function keyOf({ kind, topic: of, group }) {
  return `${kind ?? "hcube"} ${of}/${group}`;
}

/** Takes one sample of each group from the newest list. */
function sample() {
  for (const group of groups.value ?? []) {
    const key = keyOf(group);
    const taken = samples.get(key) ?? [];
    if (taken.at(-1)?.at === groups.at) return;
    samples.set(key, [...taken, { at: groups.at, lag: group.lag }].slice(-SAMPLES_MAX));
  }
}

/** @param {Group} group */
function samplesOf(group) {
  return samples.get(keyOf(group)) ?? [];
}

/** @param {Group} group */
function row(group) {
  const { text, level } = catchUp(samplesOf(group), group);
  const part = group.kind === "kafka" ? "kafka-groups" : "groups";
  return h("tr", { key: keyOf(group) },
    h("th", { scope: "row" }, h("a", { href: address([part, group.topic, group.group]) }, h("bdi", {}, group.name ?? group.group)), group.kind === "kafka" && h("small", {}, " Kafka")),
    h("td", { "data-label": "Topic" }, h("a", { href: address(["topics", group.topic]) }, group.topic)),
    h("td", { class: "number rate", "data-label": "Behind" }, sparkline(samplesOf(group).map(({ lag }) => lag)), h("span", {}, count(group.lag)),
      !!group.without_commit && h("small", {}, ` (and ${count(group.without_commit)} without a commit)`)),
    h("td", { class: "number", "data-label": "Oldest waits" }, group.lag > 0 ? duration(group.lag_seconds) : "–"),
    h("td", { class: level, "data-label": "Caught up" }, text),
    h("td", { class: `number ${group.dead > 0 ? "warning" : ""}`, "data-label": "Dead" }, group.kind === "kafka" ? "–" : count(group.dead)));
}

/** @param {Group[]} all */
function drawList(all) {
  const shown = topic ? all.filter((group) => group.topic === topic) : all;
  if (shown.length === 0) {
    return empty(topic ? `${topic} has no consumer groups` : "There are no consumer groups yet", h("p", {}, "Consumers of a group share the messages of a topic. A group begins with its first consumer:"), command(`hcube work ${topic || "TOPIC"} --group mailer -- ./send-mail`));
  }
  return h("div", { class: "list" },
    h("div", { class: "heading" }, h("h1", {}, "Consumer groups", topic && [" of ", topic]), topic && h("a", { class: "button", href: "#/groups" }, "Show all")),
    h("table", {},
      h("thead", {}, h("tr", {}, ["Group", "Topic", "Behind", "Oldest waits", "Caught up", "Dead"].map((title) =>
        h("th", { scope: "col", class: ["Behind", "Oldest waits", "Dead"].includes(title) ? "number" : null }, title)))),
      h("tbody", {}, shown.map(row))));
}

/** Asks for the new position of the group. */
function rewind() {
  let to = "earliest";
  let at = "";
  const chosen = () => (to === "time" ? new Date(at).toISOString() : to);
  ask({
    title: `Move ${shownName()} to another position`,
    text: () => [
      h("p", {}, "Its consumers receive all messages from there on, also those that they have finished before."),
      h("label", { for: "position" }, "New position"),
      h("div", { class: "row" },
        h("select", { id: "position", value: to, onchange: (/** @type {any} */ event) => {
          to = event.target.value;
          redraw();
        } },
          h("option", { value: "earliest" }, "the first message"), h("option", { value: "latest" }, "the end: skip what waits"), h("option", { value: "time" }, "a time")),
        to === "time" && h("input", { type: "datetime-local", "aria-label": "Time", step: 1, value: at, onchange: (/** @type {any} */ event) => (at = event.target.value) })),
    ],
    action: "Move",
    run: async () => {
      if (to === "time" && !at) throw new Error("choose a time");
      await post(groupPath("/reset"), { to: chosen() });
      groups.refresh();
    },
  });
}

/**
 * Asks before dead messages are delivered again, or removed from the list.
 * @param {"retry" | "discard"} action
 * @param {DeadMessage} [message] only this one
 */
function decide(action, message) {
  const which = message ? `message ${message.partition}:${message.offset}` : "all dead messages";
  const isRetry = action === "retry";
  ask({
    title: isRetry ? `Deliver ${which} again?` : `Remove ${which} from the list?`,
    text: () => isRetry ? "Consumers receive them as new ones. First correct what made them fail." : "The group never receives them again. They stay in the topic.",
    action: isRetry ? "Deliver again" : "Remove",
    run: async () => {
      const selection = message ? { messages: [{ partition: message.partition, offset: message.offset }] } : { all: true };
      await post(groupPath(`/dead/${action}`), selection);
      groups.refresh();
      dead.refresh();
    },
  });
}

function deadMessages() {
  const list = dead.value?.of === `${topic}/${name}` ? dead.value : undefined;
  if (!list?.messages.length) return null;
  const isAllowed = may("subscribe", topic);
  return h("section", { class: "card dead" },
    h("div", { class: "heading" }, h("h2", {}, counted(list.total, "dead message")),
      isAllowed && h("button", { type: "button", onclick: () => decide("retry") }, "Deliver all again"),
      isAllowed && h("button", { type: "button", onclick: () => decide("discard") }, "Remove all")),
    h("ul", {}, list.messages.map((message) => h("li", { key: `${message.partition}:${message.offset}` },
      h("div", {},
        h("p", { class: "reason" }, message.reason || `failed ${counted(message.failures, "time")}`),
        h("a", { href: address(["topics", topic, message.partition, message.offset]) }, `${message.partition}:${message.offset}`),
        h("small", {}, ` ${time(message.dead_since_ms)}  ${keyText(message) ?? ""}  `, h("bdi", {}, preview(message).map(({ text }) => text).join("").slice(0, 120)))),
      isAllowed && h("button", { type: "button", onclick: () => decide("retry", message) }, "Again")))),
    list.total > list.messages.length && h("p", { class: "hint" }, `The oldest ${count(list.messages.length)} are shown.`));
}

/** @param {Group} group */
function settingsText({ order, lease_ms: lease = 0, attempts }) {
  if (isKafka) return "A group of Kafka clients. It can be rewound while it has no consumers.";
  const delivery = order === "partition" ? "Messages of a partition are delivered in order." : "A work queue: messages are processed concurrently.";
  return `${delivery} A consumer has ${duration(lease / 1000)} for a message, and ${attempts} attempts.`;
}

/**
 * The partitions that are behind, or have messages and no commit. For Kafka clients, also those with a consumer.
 * @param {Group} group
 */
function partitionBars({ partitions }) {
  const all = partitions.map((one) => ({ ...one, waiting: one.lag ?? one.without_commit ?? 0 }));
  const shown = all.filter(({ waiting, consumer }) => waiting > 0 || consumer).sort((a, b) => b.waiting - a.waiting);
  if (shown.length === 0) return h("p", { class: "hint" }, `The group is up to date in all ${counted(partitions.length, "partition")}.`);
  return h("ul", { class: "bars" }, shown.slice(0, 64).map(({ partition, waiting, position, high_watermark: end, consumer }) => {
    const place = position === undefined ? `no commit, ${count(waiting)} stored` : `at ${count(position)} of ${count(end)}`;
    return h("li", { key: partition },
      h("span", {}, `Partition ${partition}`),
      h("progress", { max: shown[0].waiting || 1, value: waiting, "aria-label": `Partition ${partition}` }),
      h("span", { class: "number" }, position === undefined ? "–" : count(waiting)), h("small", {}, place, consumer && [", ", h("bdi", {}, consumer)]));
  }));
}

/** The name of the group that is shown, as its clients have it. */
function shownName() {
  return groups.value?.find((one) => one.topic === topic && one.group === name && one.name)?.name ?? name;
}

/** @param {Group} group */
function drawGroup(group) {
  const { text, level } = catchUp(samplesOf(group), group);
  const figures = [["Behind", counted(group.lag, "message"), ""], ["Oldest waits", group.lag > 0 ? duration(group.lag_seconds) : "–", ""], ["Caught up", text, level],
    ...(isKafka ? [["Consumers", count(group.in_flight), ""]]
      : [["With consumers", count(group.in_flight), ""], ["Wait for a retry", count(group.retrying), ""], ["Dead", count(group.dead), group.dead > 0 ? "warning" : ""]])];
  // Only groups without consumers can be moved by others than Kafka clients.
  const canMove = may("subscribe", topic) && !(isKafka && group.in_flight > 0);
  return h("div", { class: "group" },
    h("div", { class: "heading" },
      h("h1", {}, h("a", { href: "#/groups" }, "Groups"), " / ", h("bdi", {}, shownName())),
      h("a", { class: "button", href: address(["topics", topic]) }, `Messages of ${topic}`),
      canMove && h("button", { type: "button", onclick: rewind }, "Rewind ...")),
    h("div", { class: "figures" }, figures.map(([title, value, mark]) => h("div", { class: "card" }, h("small", {}, title), h("strong", { class: mark }, value)))),
    deadMessages(),
    h("section", { class: "card" },
      h("h2", {}, "Partitions"),
      partitionBars(group)),
    h("p", { class: "hint" }, settingsText(group)));
}

export default {
  title: () => (name ? `Group ${shownName()}` : "Consumer groups"),
  polls: [dead],
  /** @param {import("./router.js").Route} route */
  open({ parts }) {
    [topic, name, isKafka] = [parts[1] ?? "", parts[2] ?? "", parts[0] === "kafka-groups"];
    dead.refresh();
  },
  draw() {
    sample();
    const all = groups.value;
    if (!all) return groups.error ? failure(groups.error) : h("p", { class: "loading" }, "Reading the groups ...");
    if (!name) return drawList(all);
    const group = all.find((one) => one.topic === topic && one.group === name && (one.kind === "kafka") === isKafka);
    return group ? drawGroup(group) : empty(`${topic} has no group ${name}`, h("a", { href: "#/groups" }, "Show all groups"));
  },
};
