// Reads the stored messages of several partitions in the order of time: backwards from their ends, or forwards from their starts.

import { inParallel, messagesPath, request } from "./api.js";
import { HEADER_ORDER } from "./headers.js";
import { messagesIn } from "./holes.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {import("./holes.js").Range} Range */
/** What is left of a partition. `read` has the messages that were read and not taken yet, the next one last. @typedef {Range & { read: Message[] }} Source */
/**
 * @typedef {object} Progress
 * @property {number} expected the messages of the whole range
 * @property {number} fetched the messages that were read
 * @property {number} span the offsets of the next step backwards. It grows where few of them have a message
 * @property {number} crowded a step backwards to this offset has found too many messages
 */

/** Messages of one request. With many partitions, requests do not become smaller than this share of the wanted messages. */
const READ_MIN = 20;
const SHARES_MAX = 32;
/** A step backwards that finds few messages makes the next one this many times longer. */
const SPAN_GROWTH = 4;
/** Bytes of one response. */
const RESPONSE_BYTES_MAX = 4 << 20;
/** A replica may get a message a moment after its leader. A read waits so long for it, in milliseconds. */
const WAIT_MS = 10_000;

/**
 * Takes the next messages from the sources, as long as every source with more messages has read some. Otherwise one that belongs
 * before them could still come.
 * @param {Source[]} sources
 * @param {number} limit
 * @param {boolean} [isForward] whether the oldest come first
 * @returns {Message[]}
 */
export function takeNext(sources, limit, isForward = false) {
  /** @type {Message[]} */
  const taken = [];
  while (taken.length < limit) {
    /** @type {Source | undefined} */
    let next;
    for (const source of sources) {
      if (source.read.length === 0) {
        if (source.end > source.start) return taken;
      } else if (!next || isNewer(source.read[source.read.length - 1], next.read[next.read.length - 1]) !== isForward) next = source;
    }
    if (!next) return taken;
    taken.push(/** @type {Message} */ (next.read.pop()));
  }
  return taken;
}

/** @param {Message} a @param {Message} b */
export function isNewer(a, b) {
  return a.timestamp_ms !== b.timestamp_ms ? a.timestamp_ms > b.timestamp_ms : a.partition > b.partition;
}

export class History {
  /** Messages that were read, also those that no filter let through. */
  scanned = 0;
  #abort = new AbortController();

  /**
   * @param {string} topic
   * @param {Range[]} ranges what to read
   * @param {boolean} [isForward]
   */
  constructor(topic, ranges, isForward = false) {
    this.topic = topic;
    this.isForward = isForward;
    /** @type {(Source & Progress)[]} */
    this.sources = ranges.map((range) => ({ ...range, read: [], expected: messagesIn(range), fetched: 0, span: 0, crowded: Infinity }));
  }

  /** The messages of all ranges. */
  get total() {
    return this.sources.reduce((sum, { start, end, expected, fetched }) => sum + (end > start ? Math.max(expected, fetched) : fetched), 0);
  }

  /** Whether `total` may still change, because a compacted partition was not read completely. */
  get isEstimate() {
    return this.sources.some(({ start, end, holes }) => holes && end > start);
  }

  get isComplete() {
    return this.sources.every(({ read, start, end }) => read.length === 0 && end <= start);
  }

  /**
   * Reads the next messages. Returns fewer than `limit` only if there are no more.
   * @param {number} limit
   * @returns {Promise<Message[]>}
   */
  async next(limit) {
    /** @type {Message[]} */
    const taken = [];
    for (;;) {
      taken.push(...takeNext(this.sources, limit - taken.length, this.isForward));
      const empty = this.sources.filter(({ read, start, end }) => read.length === 0 && end > start);
      if (taken.length >= limit || empty.length === 0) break;
      const size = Math.max(READ_MIN, Math.ceil((limit * 1.5) / Math.min(this.sources.length, SHARES_MAX)));
      await inParallel(empty, (source) => (this.isForward ? this.#readForward(source, size) : this.#readBackward(source, size)));
    }
    this.scanned += taken.length;
    return taken;
  }

  /** @param {Source & Progress} source @param {number} size */
  async #readForward(source, size) {
    const { read, next } = await this.#read(source, source.start, size, size);
    source.read = read.reverse();
    source.fetched += read.length;
    source.start = next;
  }

  /**
   * Peers only read forwards. So this reads the last offsets of a source, as many as should have `size` messages.
   * @param {Source & Progress} source
   * @param {number} size
   */
  async #readBackward(source, size) {
    const span = Math.max(size, source.crowded < source.end ? Math.ceil((source.end - source.crowded) / 2) : source.span);
    const first = Math.max(source.start, source.end - span);
    const { read, next } = await this.#read(source, first, size, 2 * size);
    if (next < source.end) {
      source.crowded = next;
      return;
    }
    source.read = read;
    source.fetched += read.length;
    source.end = first;
    source.span = 2 * read.length < size ? span * SPAN_GROWTH : span;
  }

  /**
   * Reads from an offset to the end of a source, or until there are enough messages. Returns them, and the offset to continue at.
   * @param {Source & Progress} source
   * @param {number} first
   * @param {number} size the messages of one request
   * @param {number} enough
   */
  async #read(source, first, size, enough) {
    const { partition, end } = source;
    /** @type {Message[]} */
    const read = [];
    let from = first;
    // A response with large messages has fewer than requested.
    while (from < end && read.length < enough) {
      const path = messagesPath(this.topic, { partition, from, limit: Math.min(size, end - from), max_bytes: RESPONSE_BYTES_MAX, wait: WAIT_MS });
      try {
        /** @type {{ messages: Message[] }} */
        const { messages } = await (await request(path, { headers: { [HEADER_ORDER]: "true" }, signal: this.#abort.signal })).json();
        if (messages.length === 0) throw new Error(`partition ${partition} did not return its message ${from}`);
        read.push(...messages.filter(({ offset }) => offset < end));
        from = messages[messages.length - 1].offset + 1;
      } catch (error) {
        // Retention or a purge has deleted messages meanwhile.
        const start = /** @type {any} */ (error).problem?.start_offset;
        if (!(start > from)) throw error;
        source.expected -= messagesIn({ ...source, start: this.isForward ? from : source.start, end: Math.min(start, end) });
        from = start;
        source.start = start;
      }
    }
    return { read, next: from };
  }

  /**
   * Goes back to newer positions, because the page has dropped these messages.
   * @param {Message[]} dropped
   */
  rewind(dropped) {
    for (const { partition, offset } of dropped) {
      const source = this.sources.find((one) => one.partition === partition);
      if (source && offset + 1 > source.end) [source.end, source.read] = [offset + 1, []];
    }
  }

  stop() {
    this.#abort.abort();
  }
}
