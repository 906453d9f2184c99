// The messages of a topic that the page holds: stored ones on demand, new ones from the live tail, all through one filter.

import { get, messagesPath, topicPath } from "./api.js";
import { Filter } from "./filter.js";
import { History, isNewer } from "./history.js";
import { redraw } from "./redraw.js";
import { fromStart, hasStart, storedRanges } from "./selection.js";
import { Tail } from "./tail.js";

/** @typedef {import("./types.d.ts").Message} Message */
/** @typedef {import("./types.d.ts").Topic} Topic */
/**
 * @typedef {object} Row
 * @property {Message} message
 * @property {number} at when it came through the live tail, or 0
 * @property {import("./content.js").Token[]} [line] its value on one line, once it was shown
 */

/** Rows that the page keeps. */
export const ROWS_MAX = 5000;
/** Rows that are loaded at a time. */
const PAGE = 200;
/** Messages that are read at a time for a filter. */
const SCAN = 4000;

export class MessageList {
  /** Newest first, or oldest first if the selection has a start. @type {Row[]} */
  rows = [];
  /** New rows that wait while the list is paused. @type {Row[]} */
  pending = [];
  /** Messages that the live tail left out. */
  skipped = 0;
  /** New messages that the filter has seen. */
  arrived = 0;
  isPaused = false;
  isLoading = true;
  /** @type {Error | null} */
  error = null;
  /** The topic when the list was opened. @type {Topic | null} */
  description = null;
  /** Partitions that are left out, because they have no leader. @type {number[]} */
  down = [];
  /** @type {History | null} */
  history = null;
  /** @type {Tail | null} */
  tail = null;
  /** The next offset of each partition. @type {Map<number, number>} */
  #next = new Map();
  #isStopped = false;
  #isClosed = false;

  /** @param {import("./selection.js").Selection} selection */
  constructor(selection) {
    this.selection = selection;
    this.filter = new Filter(selection.filter);
    this.#open();
  }

  close() {
    this.#isClosed = true;
    this.history?.stop();
    this.tail?.stop();
  }

  async #open() {
    const { selection } = this;
    const { topic, partition } = selection;
    try {
      /** @type {Topic} */
      const description = await get(topicPath(topic));
      const { ranges, down } = storedRanges(description, selection);
      // A subscription needs all of its partitions. Without one of them, `update` reads the new messages.
      const end = down.length > 0 || hasStart(selection) ? null : await get(messagesPath(topic, { partition, from: "latest", limit: 1 }));
      /** @type {Map<number, number>} */
      const ends = new Map(end?.high_watermarks.map((/** @type {any} */ one) => [one.partition, one.high_watermark]));
      const selected = (await fromStart(ranges, selection)).map((range) => ({ ...range, end: ends.get(range.partition) ?? range.end }));
      if (this.#isClosed) return;
      this.description = description;
      this.down = down;
      this.#next = new Map(selected.map((range) => [range.partition, range.end]));
      this.history = new History(topic, selected, hasStart(selection));
      if (end) this.tail = new Tail(topic, partition, end.next, this.#next, (messages, skipped) => this.#receive(messages, skipped));
      this.isLoading = false;
      redraw();
      await this.loadMore();
    } catch (error) {
      this.#fail(error);
    }
  }

  /**
   * Whether the list must be read again, because partitions have failed, returned or were added, or the topic is a new one.
   * @param {Topic} description
   */
  isOutdated(description) {
    const before = this.description;
    if (!before) return this.error !== null && (this.selection.partition ?? 0) < description.partitions.length && /** @type {any} */ (this.error).code !== "forbidden";
    if (before.id !== description.id || before.partitions.length !== description.partitions.length) return true;
    return storedRanges(description, this.selection).down.join() !== this.down.join();
  }

  /**
   * Reads the new messages of the remaining partitions while others are down.
   * @param {Topic} description
   */
  async update(description) {
    if (this.down.length === 0 || hasStart(this.selection)) return;
    const ranges = storedRanges(description, this.selection).ranges.map(({ partition, start, end }) => ({ partition, start: Math.max(start, this.#next.get(partition) ?? end), end }));
    const added = new History(this.selection.topic, ranges.filter(({ start, end }) => start < end));
    const messages = await added.next(this.selection.filter ? SCAN : PAGE);
    for (const { partition, start, end } of ranges) this.#next.set(partition, Math.max(start, end));
    this.#receive(messages, added.total - messages.length);
  }

  /** @param {unknown} error */
  #fail(error) {
    this.isLoading = false;
    if (!this.#isClosed) this.error = /** @type {Error} */ (error);
    redraw();
  }

  /** Whether more stored messages can be loaded. */
  get hasMore() {
    return this.history !== null && !this.history.isComplete && this.rows.length < ROWS_MAX && !this.error;
  }

  /** Loads a page of stored messages. With a filter, that can mean to read the whole topic. */
  async loadMore() {
    if (this.isLoading || !this.history || !this.hasMore) return;
    [this.isLoading, this.#isStopped] = [true, false];
    redraw();
    try {
      for (let found = 0; found < PAGE && this.hasMore && !this.#isStopped && !this.#isClosed; ) {
        const messages = await this.history.next(this.selection.filter ? SCAN : PAGE);
        const matching = messages.filter(this.filter.matches);
        found += matching.length;
        this.rows.push(...matching.map((message) => ({ message, at: 0 })));
        redraw();
      }
      this.isLoading = false;
      redraw();
    } catch (error) {
      this.#fail(error);
    }
  }

  /** Stops the search in stored messages. */
  stopSearch() {
    this.#isStopped = true;
  }

  /**
   * @param {Message[]} messages
   * @param {number} skipped
   */
  #receive(messages, skipped) {
    this.skipped += skipped;
    this.arrived += messages.length;
    const at = performance.now();
    const matching = messages.filter(this.filter.matches).sort((a, b) => (isNewer(a, b) ? -1 : isNewer(b, a) ? 1 : b.offset - a.offset));
    this.pending = [...matching.map((message) => ({ message, at })), ...this.pending];
    if (!this.isPaused) this.showPending();
    else if (this.pending.length > ROWS_MAX) {
      this.skipped += this.pending.length - ROWS_MAX;
      this.pending.length = ROWS_MAX;
    }
    redraw();
  }

  /** Moves the new rows into the list, which forgets its oldest ones. */
  showPending() {
    if (this.pending.length === 0) return;
    this.rows = [...this.pending, ...this.rows];
    this.pending = [];
    if (this.rows.length > ROWS_MAX) this.history?.rewind(this.rows.splice(ROWS_MAX).map(({ message }) => message));
  }

  /** @param {boolean} isPaused */
  pause(isPaused) {
    this.isPaused = isPaused;
    if (!isPaused) this.showPending();
    redraw();
  }
}
