// Which messages of a topic a list or a download contains.

import { get, inParallel, messagesPath } from "./api.js";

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
export function storedRanges({ partitions }, { topic, partition: only }) {
  if (only !== null && only >= partitions.length) throw new Error(`${topic} has no partition ${only}`);
  /** @type {import("./history.js").Range[]} */
  const ranges = [];
  /** @type {number[]} */
  const down = [];
  for (const { partition, start_offset: start, high_watermark: end } of only === null ? partitions : [partitions[only]]) {
    if (typeof start === "number" && typeof end === "number") ranges.push({ partition, start, end });
    else down.push(partition);
  }
  return { ranges, down };
}

/**
 * Leaves out the messages before the start of a selection.
 * @param {import("./history.js").Range[]} ranges
 * @param {Selection} selection
 */
export function fromStart(ranges, { topic, time, offset }) {
  return inParallel(ranges, async ({ partition, start, end }) => {
    let first = offset ?? start;
    if (time !== null && start < end) {
      const { messages } = await get(messagesPath(topic, { partition, from: `timestamp:${time}`, limit: 1 }));
      first = messages[0]?.offset ?? end;
    }
    return { partition, start: Math.min(end, Math.max(start, first)), end };
  });
}
