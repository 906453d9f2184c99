// The live tail of a topic. It passes messages on ten times a second, and leaves messages out before it slows the tab or the peer.

import { get, messagesPath, request } from "./api.js";
import { History } from "./history.js";
import { redraw } from "./redraw.js";
import { EventParser } from "./sse.js";

/** @typedef {import("./types.d.ts").Message} Message */

const FLUSH_MS = 100;
/** Messages that are parsed for one flush. More are skipped, and the connection pauses. */
const BATCH_MAX = 1000;
const PAUSE_MS = 1000;
/** Messages that are shown after others were skipped. */
const NEWEST = 200;

export class Tail {
  /** Why the last connection ended. @type {Error | null} */
  error = null;
  /** Whether the peer has accepted the subscription once. */
  isConnected = false;
  /** The data of events that were not parsed yet. @type {string[]} */
  #waiting = [];
  /** Whether messages were dropped, so that `cursor` is ahead of `next`. */
  #isBehind = false;
  #isEnded = false;
  #abort = new AbortController();
  #timer = 0;
  /** @type {() => void} */
  #wake = () => {};

  /**
   * @param {string} topic
   * @param {number | null} partition `null` for all
   * @param {string} cursor where to begin
   * @param {Map<number, number>} next the next offset of each partition
   * @param {(messages: Message[], skipped: number) => void} receive messages in the order of their arrival, and how many are missing
   */
  constructor(topic, partition, cursor, next, receive) {
    this.topic = topic;
    this.partition = partition;
    this.cursor = cursor;
    this.next = next;
    this.receive = receive;
    document.addEventListener("visibilitychange", this.#show);
    this.#timer = setInterval(() => this.#flush(), FLUSH_MS);
    this.#run();
  }

  stop() {
    this.#isEnded = true;
    clearInterval(this.#timer);
    document.removeEventListener("visibilitychange", this.#show);
    this.#abort.abort();
    this.#wake();
  }

  /** A hidden tab needs no messages, and its connection is one of the six that browsers open to a peer. */
  #show = () => {
    if (document.hidden) this.#abort.abort();
    else this.#wake();
  };

  async #run() {
    while (!this.#isEnded) {
      if (!document.hidden) {
        this.#abort = new AbortController();
        try {
          await (this.#isBehind ? this.#skip() : this.#read());
        } catch (error) {
          if (!this.#abort.signal.aborted) this.error = /** @type {Error} */ (error);
        }
      }
      if (this.#isEnded) return;
      await new Promise((resolve) => {
        this.#wake = () => resolve(undefined);
        if (!document.hidden) setTimeout(resolve, PAUSE_MS);
      });
    }
  }

  async #read() {
    const headers = { accept: "text/event-stream" };
    const response = await request(messagesPath(this.topic, { partition: this.partition, from: this.cursor }), { headers, signal: this.#abort.signal });
    this.error = null;
    this.isConnected = true;
    redraw();
    const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
    const [parser, decoder] = [new EventParser(), new TextDecoder()];
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      for (const { event, data } of parser.push(decoder.decode(value, { stream: true }))) {
        if (event === "problem") throw new Error(JSON.parse(data).detail);
        this.#waiting.push(data);
      }
      if (parser.lastId) this.cursor = parser.lastId;
      if (this.#waiting.length > BATCH_MAX) return this.#skip();
    }
  }

  /** Shows the newest messages, and continues behind them after a pause, so that a fast topic costs the peer little. */
  async #skip() {
    this.#abort.abort();
    this.#abort = new AbortController();
    this.#isBehind = true;
    this.#flush();
    const end = await get(messagesPath(this.topic, { partition: this.partition, from: "latest", limit: 1 }));
    /** @type {import("./holes.js").Range[]} */
    const missing = end.high_watermarks.map((/** @type {{ partition: number, high_watermark: number }} */ one) =>
      ({ partition: one.partition, start: this.next.get(one.partition) ?? 0, end: one.high_watermark }));
    const history = new History(this.topic, missing);
    const newest = (await history.next(NEWEST)).reverse();
    for (const range of missing) this.next.set(range.partition, Math.max(range.start, range.end));
    this.cursor = end.next;
    this.#isBehind = false;
    this.receive(newest, history.total - newest.length);
  }

  #flush() {
    if (this.#waiting.length === 0) return;
    /** @type {Message[]} */
    const messages = this.#waiting.slice(0, BATCH_MAX).map((data) => JSON.parse(data));
    this.#waiting = [];
    for (const { partition, offset } of messages) this.next.set(partition, offset + 1);
    // Offsets that jump are no loss: compaction and transactions leave holes.
    this.receive(messages, 0);
  }
}
