// One consumer group: its lag, the messages that hold it up, its members, and its partitions.

import { withOwner } from "./access.js";
import { get, inParallel } from "./api.js";
import { oneLine } from "./content.js";
import { accessStatus, downPartitions, hasHoles } from "./data.js";
import { h } from "./dom.js";
import { count, counted, duration, time } from "./format.js";
import { allGroups, fromKafka, keyOf, refreshGroups } from "./group-data.js";
import { decideDead, groupPath, rewind } from "./group-dialogs.js";
import { deliveryTable, memberTable, messageLink, nextStep, partitionTable } from "./group-tables.js";
import { StuckPartitions, addSample, catchUp, failedBlockers } from "./lag.js";
import { readFrom } from "./message.js";
import { empty, figures, notices, unknown } from "./parts.js";
import { Poll } from "./poll.js";
import { may, mayChangeGroup } from "./rights.js";
import { address } from "./router.js";
import { downNotice } from "./topic-heading.js";
import { blockedLag, longWaiting, waitingNotice } from "./transactions.js";

/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {import("./types.d.ts").Delivery} Delivery */
/** @typedef {import("./lag.js").Blocker & { line: string, stored: number }} Blocker `stored` is the offset of its message */
/**
 * @typedef {object} Details
 * @property {Group} group
 * @property {import("./lag.js").Sample[]} samples
 * @property {Delivery[] | Error} deliveries
 * @property {Blocker[]} blockers the first ones
 * @property {number} blocked the number of blocked partitions
 */

/** Blocking messages that are read and shown. */
const BLOCKERS_MAX = 10;
const REMOVED = "(no longer stored, so the next attempt skips it)";

/** @type {Pick<Group, "kind" | "topic" | "group">} */
let shown = { topic: "", group: "" };
let stuck = new StuckPartitions();

/** @type {Poll<Details>} */
const details = new Poll(async (signal, last) => {
  const { kind, topic } = shown;
  if (downPartitions(topic).length > 0) throw new Error("its topic has partitions without a leader");
  const read = await get(groupPath(shown), signal);
  /** @type {Group} */
  const group = kind === "kafka" ? fromKafka(read) : read;
  const at = performance.now();
  const isOpen = group.in_flight + group.retrying > 0;
  const deliveries = isOpen ? await get(groupPath(shown, "/deliveries"), signal).then((list) => list.deliveries, (error) => error) : [];
  const found = kind === "kafka" ? stuck.update(group, at, hasHoles(topic)) : failedBlockers(group, Array.isArray(deliveries) ? deliveries : []);
  const blockers = await inParallel(found.slice(0, BLOCKERS_MAX), async (blocker) => {
    const known = last?.blockers.find(({ partition, offset }) => partition === blocker.partition && offset === blocker.offset);
    if (known?.line && !hasHoles(topic)) return { ...known, ...blocker };
    // A compaction can remove the message at any time. A Kafka consumer then gets the next one.
    const message = await readFrom(topic, blocker).catch(() => undefined);
    if (message && message.offset !== blocker.offset && kind !== "kafka") return { ...blocker, line: REMOVED, stored: blocker.offset };
    return { ...blocker, line: message ? oneLine(message) : "", stored: message?.offset ?? blocker.offset };
  });
  const samples = last?.samples ?? allGroups().find((one) => keyOf(one) === keyOf(group))?.samples ?? [];
  return { group, samples: addSample(samples, group, at), deliveries, blockers, blocked: found.length };
}, 2);

/** @type {Poll<{ messages: import("./types.d.ts").DeadMessage[], total: number }>} */
const dead = new Poll(async (signal) => (details.current?.group.dead ? get(groupPath(shown, "/dead"), signal) : undefined), 5);

details.whenRead = () => {
  if (details.value?.group.dead !== (dead.value?.total ?? 0)) dead.refresh();
};

function changed() {
  details.refresh();
  refreshGroups();
}

/** @param {Details} read */
function blockerCard({ group, blockers, blocked }) {
  if (blocked === 0) return null;
  const isKafka = group.kind === "kafka";
  return h("section", { class: "card dead blocked" },
    h("h2", {}, `${counted(blocked, "partition")} ${isKafka ? "without progress" : "blocked"}`),
    h("ul", {}, blockers.map(({ partition, stored: offset, delivery, line }) => h("li", { key: partition },
      h("div", {},
        h("p", { class: "reason" }, delivery
          ? `${delivery.count > 1 ? `It is the first of ${count(delivery.count)} messages that failed` : "It failed"} ${counted(delivery.failures, "time")}. ${nextStep(delivery, group, details.at)}.`
          : "Its consumer commits nothing. This is the first message that it has not committed."),
        messageLink(group.topic, partition, offset), h("small", {}, "  ", h("bdi", {}, line)))))),
    blocked > blockers.length && h("p", { class: "hint" }, `The first ${count(blockers.length)} are shown.`),
    !isKafka && h("p", { class: "hint" }, `Later messages of the partition wait until it succeeds, or is dead after ${counted(group.attempts ?? 0, "attempt")}.`));
}

