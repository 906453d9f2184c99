// What the sender of this page's requests may do. The console does not show what is not allowed.

import { get } from "./api.js";
import { redraw } from "./redraw.js";

/** The pause after a failed question, in milliseconds. */
const RETRY_MS = 2000;

/** `undefined` while the peer is asked. @type {Map<string, boolean | undefined>} */
const known = new Map();

/**
 * Whether something is allowed, or `undefined` until the peer has answered.
 * @param {"publish" | "subscribe" | "create" | "delete"} verb
 * @param {string} topic
 */
export function may(verb, topic) {
  const question = `verb=${verb}&topic=${encodeURIComponent(topic)}`;
  if (!known.has(question)) {
    known.set(question, undefined);
    get(`/v1/access?${question}`).then(({ allowed }) => {
      known.set(question, allowed);
      redraw();
    }, () => setTimeout(() => known.delete(question), RETRY_MS));
  }
  return known.get(question);
}
