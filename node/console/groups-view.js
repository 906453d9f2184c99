// The list of consumer groups: how far they are behind, and when they will have caught up.

import { splitOwner } from "./access.js";
import { accessStatus } from "./data.js";
import { h } from "./dom.js";
import { count, duration, shellWord } from "./format.js";
import { allGroups, areGroupsRead, groupAgeText, groupGaps, keyOf } from "./group-data.js";
import { catchUp } from "./lag.js";
import { command, empty, notices, sparkline, unknown } from "./parts.js";
import { address, groupAddress } from "./router.js";
import { listFilter, listFilterField, table } from "./table.js";
import { blockedLag } from "./transactions.js";

/** @typedef {import("./group-data.js").GroupRow} GroupRow */
/** @typedef {import("./table.js").Column<GroupRow>} Column */

let topic = "";

/** @param {GroupRow} group */
function named(group) {
  return splitOwner(group.name ?? group.group, accessStatus.value);
}

/** @param {GroupRow} group */
function groupLink(group) {
  return [h("a", { href: groupAddress(group) }, h("bdi", {}, named(group).name)), group.kind === "kafka" && h("small", {}, " Kafka")];
}

/** A column that is unknown for groups that cannot be read. @param {Column} column @returns {Column} */
function measured(column) {
  return { ...column, value: (group) => (group.isKnown ? column.value(group) : null), cell: (group) => (group.isKnown ? column.cell(group) : unknown()) };
}

/** @type {Column[]} */
const COLUMNS = [
  { title: "Group", value: (group) => named(group).name, cell: groupLink },
  { title: "Owner", value: (group) => named(group).owner, cell: (group) => named(group).owner || "–" },
  { title: "Topic", value: (group) => group.topic, cell: (group) => h("a", { href: address(["topics", group.topic]) }, group.topic) },
  measured({ title: "Lag", isNumber: true, value: ({ lag }) => lag, cell: ({ lag, samples, without_commit: withoutCommit }) => [
    h("span", { class: "rate" }, sparkline(samples.map((sample) => sample.lag)), h("span", {}, count(lag))),
    !!withoutCommit && h("small", { class: "below" }, ` and ${count(withoutCommit)} without a commit`),
  ] }),
  measured({ title: "Oldest waits", isNumber: true, isMinor: true, value: ({ lag, lag_seconds: age }) => (lag > 0 ? age : 0), cell: ({ lag, lag_seconds: age }) => (lag > 0 ? duration(age) : "–") }),
  measured({ title: "State", value: (group) => catchUp(group.samples, group, blockedLag(group.topic)).text, cell: (group) => {
    const { text, level } = catchUp(group.samples, group, blockedLag(group.topic));
    return h("span", { class: level }, text);
  } }),
  measured({ title: "Dead", isNumber: true, isMinor: true, value: ({ dead }) => dead, cell: ({ kind, dead }) => (kind === "kafka" ? "–" : h("span", { class: dead > 0 && "warning" }, count(dead))) }),
];

/**
 * @param {GroupRow[]} rows
 * @param {string} [prefix] for a table in the view of a topic, which needs no column for it
 */
export function groupTable(rows, prefix) {
  const hidden = [prefix && "Topic", !rows.some((group) => named(group).owner) && "Owner"];
  return table({ label: "Groups", columns: COLUMNS.filter(({ title }) => !hidden.includes(title)), rows, key: keyOf, prefix });
}

export default {
  title: () => "Consumer groups",
  /** @param {import("./router.js").Route} route */
  open({ parts }) {
    topic = parts[1] ?? "";
  },
  draw() {
    const all = allGroups().filter((group) => !topic || group.topic === topic);
    const gaps = groupGaps(topic);
    if (all.length === 0 && !areGroupsRead()) return h("p", { class: "loading" }, "Reading the groups ...");
    if (all.length === 0 && gaps.length === 0) {
      return empty(topic ? `${topic} has no consumer groups` : "There are no consumer groups yet",
        h("p", {}, "Consumers of a group share the messages of a topic. A group begins with its first consumer:"),
        command(`hcube work ${shellWord(topic || "TOPIC")} --group mailer -- ./send-mail`));
    }
    const filter = listFilter();
    const found = all.filter((group) => [group.name ?? group.group, named(group).owner, group.topic].some((name) => name.toLowerCase().includes(filter)));
    return h("div", { class: "list" },
      h("div", { class: "heading" }, h("h1", {}, "Consumer groups", topic && [" of ", topic]), listFilterField("Filter groups"), topic && h("a", { class: "button", href: "#/groups" }, "Show all")),
      notices(gaps),
      all.length > 0 && groupTable(found),
      all.length > 0 && found.length === 0 && h("p", { class: "hint" }, `No group or topic contains “${filter}”.`),
      h("p", { class: "hint" }, groupAgeText()));
  },
};
