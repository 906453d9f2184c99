// The details of a topic: figures, partitions, groups and settings, and the buttons that change it.

import { get, topicPath } from "./api.js";
import { h } from "./dom.js";
import { bytes, count, duration, keptText, rate } from "./format.js";
import { allGroups, areGroupsRead, groupGaps } from "./group-data.js";
import { groupTable } from "./groups-view.js";
import { wasCompacted } from "./holes.js";
import { empty, figures, loading, notices, rateCell, sparkline, staleNotice, unknown } from "./parts.js";
import { Poll } from "./poll.js";
import { may } from "./rights.js";
import { address } from "./router.js";
import { table } from "./table.js";
import { changeTopic, deleteTopic, purgeTopic } from "./topic-dialogs.js";
import { INTERNAL_TOPIC, figuresOf } from "./topic-figures.js";
import { downNotice, linkToMessages, topicHeading } from "./topic-heading.js";
import { PARTITIONERS, partitionerOf } from "./topic-settings.js";
import { openTransactions } from "./transactions.js";
import { SIZES, writeAmount } from "./units.js";

/** @typedef {import("./types.d.ts").Topic} Topic */
/** @typedef {import("./topic-figures.js").Figures} Figures */
/** @typedef {Topic["partitions"][number] & Figures & { compacted?: number }} PartitionRow */

let name = "";

/** @type {Poll<{ topic: Topic, all: Figures, partitions: PartitionRow[] }>} */
const details = new Poll(async (signal, last) => {
  /** @type {Topic} */
  const topic = await get(topicPath(name), signal);
  const before = last?.topic.id === topic.id ? last : undefined;
  const at = performance.now();
  const { compaction } = topic;
  const partitions = topic.partitions.map((one, index) => {
    const own = compaction && { ...compaction, partitions: compaction.partitions?.slice(index, index + 1) };
    return { ...one, ...figuresOf([one], before?.partitions[index], at, own), compacted: own?.partitions?.[0]?.compacted };
  });
  return { topic, all: figuresOf(topic.partitions, before?.all, at, compaction), partitions };
}, 2);

/** The bytes of each partition. @type {Poll<{ partition_bytes: (number | null)[], archive_only_bytes?: (number | null)[] }>} */
const sizes = new Poll((signal) => get(topicPath(name, "/size"), signal), 4);

function refresh() {
  details.refresh();
  sizes.refresh();
}

/** @param {PartitionRow} row */
function bytesOf({ partition, stored }) {
  return stored === null ? null : sizes.current?.partition_bytes[partition] ?? null;
}

/** @param {PartitionRow} row */
function archiveOnlyBytesOf({ partition, stored }) {
  return stored === null ? null : sizes.current?.archive_only_bytes?.[partition] ?? null;
}

/** @param {number | null} size */
function sizeText(size) {
  if (size !== null) return bytes(size);
  return sizes.value === undefined && !sizes.isStale ? "..." : unknown();
}

/** @param {string} label */
function peerLink(label) {
  return h("a", { class: "mono", href: address(["peers", label]) }, label);
}

/** @param {PartitionRow} row */
function replicasCell({ replicas }) {
  return replicas.map(({ label, in_sync: isInSync, votes }) =>
    h("span", { class: "replica" }, peerLink(label), isInSync === false && h("small", { class: "warning" }, " behind"), !votes && h("small", {}, " no vote"), " "));
}

/** @type {import("./table.js").Column<PartitionRow>[]} */
const COLUMNS = [
  { title: "Partition", value: ({ partition }) => partition, cell: ({ partition }) => linkToMessages(name, address(["topics", name], { partition }), `Partition ${partition}`) },
  { title: "Leader", value: ({ leader, stored }) => (stored === null ? null : leader), cell: ({ leader, stored }) => (stored === null || leader === null ? h("span", { class: "bad" }, "none") : peerLink(leader)) },
  { title: "Replicas", isMinor: true, value: ({ replicas }) => replicas.map(({ label }) => label).join(), cell: replicasCell },
  { title: "Offsets", isNumber: true, isMinor: true, value: ({ published }) => published,
    cell: ({ start_offset: start, published, stored }) => (published === null ? unknown() : stored === 0 ? `next: ${count(published)}` : `${count(start ?? 0)} to ${count(published - 1)}`) },
  { title: "Messages", isNumber: true, value: ({ stored }) => stored, cell: ({ stored }) => (stored === null ? unknown() : count(stored)) },
  { title: "Size", isNumber: true, value: bytesOf, cell: (row) => sizeText(bytesOf(row)) },
  { title: "Published", isNumber: true, isMinor: true, value: ({ rates }) => rates.at(-1) ?? null, cell: ({ rates, stored }) => rateCell(rates, stored !== null) },
];

/** @type {import("./table.js").Column<PartitionRow>} */
const COMPACTED = { title: "Compacted below", isNumber: true, isMinor: true, value: ({ compacted }) => compacted ?? null,
  cell: ({ compacted, stored }) => (stored === null ? unknown() : compacted ? count(compacted) : "–") };

