// Reads the stored messages of several partitions in the order of time: backwards from their ends, or forwards from their starts.

import { inParallel, messagesPath, request } from "./api.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** The offsets from `start` to before `end`. @typedef {{ partition: number, start: number, end: number }} Range */
/**
 * What is left of a partition. `read` has the messages that were read and not taken yet, the next one last.
 * @typedef {Range & { read: Message[] }} Source
 */

/** Messages of one request. With many partitions, requests do not become smaller than this share of the wanted messages. */
const READ_MIN = 20;
const SHARES_MAX = 32;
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
    /** @type {Source[]} */
    this.sources = ranges.map((range) => ({ ...range, read: [] }));
    this.total = ranges.reduce((sum, { start, end }) => sum + end - start, 0);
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
      await inParallel(empty, (source) => this.#read(source, size));
    }
    this.scanned += taken.length;
    return taken;
  }

  /**
   * Reads the next `size` messages of a source.
   * @param {Source} source
   * @param {number} size
   */
  async #read(source, size) {
    const first = this.isForward ? source.start : Math.max(source.start, source.end - size);
    const end = this.isForward ? Math.min(source.end, first + size) : source.end;
    /** @type {Message[]} */
    const read = [];
    // A response with large messages has fewer than requested.
    for (let from = first; from < end; ) {
      const path = messagesPath(this.topic, { partition: source.partition, from, limit: end - from, max_bytes: RESPONSE_BYTES_MAX, wait: WAIT_MS });
      try {
        /** @type {{ messages: Message[] }} */
        const { messages } = await (await request(path, { signal: this.#abort.signal })).json();
        if (messages.length === 0) throw new Error(`partition ${source.partition} did not return its message ${from}`);
        read.push(...messages.filter(({ offset }) => offset < end));
        from = messages[messages.length - 1].offset + 1;
      } catch (error) {
        // Retention or a purge has deleted messages meanwhile.
        const start = /** @type {any} */ (error).problem?.start_offset;
        if (!(start > from)) throw error;
        this.total -= Math.min(start, source.end) - source.start - read.length;
        from = start;
        source.start = start;
      }
    }
    source.read = this.isForward ? read.reverse() : read;
    if (this.isForward) source.start = Math.max(source.start, end);
    else source.end = first;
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
