// Requests to the peer that serves this page.

import { HEADER_ORDER } from "./headers.js";
import { redraw } from "./redraw.js";

const TOKEN = "hcube-token";
/** Requests at a time. Browsers open six connections to a peer, and a live tail needs one of them. */
const REQUESTS_MAX = 4;

/** Timeout of a request, unless the caller can end it. */
const TIMEOUT_MS = 15_000;

/** Whether the peer refused the last request without a valid token. */
export const access = { isTokenMissing: false, reason: "" };

/** A problem document of the API, or a failed connection, whose code is `unreachable`. */
export class ApiError extends Error {
  /**
   * @param {string} code
   * @param {string} detail
   * @param {Record<string, any>} [problem] the document
   */
  constructor(code, detail, problem = {}) {
    super(detail);
    this.code = code;
    this.problem = problem;
  }
}

/** Keeps a token for this tab, and begins again with it. @param {string} token */
export function useToken(token) {
  sessionStorage.setItem(TOKEN, token.trim());
  location.reload();
}

/**
 * Sends a request and returns its response. The status is always a success.
 * @param {string} path
 * @param {RequestInit} [options]
 * @throws {ApiError}
 */
export async function request(path, options = {}) {
  const headers = new Headers(options.headers);
  const token = sessionStorage.getItem(TOKEN);
  if (token) headers.set("authorization", `Bearer ${token}`);
  const signal = options.signal ?? AbortSignal.timeout(TIMEOUT_MS);
  let response;
  try {
    // Relative to the page, so that the console also works behind a proxy with a path of its own.
    response = await fetch(path.startsWith("/") ? `..${path}` : path, { ...options, headers, signal, cache: "no-store" });
  } catch (error) {
    if (signal.aborted && signal.reason?.name !== "TimeoutError") throw error;
    throw new ApiError("unreachable", options.method ? "this peer does not respond, so it is unknown whether the change was made" : "this peer does not respond");
  }
  if (response.ok) {
    access.isTokenMissing = false;
    return response;
  }
  const problem = await response.json().catch(() => ({}));
  const error = new ApiError(problem.code ?? `http-${response.status}`, problem.detail ?? `status ${response.status}`, problem);
  if (response.status === 401) {
    access.isTokenMissing = true;
    access.reason = token ? error.message : "";
    redraw();
  }
  throw error;
}

/**
 * @param {string} path
 * @param {AbortSignal} [signal] ends the request before its timeout
 * @returns {Promise<any>}
 */
export async function get(path, signal) {
  return (await request(path, { headers: { [HEADER_ORDER]: "true" }, signal: signal && AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) })).json();
}

/**
 * Sends a request that changes something.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body] sent as JSON
 */
export async function send(method, path, body) {
  await request(path, body === undefined ? { method } : { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
}

/**
 * The path of a topic in the API.
 * @param {string} topic
 * @param {string} [rest]
 */
export function topicPath(topic, rest = "") {
  return `/v1/topics/${encodeURIComponent(topic)}${rest}`;
}

/**
 * The path that reads messages, with the times of Kafka's producers.
 * @param {string} topic
 * @param {Record<string, string | number | null>} query `null` is left out
 */
export function messagesPath(topic, query) {
  const pairs = Object.entries({ ...query, producer_time: true }).filter(([, value]) => value !== null);
  return topicPath(topic, `/messages?${new URLSearchParams(pairs.map(([name, value]) => [name, String(value)]))}`);
}

/**
 * Runs requests for all items, a few at a time.
 * @template T, R
 * @param {T[]} items
 * @param {(item: T) => Promise<R>} run
 * @param {number} [atOnce]
 * @returns {Promise<R[]>}
 */
export async function inParallel(items, run, atOnce = REQUESTS_MAX) {
  /** @type {R[]} */
  const results = new Array(items.length);
  let next = 0;
  const worker = async () => {
    while (next < items.length) {
      const index = next++;
      results[index] = await run(items[index]);
    }
  };
  await Promise.all(Array.from({ length: Math.min(atOnce, items.length) }, worker));
  return results;
}
