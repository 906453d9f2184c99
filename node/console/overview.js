// The figures on the first page: rates, the largest lags, disks, and restore points.

import { withOwner } from "./access.js";
import { accessStatus, archive, disks, topics, userTopics } from "./data.js";
import { h } from "./dom.js";
import { bytes, count, counted, duration, rate, time } from "./format.js";
import { allGroups, areGroupsRead, groupGaps, keyOf } from "./group-data.js";
import { sparkline, unknown } from "./parts.js";
import { address, groupAddress } from "./router.js";
import { sortRows } from "./table.js";
import { totals } from "./topic-figures.js";

/** @typedef {import("./types.d.ts").Disk} Disk */
/** @typedef {import("./dom.js").Child} Child */

/** Lines of each card. */
const LINES_MAX = 3;
/** From this share on, a disk is marked. */
const ALMOST_FULL = 0.85;

/**
 * @param {string} title
 * @param {string} href
 * @param {Child} figure
 * @param {Child} lines
 */
function card(title, href, figure, lines) {
  return h("section", { class: "card", "aria-label": title },
    h("h2", {}, h("a", { href }, title), h("strong", {}, figure)),
    h("ul", {}, lines));
}

/** @param {string} key @param {Child} name @param {Child} figure */
function line(key, name, figure) {
  return h("li", { key }, h("span", {}, name), h("span", { class: "number" }, figure));
}

/** @param {string} text */
function hintLine(text) {
  return h("li", { class: "hint" }, text);
}

function rateCard() {
  const href = "#/topics?sort=-published";
  if (!topics.current) return card("Published", href, topics.isStale ? unknown() : "...", []);
  const all = userTopics();
  const { rates, isKnown } = totals(all);
  const busiest = sortRows(sortRows(all, ({ stored }) => stored, true), ({ rates: own }) => own.at(-1) ?? null, true).slice(0, LINES_MAX);
  const figure = !isKnown ? unknown() : all.length === 0 ? rate(0) : rates.length === 0 ? "..." : [sparkline(rates), rate(rates[rates.length - 1])];
  return card("Published", href, figure, all.length === 0 ? hintLine("There are no topics yet.") : busiest.map(({ name, stored, rates: own }) =>
    line(name, h("a", { href: address(["topics", name]) }, name), stored === null ? unknown() : [h("small", {}, `${count(stored)} stored`), own.length > 0 ? rate(own[own.length - 1]) : "..."])));
}

/** @param {import("./types.d.ts").Group} group */
function lagNote({ lag, lag_seconds: age, without_commit: withoutCommit }) {
  if (withoutCommit) return `${count(withoutCommit)} without a commit`;
  return lag > 0 ? duration(age) : "";
}

function lagCard() {
  const href = "#/groups?sort=-lag";
  if (!areGroupsRead()) return card("Largest lags", href, "...", []);
  const all = allGroups();
  const isComplete = groupGaps().length === 0 && all.every(({ isKnown }) => isKnown);
  const largest = sortRows(all, ({ isKnown, lag, without_commit: more = 0 }) => (isKnown ? lag + more : null), true).slice(0, LINES_MAX);
  const lines = largest.map((group) => line(keyOf(group), [h("a", { href: groupAddress(group) }, h("bdi", {}, withOwner(group.name ?? group.group, accessStatus.value))), h("small", {}, ` of ${group.topic}`)],
    group.isKnown ? [h("small", {}, lagNote(group)), count(group.lag)] : unknown()));
  return card("Largest lags", href, isComplete ? counted(all.length, "group") : unknown(), all.length === 0 && isComplete ? hintLine("There are no consumer groups yet.") : lines);
}

/** The share of a disk that is used. @param {Disk} disk */
function usedShare({ free_bytes: free, total_bytes: total }) {
  return free === null || !total ? null : 1 - free / total;
}

/** @param {Disk | undefined} disk */
export function diskUse(disk) {
  const share = disk && usedShare(disk);
  if (!disk || typeof share !== "number") return unknown();
  const level = disk.full ? "bad" : share >= ALMOST_FULL ? "warning" : "";
  return h("span", { class: `disk ${level}` },
    h("progress", { max: 1, value: share, "aria-label": `Used space of peer ${disk.label}` }), disk.full ? "full" : `${bytes(disk.free_bytes ?? 0)} free`);
}

/** @param {import("./types.d.ts").Cluster} state */
function diskCard({ members }) {
  const all = disks.current;
  if (!all) return card("Fullest disks", "#/peers", disks.isStale ? unknown() : "...", []);
  const fullest = sortRows(all, (disk) => (disk.full ? 2 : Math.round(100 * (usedShare(disk) ?? 0)) / 100), true).slice(0, LINES_MAX);
  const figure = all.length < members.length ? h("span", { class: "unknown" }, `${count(members.length - all.length)} unknown`) : `${bytes(all.reduce((sum, disk) => sum + disk.message_bytes, 0))} stored`;
  return card("Fullest disks", "#/peers", figure, fullest.map((disk) => line(disk.label, h("a", { href: address(["peers", disk.label]) }, `Peer ${disk.label}`), diskUse(disk))));
}

function archiveCard() {
  if (!archive.value?.enabled) return null;
  if (!archive.current) return card("Restore point", "#/problems", unknown(), []);
  const { age_ms: age, newest_restore_point_ms: newest, oldest_restore_point_ms: oldest, bytes: size, pending_bytes: pending } = archive.current;
  return card("Restore point", "#/problems", age === null ? "none yet" : `${duration(Math.ceil(age / 1000))} old`, [
    newest !== null && line("newest", "Newest", time(newest)),
    oldest !== null && line("oldest", "Oldest", time(oldest)),
    line("size", "Size", [pending > 0 && h("small", {}, `${bytes(pending)} pending`), bytes(size)]),
  ]);
}

/** @param {import("./types.d.ts").Cluster} state */
export function overview(state) {
  return h("div", { class: "overview" }, rateCard(), lagCard(), diskCard(state), archiveCard());
}
