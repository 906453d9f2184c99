// The data that several views share.

import { get, inParallel, request, topicPath } from "./api.js";
import { clusterProblems, groupProblems, peerProblems } from "./health.js";
import { Poll } from "./poll.js";

/** @typedef {import("./types.d.ts").Cluster} Cluster */
/** @typedef {import("./types.d.ts").TopicSummary} TopicSummary */
/** @typedef {import("./types.d.ts").Group} Group */

/** Topics whose consumer groups are read. */
export const GROUP_TOPICS_MAX = 200;

/** The hypercube as all of its peers see it. @type {Poll<Cluster>} */
export const cluster = new Poll(() => get("/v1/cluster?whole=true"), 1);

/** All topics with their offsets. @type {Poll<TopicSummary[]>} */
export const topics = new Poll(async () => {
  /** @type {TopicSummary[]} */
  const all = [];
  let after = "";
  do {
    const page = await get(`/v1/topics?offsets=true${after && `&after=${encodeURIComponent(after)}`}`);
    all.push(...page.topics);
    after = page.next ?? "";
  } while (after);
  return all;
}, 2);

/** Peers of the first release do not have these groups. */
let hasKafkaGroups = true;

/** The consumer groups of Kafka clients, in the form of the others. @returns {Promise<Group[]>} */
async function kafkaGroups() {
  if (!hasKafkaGroups) return [];
  try {
    /** @type {{ groups: import("./types.d.ts").KafkaGroup[] }} */
    const { groups: found } = await get("/v1/kafka-groups");
    return found.map((group) => ({ ...group, kind: "kafka", in_flight: group.members, retrying: 0, dead: 0, expired: 0 }));
  } catch (error) {
    if (/** @type {import("./api.js").ApiError} */ (error).code !== "not-found") throw error;
    hasKafkaGroups = false;
    return [];
  }
}

/** All consumer groups. @type {Poll<Group[]>} */
export const groups = new Poll(async () => {
  /** @type {{ topics: TopicSummary[] }} */
  const { topics: all } = await get("/v1/topics");
  const used = all.filter((topic) => topic.groups > 0).slice(0, GROUP_TOPICS_MAX);
  const lists = await inParallel(used, async ({ name }) => (await get(topicPath(name, "/groups"))).groups);
  return [...lists.flat(), ...await kafkaGroups()];
}, 2);

/** Metrics of the peer that serves this page. @type {Poll<string>} */
export const metrics = new Poll(async () => (await request("/metrics")).text(), 10);

/** Problems of peers and slots. */
export function hypercubeProblems() {
  const state = cluster.value;
  return state ? [...clusterProblems(state), ...peerProblems(metrics.value ?? "", state.reported_by)] : [];
}

/** All problems that the data shows. */
export function problems() {
  return [...hypercubeProblems(), ...groupProblems(groups.value ?? [])];
}
