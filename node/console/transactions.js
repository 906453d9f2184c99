// Open transactions: the messages that wait behind them, and the button that aborts one.

import { splitOwner, withOwner } from "./access.js";
import { request } from "./api.js";
import { accessStatus, topics, transactions } from "./data.js";
import { ask } from "./dialogs.js";
import { h } from "./dom.js";
import { count, counted, duration, listed, plural } from "./format.js";
import { refreshGroups } from "./group-data.js";
import { hiddenMessages } from "./holes.js";
import { mayAbort } from "./rights.js";
import { address } from "./router.js";

/** @typedef {import("./types.d.ts").Transaction} Transaction */

/** Younger transactions are normal, and would make the page flicker. */
const AGE_MIN_MS = 5000;
const SHOWN_MAX = 10;

/** Since when messages have waited behind the same offset, by topic ID and partition. @type {Map<string, { end: unknown, since: number }>} */
const seen = new Map();

/**
 * The messages that have waited behind a transaction for some seconds. It may be one that the user may not see.
 * @param {string} name
 * @param {number | null} [only] a partition
 */
export function longWaiting(name, only = null) {
  const topic = topics.value?.get(name);
  let sum = 0;
  topic?.compaction?.partitions?.forEach((state, partition) => {
    if (!state?.waiting || (only ?? partition) !== partition) return;
    const key = `${topic.id} ${partition}`;
    const end = topic.offsets?.[partition]?.high_watermark;
    const before = seen.get(key);
    const since = before && before.end === end ? before.since : topic.at;
    seen.set(key, { end, since });
    if (topic.at - since >= AGE_MIN_MS || openIn(name, partition).some(isOld)) sum += state.waiting;
  });
  return sum;
}

/** The part of a group's lag that it cannot get: the messages in and behind an old transaction. @param {string} name */
export function blockedLag(name) {
  const waiting = longWaiting(name);
  return waiting > 0 || openIn(name, null).some(isOld) ? waiting + hiddenMessages("open", topics.value?.get(name)?.compaction) : 0;
}

/** @param {Transaction} transaction */
function isOld({ age_ms: age }) {
  return age >= AGE_MIN_MS;
}

/** The transactions that write to a topic, oldest first. @param {string} name @param {number | null} only a partition */
function openIn(name, only) {
  return (transactions.current ?? []).filter((one) => one.topics.some(({ topic, partitions }) => topic === name && (only === null || partitions.includes(only))));
}

/**
 * @param {{ topic: string, partition?: number | null }} place
 * @param {number} waiting
 * @param {string} effect
 */
export function waitingNotice({ topic, partition = null }, waiting, effect) {
  if (waiting === 0) return null;
  const [oldest, ...others] = openIn(topic, partition);
  const cause = oldest ? ["transaction ", h("a", { href: address(["topics", topic, "details"]) }, h("bdi", {}, withOwner(oldest.id, accessStatus.value))), others.length > 0 && ` and ${count(others.length)} more`] : "an open transaction";
  return h("p", { class: "notice" }, `${counted(waiting, "message")} ${plural(waiting, "waits", "wait")} behind `, cause, `. ${effect}`);
}

/** @param {Transaction} transaction */
function abort({ id, topics: written }) {
  ask({
    title: "Abort the transaction?",
    text: () => h("p", {}, "The messages that ", h("bdi", { class: "mono" }, withOwner(id, accessStatus.value)), ` has not committed to ${listed(written.map(({ topic }) => topic))} are discarded, and its producer gets an error. Readers continue with the messages behind them.`),
    action: "Abort",
    isDangerous: true,
    run: async () => {
      const response = await request("/v1/transactions/abort", { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ id }) });
      transactions.refresh();
      topics.refresh();
      refreshGroups();
      if (!(await response.json()).aborted) throw new Error("The transaction had already ended. It may have been committed.");
    },
  });
}

/** The transactions that hold the readers of a topic back. @param {string} name */
export function openTransactions(name) {
  const old = openIn(name, null).filter(isOld);
  const waiting = longWaiting(name);
  if (old.length === 0) return waitingNotice({ topic: name }, waiting, "Readers continue when it ends.");
  const rows = old.slice(0, SHOWN_MAX).map((one) => {
    const { id, phase, age_ms: age, timeout_ms: timeout } = one;
    const { name: ownId, owner } = splitOwner(id, accessStatus.value);
    const partitions = one.topics.find(({ topic }) => topic === name)?.partitions ?? [];
    const end = phase !== "open" ? `It is ${phase}.` : age < timeout ? `It times out in ${duration((timeout - age) / 1000)}.` : "It has timed out.";
    const where = `${plural(partitions.length, "partition", "partitions")} ${listed(partitions.map(String))}`;
    return h("p", { key: id, class: "notice with-button" },
      h("span", {}, h("bdi", { class: "mono" }, ownId), owner && ` of ${owner}`, ` began ${duration(age / 1000)} ago, and writes to ${where}. ${end}`),
      phase === "open" && mayAbort(id, name) && h("button", { type: "button", onclick: () => abort(one) }, "Abort ..."));
  });
  return h("section", { key: "transactions", "aria-label": "Open transactions" },
    h("h2", {}, "Open transactions"),
    h("p", { class: "hint" }, "Readers of committed messages stop at the first message of an open transaction.", waiting > 0 && ` ${counted(waiting, "message")} ${plural(waiting, "waits", "wait")} behind it.`),
    rows,
    old.length > SHOWN_MAX && h("p", { class: "hint" }, `And ${count(old.length - SHOWN_MAX)} more, which `, h("code", {}, "hcube transaction list"), " shows."));
}
