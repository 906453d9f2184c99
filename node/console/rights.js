// What the sender of this page's requests may do. The console does not show what is not allowed.

import { covers, splitOwner } from "./access.js";
import { get } from "./api.js";
import { accessStatus, topics } from "./data.js";
import { redraw } from "./redraw.js";

/** Rights can change, so a question is repeated after this time, in milliseconds. */
const REPEAT_MS = 5000;

/** @typedef {"publish" | "subscribe" | "create" | "delete" | "observe"} Verb */

/** `isAllowed` is `undefined` until the peer has answered. @type {Map<string, { isAllowed?: boolean, repeatAt: number }>} */
const known = new Map();

/** @param {Record<string, string>} query */
function ask(query) {
  const question = String(new URLSearchParams(query)).replaceAll("+", "%20");
  const answer = known.get(question) ?? { repeatAt: 0 };
  if (performance.now() >= answer.repeatAt) {
    known.set(question, answer);
    answer.repeatAt = Infinity;
    get(`/v1/access?${question}`).then(({ allowed }) => allowed, () => answer.isAllowed).then((isAllowed) => {
      Object.assign(answer, { isAllowed, repeatAt: performance.now() + REPEAT_MS });
      redraw();
    });
  }
  return answer.isAllowed;
}

/**
 * Whether something is allowed, or `undefined` until the peer has answered.
 * @param {Verb} verb
 * @param {string} topic
 */
export function may(verb, topic) {
  return ask({ verb, topic });
}

/**
 * Whether something may be allowed in this topic, or in any. It needs no request, and is only exact for static tokens.
 * @param {Verb} verb
 * @param {string} [topic]
 */
export function mayPerhaps(verb, topic) {
  const status = accessStatus.value;
  if (!status?.identity.startsWith("token:")) return status !== undefined || accessStatus.isStale;
  return covers(status.token_rights?.[status.identity.slice("token:".length)]?.[verb] ?? [], topic);
}

/** An observer also sees the groups of other owners. The owner of a topic has all of hcube's groups in it. @param {import("./types.d.ts").Group} group */
export function mayChangeGroup({ kind, topic, group, name = group }) {
  const status = accessStatus.value;
  const ownsTopic = kind !== "kafka" && !!status?.scope && topics.value?.get(topic)?.owner === status.scope;
  return may("subscribe", topic) && (ownsTopic || !splitOwner(name, status).owner || ask({ verb: "read", group: name }));
}

/** @param {string} id of a transaction @param {string} topic one that it writes to */
export function mayAbort(id, topic) {
  return may("publish", topic) && ask({ verb: "write", "transactional-id": id });
}
