// Messages and rates of topics, from their offsets and their compaction. A figure is `null` while a partition has no leader.

import { compareNames } from "./compare.js";
import { messagesIn, storedRange } from "./holes.js";

/** @typedef {import("./types.d.ts").TopicSummary} TopicSummary */
/** @typedef {import("./types.d.ts").Offsets} Offsets */
/**
 * @typedef {object} Figures
 * @property {number | null} stored
 * @property {number | null} published all messages so far, also deleted ones
 * @property {number[]} down the partitions without a leader
 * @property {number[]} rates messages a second, the newest last. Empty until two samples in a row are complete
 * @property {number} at the time of the sample in milliseconds
 */
/** @typedef {TopicSummary & Figures} TopicRow */

/** The topic in which hcube keeps the positions of Kafka's groups. */
export const INTERNAL_TOPIC = "hcube.kafka-groups";
/** Rates that are kept for a line. */
const RATES_MAX = 40;

/**
 * @param {Offsets[]} offsets
 * @param {Figures | undefined} before the figures of the last sample
 * @param {number} at
 * @param {import("./types.d.ts").Compaction} [compaction] with the same partitions as `offsets`
 * @returns {Figures}
 */
export function figuresOf(offsets, before, at, compaction) {
  /** @type {number[]} */
  const down = [];
  let stored = 0;
  let published = 0;
  offsets.forEach((one, partition) => {
    const range = storedRange(partition, one, compaction);
    if (!range) down.push(partition);
    else {
      const state = compaction?.partitions?.[partition];
      stored += messagesIn(range) + (state?.waiting ?? 0);
      published += state?.stored_end ?? range.end;
    }
  });
  if (down.length > 0) return { stored: null, published: null, down, rates: [], at };
  if (!before || before.published === null || at <= before.at) return { stored, published, down, rates: [], at };
  const rate = Math.max(0, published - before.published) / ((at - before.at) / 1000);
  return { stored, published, down, rates: [...before.rates, rate].slice(-RATES_MAX), at };
}

/**
 * All topics by name, in their natural order.
 * @param {TopicSummary[]} summaries
 * @param {Map<string, TopicRow> | undefined} before
 * @param {number} at
 * @returns {Map<string, TopicRow>}
 */
export function topicRows(summaries, before, at) {
  return new Map(summaries.toSorted((a, b) => compareNames(a.name, b.name)).map((topic) => {
    const last = before?.get(topic.name);
    return [topic.name, { ...topic, ...figuresOf(topic.offsets ?? [], last?.id === topic.id ? last : undefined, at, topic.compaction) }];
  }));
}

/**
 * The rates of all topics together.
 * @param {TopicRow[]} rows
 */
export function totals(rows) {
  const measured = rows.filter(({ rates }) => rates.length > 0);
  const length = measured.reduce((most, { rates }) => Math.max(most, rates.length), 0);
  const rates = Array.from({ length }, (_, index) => measured.reduce((sum, row) => sum + (row.rates.at(index - length) ?? 0), 0));
  const isKnown = rows.every(({ down }) => down.length === 0);
  return { rates: isKnown ? rates : [], isKnown };
}