/** @type {import("./table.js").Column<PartitionRow>} */
const ARCHIVE_ONLY = { title: "In the archive only", isNumber: true, isMinor: true, value: archiveOnlyBytesOf, cell: (row) => sizeText(archiveOnlyBytesOf(row)) };

/** @param {Topic} topic */
function columnsOf(topic) {
  const columns = sizes.current?.archive_only_bytes ? COLUMNS.toSpliced(6, 0, ARCHIVE_ONLY) : COLUMNS;
  return wasCompacted(topic) ? columns.toSpliced(4, 0, COMPACTED) : columns;
}

/** Kafka's default of `delete.retention.ms`. */
const TOMBSTONE_MS = 86_400_000;

/** @param {Topic} topic */
function compactionText({ compaction, settings: given }) {
  if (!compaction || compaction.mode === "never") return "off";
  if (compaction.mode === "off") return "off. It was on, so some offsets may have no message";
  if (compaction.mode === "requested") return h("span", { class: "warning" }, "not started: an earlier version accepted the setting. Turn it on with Change");
  return `on: the latest message of each key stays, and a tombstone for at least ${duration(Number(given?.["delete.retention.ms"] ?? TOMBSTONE_MS) / 1000)}`;
}

/** @param {Topic} topic */
function settings(topic) {
  const { max_message_bytes: messageBytes, read_replicas: readers, owner } = topic;
  return h("section", { class: "card" },
    h("h2", {}, "Settings"),
    h("dl", { class: "settings" },
      h("dt", {}, "Kept"), h("dd", {}, keptText(topic)),
      h("dt", {}, "Compaction"), h("dd", {}, compactionText(topic)),
      h("dt", {}, "Partitioner"), h("dd", {}, new Map(PARTITIONERS).get(partitionerOf(topic)) ?? partitionerOf(topic)),
      h("dt", {}, "Largest message"), h("dd", {}, writeAmount(messageBytes, SIZES) || "1 MiB, the default"),
      readers > 0 && [h("dt", {}, "Read replicas"), h("dd", {}, count(readers))],
      !!owner && [h("dt", {}, "Owner"), h("dd", {}, owner)],
      Object.entries(topic.settings ?? {}).map(([setting, value]) => [h("dt", { class: "mono" }, setting), h("dd", { class: "mono" }, value)])));
}

/** @param {Topic} topic */
function buttons(topic) {
  if (name === INTERNAL_TOPIC) return [];
  return [
    may("create", name) && h("button", { key: "change", type: "button", onclick: () => changeTopic(topic, refresh) }, "Change ..."),
    may("delete", name) && h("button", { key: "purge", type: "button", onclick: () => purgeTopic(topic, refresh) }, "Purge ..."),
    may("delete", name) && h("button", { key: "delete", type: "button", onclick: () => deleteTopic(topic) }, "Delete ..."),
  ];
}

function groups() {
  if (name === INTERNAL_TOPIC) return null;
  const rows = allGroups().filter(({ topic }) => topic === name);
  const gaps = may("subscribe", name) === false && may("observe", name) === false ? [`You may not read the groups of ${name}.`] : groupGaps(name);
  return h("section", {},
    h("h2", {}, "Groups"),
    notices(gaps),
    rows.length > 0 ? groupTable(rows, "groups_") : gaps.length === 0 && h("p", { class: "hint" }, areGroupsRead() ? "No consumer group reads this topic." : "Reading the groups ..."));
}

export default {
  title: () => name,
  polls: [details, sizes],
  /** @param {import("./router.js").Route} route */
  open({ parts }) {
    name = parts[1];
    details.reset();
    sizes.reset();
  },
  draw() {
    if (/** @type {any} */ (details.error)?.code === "unknown-topic") return empty(`There is no topic ${name}`, h("a", { href: "#/topics" }, "Show all topics"));
    if (!details.value) return [topicHeading(name, "details"), loading(details, "Reading the topic ...")];
    const { topic, all: { stored, rates, down }, partitions } = details.value;
    const known = partitions.map(bytesOf).filter((size) => size !== null);
    return h("div", { class: "sections" },
      topicHeading(name, "details", buttons(topic)),
      staleNotice(details),
      name !== INTERNAL_TOPIC && may("subscribe", name) === false && h("p", { class: "hint" }, `You may not read the messages of ${name}.`),
      downNotice(down, "Their messages cannot be counted, and publishes to them fail."),
      figures([
        ["Messages", stored === null ? unknown() : count(stored)],
        ["Size of a replica", sizeText(known.length === partitions.length ? known.reduce((sum, size) => sum + size, 0) : null)],
        ["Published", stored === null ? unknown() : rates.length > 0 ? [rate(rates[rates.length - 1]), sparkline(rates)] : "..."],
        ["Partitions", count(partitions.length)],
      ]),
      openTransactions(name),
      settings(topic),
      groups(),
      h("section", {}, h("h2", {}, "Partitions"), table({ label: "Partitions", columns: columnsOf(topic), rows: partitions, key: ({ partition }) => partition })));
  },
};