/** @param {Group} group */
function deadCard(group) {
  if (group.dead === 0) return null;
  if (dead.error) return notices([`The dead messages cannot be read: ${dead.error.message}.`]);
  const list = dead.value;
  if (!list?.total) return null;
  const isAllowed = mayChangeGroup(group);
  return h("section", { class: "card dead" },
    h("div", { class: "heading" }, h("h2", {}, counted(list.total, "dead message")),
      isAllowed && h("button", { type: "button", onclick: () => decideDead(group, "retry", null, changed) }, "Deliver all again"),
      isAllowed && h("button", { type: "button", onclick: () => decideDead(group, "discard", null, changed) }, "Remove all")),
    h("ul", {}, list.messages.map((message) => h("li", { key: `${message.partition}:${message.offset}` },
      h("div", {},
        h("p", { class: "reason" }, message.reason || `failed ${counted(message.failures, "time")}`),
        messageLink(group.topic, message.partition, message.offset),
        h("small", {}, ` ${time(message.dead_since_ms)}  `, h("bdi", {}, oneLine(message)))),
      isAllowed && h("button", { type: "button", onclick: () => decideDead(group, "retry", message, changed) }, "Again")))),
    list.total > list.messages.length && h("p", { class: "hint" }, `The oldest ${count(list.messages.length)} are shown.`));
}

/** @param {Details} read */
function consumers({ group, deliveries }) {
  if (group.kind === "kafka") {
    const members = group.consumers ?? [];
    const others = (group.members ?? 0) - members.length;
    return h("section", {}, h("h2", {}, "Members"),
      members.length > 0 ? memberTable(members) : others === 0 && h("p", { class: "hint" }, "No consumer is connected."),
      others > 0 && h("p", { class: "hint" }, `Members of the group that do not read this topic: ${count(others)}.`));
  }
  return h("section", {}, h("h2", {}, "Deliveries"),
    deliveries instanceof Error ? notices([`The deliveries cannot be read: ${deliveries.message}.`]) : deliveries.length > 0 && deliveryTable(group, deliveries, details.at),
    h("p", { class: "hint" }, group.in_flight + group.retrying === 0 && "No consumer has a message at the moment. ", "This kind of group has no members: consumers lease messages without a name."));
}

/** @param {Group} group */
function settingsText({ kind, order, lease_ms: lease = 0, attempts = 0 }) {
  if (kind === "kafka") return "A group of Kafka clients. It can be rewound while it has no members.";
  const delivery = order === "partition" ? "Messages of a partition are delivered in order." : "A work queue: messages are processed concurrently.";
  return `${delivery} A consumer has ${duration(lease / 1000)} for a message, and ${counted(attempts, "attempt")}.`;
}

/** @param {Details} read */
function drawFigures({ group, samples, blockers }) {
  const { lag, without_commit: withoutCommit, dead: given } = group;
  const { text, level } = catchUp(samples, { ...group, retrying: group.retrying || (group.kind === "kafka" ? 0 : blockers.length) }, blockedLag(group.topic));
  /** @type {import("./parts.js").Figure[]} */
  const own = group.kind === "kafka" ? [["Members", counted(group.members ?? 0, "consumer")]]
    : [["Being processed", counted(group.in_flight, "message")], ["Wait for a retry", counted(group.retrying, "message")], ["Dead", counted(given, "message"), given > 0 ? "warning" : ""]];
  return figures([
    ["Lag", [counted(lag, "message"), !!withoutCommit && h("small", { class: "below" }, ` and ${count(withoutCommit)} without a commit`)]],
    ["Oldest waits", lag > 0 ? duration(group.lag_seconds) : "–"],
    ["State", text, level],
    ...own,
  ]);
}

/** The name of the group, as its clients have it, and its owner. */
function shownName() {
  return withOwner(details.value?.group.name ?? shown.group, accessStatus.value);
}

export default {
  title: () => `Group ${shownName()}`,
  polls: [details, dead],
  /** @param {import("./router.js").Route} route */
  open({ parts: [view, topic, group] }) {
    shown = { kind: view === "kafka-groups" ? "kafka" : undefined, topic, group };
    stuck = new StuckPartitions();
    details.reset();
    dead.reset();
  },
  draw() {
    const { topic } = shown;
    if (/^unknown-(group|topic)$/.test(/** @type {any} */ (details.error)?.code)) return empty(`${topic} has no group ${shownName()}`, h("a", { href: "#/groups" }, "Show all groups"));
    const down = downPartitions(topic);
    const read = down.length === 0 ? details.current : undefined;
    // Kafka's consumers would overwrite a new position.
    const canMove = read && mayChangeGroup(read.group) && !read.group.members;
    const heading = h("div", { class: "heading" },
      h("h1", {}, h("a", { href: "#/groups" }, "Groups"), " / ", h("bdi", {}, shownName())),
      may("subscribe", topic) && h("a", { class: "button", href: address(["topics", topic]) }, h("span", {}, `Messages of ${topic}`)),
      canMove && h("button", { type: "button", onclick: () => rewind(read.group, changed) }, "Rewind ..."));
    if (read) {
      return h("div", { class: "sections" }, heading, waitingNotice({ topic }, longWaiting(topic), "Consumers of committed messages continue when it ends."),
        drawFigures(read), blockerCard(read), deadCard(read.group), consumers(read),
        h("section", {}, h("h2", {}, "Partitions"), partitionTable(read.group)),
        h("p", { class: "hint" }, settingsText(read.group)));
    }
    if (down.length === 0 && !details.isStale) return h("div", { class: "sections" }, heading, h("p", { class: "loading" }, "Reading the group ..."));
    return h("div", { class: "sections" }, heading,
      downNotice(down, "The position of the group cannot be read.") ?? notices([`The group cannot be read: ${details.error?.message ?? "there is no response"}.`]),
      figures(["Lag", "Oldest waits", "State"].map((title) => [title, unknown()])));
  },
};
