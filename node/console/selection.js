// Which messages of a topic a list or a download contains.

import { get, inParallel, messagesPath } from "./api.js";
import { storedRange } from "./holes.js";

/** @typedef {import("./types.d.ts").Topic} Topic */
/**
 * @typedef {object} Selection
 * @property {string} topic
 * @property {number | null} partition `null` for all
 * @property {string} filter
 * @property {number | null} time the messages from this time on, in milliseconds
 * @property {number | null} offset the messages from this offset on
 */

/**
 * @param {string} topic
 * @param {URLSearchParams} query
 * @returns {Selection}
 */
export function selectionOf(topic, query) {
  /** @param {string} name */
  const number = (name) => (/^\d{1,15}$/.test(query.get(name) ?? "") ? Number(query.get(name)) : null);
  return { topic, partition: number("partition"), filter: query.get("filter") ?? "", time: number("time"), offset: number("offset") };
}

/** Whether a selection begins at a position, instead of the newest message. @param {Selection} selection */
export function hasStart({ time, offset }) {
  return time !== null || offset !== null;
}

/**
 * The selected partitions: the stored messages of those with a leader, and the numbers of the others.
 * @param {Topic} description
 * @param {Selection} selection
 */
export function storedRanges({ partitions, compaction }, { topic, partition: only }) {
  if (only !== null && only >= partitions.length) throw new Error(`${topic} has no partition ${only}`);
  /** @type {import("./holes.js").Range[]} */
  const ranges = [];
  /** @type {number[]} */
  const down = [];
  for (const one of only === null ? partitions : [partitions[only]]) {
    const range = storedRange(one.partition, one, compaction);
    if (range) ranges.push(range);
    else down.push(one.partition);
  }
  return { ranges, down };
}

/**
 * Leaves out the messages before the start of a selection.
 * @param {import("./holes.js").Range[]} ranges
 * @param {Selection} selection
 */
export function fromStart(ranges, { topic, time, offset }) {
  return inParallel(ranges, async (range) => {
    const { partition, start, end } = range;
    let first = offset ?? start;
    if (time !== null && start < end) {
      const { messages } = await get(messagesPath(topic, { partition, from: `timestamp:${time}`, limit: 1 }));
      first = messages[0]?.offset ?? end;
    }
    return { ...range, start: Math.min(end, Math.max(start, first)) };
  });
}
