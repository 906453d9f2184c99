// The tables in the view of a consumer group: members, deliveries and partitions.

import { hasHoles } from "./data.js";
import { h } from "./dom.js";
import { count, duration } from "./format.js";
import { nextOffset } from "./lag.js";
import { address } from "./router.js";
import { table } from "./table.js";
import { linkToMessages } from "./topic-heading.js";

/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {import("./types.d.ts").Delivery} Delivery */
/** @typedef {Group["partitions"][number]} Partition */

/** @param {string} topic @param {number} partition @param {number} offset */
export function messageLink(topic, partition, offset) {
  return linkToMessages(topic, address(["topics", topic, partition, offset], { partition, offset }), `${partition}:${offset}`);
}

/**
 * Says what happens next to a delivery.
 * @param {Delivery} delivery
 * @param {Group} group
 * @param {number} readAt when the delivery was read, in the time of `performance.now()`
 */
export function nextStep({ in_flight: isInFlight, failures, remaining_ms: remaining }, { attempts }, readAt) {
  const seconds = (remaining - (performance.now() - readAt)) / 1000;
  const attempt = `Attempt ${failures + 1} of ${attempts}`;
  if (isInFlight) return `${attempt} is running, and its lease ends in ${duration(seconds)}`;
  return seconds > 0 ? `${attempt} follows in ${duration(Math.ceil(seconds))}` : `${attempt} is due, and waits for a consumer`;
}

/** @param {NonNullable<Group["consumers"]>} rows */
export function memberTable(rows) {
  return table({ label: "Members", prefix: "members_", rows, key: ({ member_id: id }) => id, columns: [
    { title: "Client", value: ({ client_id: id }) => id, cell: ({ client_id: id, instance_id: instance }) => [h("bdi", {}, id || "without an ID"), !!instance && h("small", {}, " ", h("bdi", {}, instance))] },
    { title: "Host", value: ({ host }) => host, cell: ({ host }) => host },
    { title: "Partitions", value: ({ partitions }) => partitions.length, cell: ({ partitions }) => partitions.join(", ") || "none" },
    { title: "Member ID", isMinor: true, value: ({ member_id: id }) => id, cell: ({ member_id: id }) => h("small", { class: "mono" }, h("bdi", {}, id)) },
  ] });
}

/** @param {Group} group @param {Delivery[]} rows @param {number} readAt */
export function deliveryTable(group, rows, readAt) {
  /** @param {Delivery} delivery */
  const key = ({ partition, offset }) => `${partition}:${offset}`;
  const listed = rows.reduce((sum, delivery) => sum + delivery.count, 0);
  return [
    table({ label: "Deliveries", prefix: "deliveries_", rows, key, columns: [
      { title: "First message", value: key, cell: ({ partition, offset }) => messageLink(group.topic, partition, offset) },
      { title: "Messages", isNumber: true, value: (delivery) => delivery.count, cell: (delivery) => count(delivery.count) },
      { title: "Failures", isNumber: true, value: ({ failures }) => failures, cell: ({ failures }) => count(failures) },
      { title: "State", value: ({ remaining_ms: remaining }) => remaining, cell: (delivery) => nextStep(delivery, group, readAt) },
    ] }),
    listed < group.in_flight + group.retrying && h("p", { class: "hint" }, "The oldest of each partition are shown."),
  ];
}

/** @param {Group} group */
export function partitionTable({ topic, kind, partitions: rows }) {
  /** @param {Partition} row */
  const waiting = ({ lag, without_commit: withoutCommit }) => lag ?? withoutCommit ?? 0;
  /** @param {Partition} row */
  const next = (row) => (kind === "kafka" ? nextOffset(row, hasHoles(topic)) : row.position ?? 0);
  /** In a compacted topic, the position may have no message. The list from there on begins with the next one. @param {Partition} row */
  const nextLink = (row) => (hasHoles(topic)
    ? linkToMessages(topic, address(["topics", topic], { partition: row.partition, offset: next(row) }), `from ${row.partition}:${next(row)}`)
    : messageLink(topic, row.partition, next(row)));
  const most = rows.reduce((largest, row) => Math.max(largest, waiting(row)), 1);
  /** @type {import("./table.js").Column<Partition>[]} */
  const columns = [
    { title: "Partition", value: ({ partition }) => partition, cell: ({ partition }) => linkToMessages(topic, address(["topics", topic], { partition }), `Partition ${partition}`) },
    { title: "Lag", isNumber: true, value: waiting, cell: (row) => h("span", { class: "rate" },
      h("progress", { max: most, value: waiting(row), "aria-label": `Lag of partition ${row.partition}` }),
      h("span", {}, row.position === undefined ? `no commit, ${count(waiting(row))} stored` : count(waiting(row)))) },
    { title: "Next message", isNumber: true, value: next, cell: (row) => (waiting(row) > 0 ? nextLink(row) : "–") },
    { title: "End", isNumber: true, isMinor: true, value: ({ high_watermark: end }) => end, cell: ({ high_watermark: end }) => count(end) },
    { title: "Oldest waits", isNumber: true, isMinor: true, value: ({ lag, lag_seconds: age = 0 }) => (lag ? age : 0), cell: ({ lag, lag_seconds: age = 0 }) => (lag ? duration(age) : "–") },
  ];
  if (kind === "kafka") columns.push({ title: "Consumer", value: ({ consumer }) => consumer ?? null, cell: ({ consumer }) => h("bdi", {}, consumer ?? "none") });
  return table({ label: "Partitions", columns, rows, key: ({ partition }) => partition, order: "-lag" });
}
