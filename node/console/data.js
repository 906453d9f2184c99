// The data about peers and topics that several views share. It is read as long as the page is open.

import { get } from "./api.js";
import { mayHaveHoles } from "./holes.js";
import { Poll } from "./poll.js";
import { INTERNAL_TOPIC, topicRows } from "./topic-figures.js";

/** @typedef {import("./types.d.ts").Cluster} Cluster */
/** @typedef {import("./topic-figures.js").TopicRow} TopicRow */

/** The hypercube as all of its peers see it. @type {Poll<Cluster>} */
export const cluster = new Poll(() => get("/v1/cluster?whole=true"), 1);

/** All topics by name. @type {Poll<Map<string, TopicRow>>} */
export const topics = new Poll(async (_, last) => {
  /** @type {import("./types.d.ts").TopicSummary[][]} */
  const pages = [];
  let after = "";
  do {
    const page = await get(`/v1/topics?offsets=true${after && `&after=${encodeURIComponent(after)}`}`);
    const compactions = new Map(Object.entries(page.compaction ?? {}));
    pages.push(page.topics.map((/** @type {{ name: string }} */ topic) => ({ ...topic, compaction: compactions.get(topic.name) })));
    after = page.next ?? "";
  } while (after);
  return topicRows(pages.flat(), last, performance.now());
}, 2);

/** The open transactions, oldest first. Each slot is asked, so only if a topic has had some. @type {Poll<import("./types.d.ts").Transaction[]>} */
export const transactions = new Poll(async () => (hasTransactions() ? (await get("/v1/transactions")).transactions : []), 4);

function hasTransactions() {
  return [...(topics.value?.values() ?? [])].some(({ compaction }) => compaction?.partitions?.some((state) => state?.stored_end !== undefined));
}

/** The disks of the peers that respond. @type {Poll<import("./types.d.ts").Disk[]>} */
export const disks = new Poll(async () => (await get("/v1/cluster/disks")).disks, 5);

/** The restore points. @type {Poll<import("./types.d.ts").Archive>} */
export const archive = new Poll(() => get("/v1/archive"), 5);

/** The sender of this page's requests, and the tokens that it may see. @type {Poll<import("./types.d.ts").AccessStatus>} */
export const accessStatus = new Poll(() => get("/v1/access/status"), 5);

/** The load of the peers, and what has moved because of it. @type {Poll<import("./types.d.ts").Load>} */
export const load = new Poll(() => get("/v1/cluster/load"), 10);

/** The problems of peers, links, disks and slots. @type {Poll<{ findings: import("./types.d.ts").Finding[], moves_remaining_seconds?: number }>} */
export const health = new Poll(() => get("/v1/cluster/health"), 1);

/** The peers and slots that were down at the last look. @type {string | undefined} */
let outage;

cluster.whenRead = () => {
  const { members = [], slots = [] } = cluster.value ?? {};
  const now = `${members.filter(({ state }) => state === "down").map(({ label }) => label)} ${slots.filter((slot) => slot.majority_down).length}`;
  if (outage !== undefined && now !== outage) for (const poll of [health, topics, disks]) poll.refresh();
  outage = now;
};

/** The topics of users, in their natural order. */
export function userTopics() {
  return [...(topics.value?.values() ?? [])].filter(({ name }) => name !== INTERNAL_TOPIC);
}

/** Whether some offsets of a topic may have no message. @param {string} topic */
export function hasHoles(topic) {
  return mayHaveHoles(topics.value?.get(topic));
}

/** The partitions of a topic that have no leader. @param {string} topic */
export function downPartitions(topic) {
  return topics.value?.get(topic)?.down ?? [];
}
