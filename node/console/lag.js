// How fast a consumer group catches up, and which messages hold it up.

import { duration, rate } from "./format.js";

/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {{ at: number, lag: number, published: number, positions: number }} Sample the lag, the end of the topic and the sum of the positions at a time in milliseconds */
/** @typedef {{ partition: number, offset: number, delivery?: import("./types.d.ts").Delivery }} Blocker */

/** Samples that are compared, one every two seconds. */
const SAMPLES_MAX = 15;
/** Kafka's consumers commit every five seconds by default. A position that stays for longer than this is stuck, in milliseconds. */
const STUCK_MS = 15_000;
/** If no message waits longer, changes of the lag are noise and no trend. */
const KEEPS_UP_SECONDS = 5;

/**
 * Adds a sample. A rewind or a retry of dead messages raises the lag without a publish, and a compaction lowers it
 * without a consumer. The measurement then begins again.
 * @param {Sample[]} samples
 * @param {Pick<Group, "lag" | "partitions"> & Partial<Group>} group
 * @param {number} at
 */
export function addSample(samples, { lag, partitions, in_flight: inFlight, retrying }, at) {
  const published = partitions.reduce((sum, { high_watermark: end }) => sum + end, 0);
  const positions = partitions.reduce((sum, { position }) => sum + (position ?? 0), 0);
  const last = samples.at(-1);
  const finished = last ? last.lag - lag + published - last.published : 0;
  const isIdle = inFlight === 0 && retrying === 0 && positions === last?.positions;
  const hasJumped = finished < 0 || (finished > 0 && isIdle);
  return [...(hasJumped ? [] : samples), { at, lag, published, positions }].slice(-SAMPLES_MAX);
}

/**
 * Says when a group will have caught up, from its lag over the last half minute.
 * @param {Sample[]} samples the newest last
 * @param {Group} group
 * @param {number} [waiting] the messages of its topic in and behind transactions
 * @returns {{ text: string, level: "good" | "busy" | "warning" }}
 */
export function catchUp(samples, { kind, lag, lag_seconds: age, in_flight: inFlight, retrying, order, members, without_commit: withoutCommit }, waiting = 0) {
  if (lag === 0) return withoutCommit ? { text: "partitions without a commit", level: "warning" } : { text: "up to date", level: "good" };
  if (kind === "kafka" && members === 0) return { text: "no consumer", level: "warning" };
  if (lag <= waiting) return { text: "waits for a transaction", level: "warning" };
  const [first, last] = [samples[0], samples[samples.length - 1]];
  const seconds = first && last ? (last.at - first.at) / 1000 : 0;
  const finished = seconds === 0 ? 0 : first.lag - last.lag + last.published - first.published;
  if (finished === 0 && retrying > 0) return { text: order === "partition" ? "blocked by a failed message" : "waits for a retry", level: "warning" };
  if (seconds === 0) return { text: "measuring", level: "busy" };
  if (finished === 0) {
    if (kind !== "kafka" && inFlight === 0) return { text: "no active consumer", level: "warning" };
    return { text: `no progress in the last ${duration(seconds)}`, level: 1000 * seconds >= STUCK_MS ? "warning" : "busy" };
  }
  if (age <= KEEPS_UP_SECONDS) return { text: "keeps up", level: "good" };
  const speed = (first.lag - last.lag) / seconds;
  if (speed > 0) return { text: `catches up in ${duration(Math.max(1, last.lag / speed))}`, level: "busy" };
  return speed < 0 ? { text: `falls behind by ${rate(-speed)}`, level: "warning" } : { text: "keeps its distance", level: "busy" };
}

/**
 * The failed messages that block partitions of an ordered group.
 * @param {Group} group
 * @param {import("./types.d.ts").Delivery[]} deliveries
 * @returns {Blocker[]}
 */
export function failedBlockers({ order, partitions }, deliveries) {
  if (order !== "partition") return [];
  const first = deliveries.filter(({ partition, offset, failures }) => failures > 0 && partitions[partition]?.position === offset);
  return first.map((delivery) => ({ partition: delivery.partition, offset: delivery.offset, delivery }));
}

/**
 * The offset of the next message of a group in a partition. With holes, the message may have a later one.
 * @param {Group["partitions"][number]} partition
 * @param {boolean} hasHoles
 */
export function nextOffset({ high_watermark: end, position, lag, without_commit: withoutCommit }, hasHoles) {
  if (hasHoles) return (lag ?? withoutCommit) ? position ?? 0 : end;
  // Retention may have deleted the message at the position.
  return Math.max(position ?? 0, end - (lag ?? withoutCommit ?? 0));
}

/** Finds the partitions in which a Kafka consumer does not get past a message. */
export class StuckPartitions {
  /** @type {Map<number, { offset: number, since: number }>} */
  #waiting = new Map();

  /**
   * @param {Group} group
   * @param {number} at
   * @param {boolean} [hasHoles]
   * @returns {Blocker[]}
   */
  update({ partitions }, at, hasHoles = false) {
    const behind = partitions.filter((one) => one.consumer !== undefined && nextOffset(one, hasHoles) < one.high_watermark);
    this.#waiting = new Map(behind.map((one) => {
      const before = this.#waiting.get(one.partition);
      const offset = nextOffset(one, hasHoles);
      return [one.partition, before?.offset === offset ? before : { offset, since: at }];
    }));
    return [...this.#waiting].filter(([, { since }]) => at - since >= STUCK_MS).map(([partition, { offset }]) => ({ partition, offset }));
  }
}
