// The settings of a topic as a form, and the requests that the form stands for.

import { DURATIONS, SIZES, parseAmount, writeAmount } from "./units.js";

/** @typedef {import("./types.d.ts").Topic} Topic */
/** @typedef {{ partitions: string, age: string, size: string, messageSize: string, compaction: string, partitioner: string, others: string }} SettingsForm */

const POLICY = "cleanup.policy";
const DEFAULT_PARTITIONER = "xxh3";

/** The partitioners, with the clients that use them. @type {[name: string, text: string][]} */
export const PARTITIONERS = [["xxh3", "xxh3 (hcube)"], ["murmur2", "murmur2 (Java, KafkaJS)"], ["crc32", "crc32 (librdkafka)"], ["fnv1a", "fnv1a (sarama)"]];

/** @param {Topic} [topic] */
export function partitionerOf(topic) {
  return topic?.partitioner ?? DEFAULT_PARTITIONER;
}

/**
 * @param {Topic} [topic] none for a new topic
 * @returns {SettingsForm}
 */
export function settingsForm(topic) {
  const isCompacted = topic?.compaction?.mode === "on";
  const others = Object.entries(topic?.settings ?? {}).filter(([name]) => !isCompacted || name !== POLICY);
  return {
    partitions: String(topic?.partitions.length ?? 1),
    age: writeAmount(topic?.retention.age_ms, DURATIONS),
    size: writeAmount(topic?.retention.bytes, SIZES),
    messageSize: writeAmount(topic?.max_message_bytes, SIZES),
    compaction: isCompacted ? "on" : "off",
    partitioner: partitionerOf(topic),
    others: others.map(([name, value]) => `${name}=${value}`).join("\n"),
  };
}

/** @param {string} text lines of `name=value` */
function parseOthers(text) {
  return new Map(text.split("\n").filter((line) => line.trim() !== "").map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`“${line}” is no setting: write NAME=VALUE`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  }));
}

/** @param {string} text */
function parsePartitions(text) {
  if (!/^\d+$/.test(text.trim())) throw new Error(`“${text}” is no number of partitions`);
  return Number(text);
}

/** The policy that compacts a topic, and keeps the retention of the form in effect. @param {SettingsForm} form */
function compactPolicy({ age, size }) {
  return (parseAmount(age, DURATIONS) ?? parseAmount(size, SIZES)) === null ? "compact" : "compact,delete";
}

/** The body of the request that creates a topic. @param {SettingsForm} form */
export function creation(form) {
  const { partitions, age, size, messageSize, compaction, partitioner, others } = form;
  const settings = parseOthers(others);
  if (compaction === "on" && !settings.has(POLICY)) settings.set(POLICY, compactPolicy(form));
  return {
    partitions: parsePartitions(partitions),
    retention: { age_ms: parseAmount(age, DURATIONS), bytes: parseAmount(size, SIZES) },
    max_message_bytes: parseAmount(messageSize, SIZES) ?? undefined,
    partitioner: partitioner === DEFAULT_PARTITIONER ? undefined : partitioner,
    settings: settings.size > 0 ? Object.fromEntries(settings) : undefined,
  };
}

/**
 * The body of the request that changes a topic. It has only the edited fields, so that changes by others remain.
 * @param {SettingsForm} before
 * @param {SettingsForm} form
 */
export function patch(before, form) {
  /** @template T @param {keyof SettingsForm} name @param {(text: string) => T} parse */
  const edited = (name, parse) => (form[name] === before[name] ? undefined : parse(form[name]));
  const changed = edited("others", (text) => {
    const old = parseOthers(before.others);
    const wanted = parseOthers(text);
    const names = [...new Set([...old.keys(), ...wanted.keys()])].filter((name) => old.get(name) !== wanted.get(name));
    return Object.fromEntries(names.map((name) => [name, wanted.get(name) ?? null]));
  });
  const policy = form.compaction !== before.compaction && { [POLICY]: changed?.[POLICY] ?? (form.compaction === "on" ? compactPolicy(form) : null) };
  return {
    partitions: edited("partitions", parsePartitions),
    retention: { age_ms: edited("age", (text) => parseAmount(text, DURATIONS)), bytes: edited("size", (text) => parseAmount(text, SIZES)) },
    max_message_bytes: edited("messageSize", (text) => parseAmount(text, SIZES)),
    partitioner: edited("partitioner", String),
    settings: policy ? { ...changed, ...policy } : changed,
  };
}

/**
 * What a change does that cannot be undone.
 * @param {Topic} topic
 * @param {ReturnType<typeof patch>} change
 */
export function consequences({ partitions, retention, compaction }, change) {
  /** @param {number | null | undefined} wanted @param {number | null} current */
  const isLower = (wanted, current) => typeof wanted === "number" && wanted < (current ?? Infinity);
  const found = [];
  if ((change.partitions ?? 0) > partitions.length) found.push("Many keys move to another partition, so their order is lost once. Partitions cannot be removed.");
  if (change.partitioner && partitions.length > 1) found.push("The partitioner assigns many keys to another partition, so their order is lost once.");
  const policy = change.settings?.[POLICY];
  if (found.length > 0 && compaction && compaction.mode !== "never") found.push("A key that moves keeps its old value in the former partition, where no compaction removes it. So tombstones stay too, unless delete.retention.ms is set.");
  if (policy?.includes("compact") && compaction?.mode !== "on") found.push("All but the latest message of each key are deleted for good, and new messages need a key.");
  // The retention of a topic with `cleanup.policy=compact` only applies once the policy changes.
  const mayApply = Object.keys(change.settings ?? {}).some((name) => (name === POLICY && policy !== "compact") || name.startsWith("retention."));
  if (mayApply || isLower(change.retention.age_ms, retention.age_ms) || isLower(change.retention.bytes, retention.bytes)) found.push("Messages beyond the retention are deleted for good.");
  return found;
}
