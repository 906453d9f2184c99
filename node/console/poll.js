// Data that is read again and again while a view needs it and the tab is visible.

import { access } from "./api.js";
import { redraw } from "./redraw.js";

/** A slow response is requested less often, to leave the peer time for its clients. */
const PAUSE_FACTOR = 9;
/** Responses are also slow in an outage, whose end must appear soon. So the pause is at most this many intervals. */
const INTERVALS_MAX = 5;
/** After a request has run for so long, the last value no longer counts as current, in milliseconds. */
const OVERDUE_MS = 6000;

/** @template T */
export class Poll {
  /** The last value. @type {T | undefined} */
  value;
  /** Why the last request failed. @type {Error | undefined} */
  error;
  /** When the last value came, in the time of `performance.now()`. */
  at = 0;
  /** Called after each new value. */
  whenRead = () => {};
  #users = 0;
  #isRunning = false;
  /** Whether the value was asked for while an older request was running. */
  #isWanted = false;
  /** When the running request began. */
  #began = Infinity;
  #abort = new AbortController();
  /** @type {() => void} */
  #wake = () => {};

  /**
   * @param {(signal: AbortSignal, last: T | undefined) => Promise<T | undefined>} load
   * @param {number} seconds
   */
  constructor(load, seconds) {
    this.load = load;
    this.seconds = seconds;
    document.addEventListener("visibilitychange", () => this.#wake());
  }

  /** Whether the value may be out of date, because the last request failed or takes long. */
  get isStale() {
    return this.error !== undefined || performance.now() - this.#began > OVERDUE_MS;
  }

  /** The value, unless it may be out of date. */
  get current() {
    return this.isStale ? undefined : this.value;
  }

  /** Begins to read, until as many calls of `stop`. */
  start() {
    this.#users += 1;
    if (this.#isRunning) this.#wake();
    else this.#run();
  }

  stop() {
    this.#users -= 1;
  }

  /** Reads now, for example after a change. */
  refresh() {
    this.#isWanted = true;
    this.#wake();
  }

  /** Forgets the value and reads again, because the view shows something else. */
  reset() {
    this.#abort.abort();
    this.value = undefined;
    this.error = undefined;
    this.refresh();
  }

  async #run() {
    this.#isRunning = true;
    while (this.#users > 0) {
      this.#isWanted = false;
      const interval = 1000 * this.seconds;
      const busy = document.hidden || access.isTokenMissing ? 0 : await this.#read();
      if (this.#isWanted) continue;
      await new Promise((resolve) => {
        const timer = setTimeout(resolve, Math.min(Math.max(interval, busy * PAUSE_FACTOR), interval * INTERVALS_MAX));
        this.#wake = () => {
          clearTimeout(timer);
          resolve(undefined);
        };
      });
    }
    this.#isRunning = false;
  }

  /** Reads once, and returns how long it took. */
  async #read() {
    const began = performance.now();
    this.#began = began;
    this.#abort = new AbortController();
    const { signal } = this.#abort;
    try {
      const value = await this.load(signal, this.value);
      signal.throwIfAborted();
      this.value = value;
      this.error = undefined;
      this.at = performance.now();
      this.whenRead();
    } catch (error) {
      if (!signal.aborted) this.error = /** @type {Error} */ (error);
    }
    this.#began = Infinity;
    redraw();
    return performance.now() - began;
  }
}
