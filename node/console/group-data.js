// The consumer groups of both kinds, for the views that list them. They are read as long as the page is open.

import { get, inParallel, topicPath } from "./api.js";
import { compareNames } from "./compare.js";
import { cluster, downPartitions, topics, transactions, userTopics } from "./data.js";
import { counted, duration, listed } from "./format.js";
import { addSample } from "./lag.js";
import { Poll } from "./poll.js";

/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {Group & { samples: import("./lag.js").Sample[] }} SampledGroup */
/** With `isKnown` false, the figures are old and must not be shown. @typedef {SampledGroup & { isKnown: boolean }} GroupRow */
/** @typedef {{ groups: SampledGroup[], at: number, hasFailed: boolean }} TopicGroups */
/** What did not respond. @typedef {{ coordinators: number[], topics: string[] }} KafkaGaps */

/** Topics whose groups are read in one turn. */
const TOPICS_PER_TURN = 100;
/** Requests at a time. The other connections of the browser remain for the open view. */
const REQUESTS_MAX = 2;

/** Identifies a group, because groups of both kinds can have the same name. @param {Pick<Group, "kind" | "topic" | "group">} group */
export function keyOf({ kind, topic, group }) {
  return `${kind ?? "hcube"} ${topic}/${group}`;
}

/** A group of Kafka clients in the form of the others. @param {any} group @returns {Group} */
export function fromKafka(group) {
  return { ...group, kind: "kafka", in_flight: 0, retrying: 0, dead: 0, expired: 0 };
}

/**
 * @param {Group[]} read
 * @param {SampledGroup[]} before
 * @returns {SampledGroup[]}
 */
function sampled(read, before) {
  const samples = new Map(before.map((group) => [keyOf(group), group.samples]));
  return read.map((group) => ({ ...group, samples: addSample(samples.get(keyOf(group)) ?? [], group, performance.now()) }));
}

/** The groups of hcube's own clients by topic. The topics that were read longest ago come next. @type {Poll<Map<string, TopicGroups>>} */
const own = new Poll(async (_, last) => {
  if (!topics.value) return undefined;
  if (cluster.value?.metadata.leader === null) throw new Error("the metadata has no leader");
  const used = userTopics().filter((topic) => topic.groups > 0);
  const read = new Map(used.map(({ name }) => [name, last?.get(name) ?? { groups: [], at: 0, hasFailed: false }]));
  // A request for a topic without a leader would hold one of the browser's few connections until its timeout.
  const due = [...read].filter(([name]) => downPartitions(name).length === 0).sort(([, a], [, b]) => a.at - b.at);
  await inParallel(due.slice(0, TOPICS_PER_TURN), async ([name, before]) => {
    const found = await get(topicPath(name, "/groups")).catch(() => null);
    read.set(name, { groups: found ? sampled(found.groups, before.groups) : before.groups, at: performance.now(), hasFailed: !found });
  }, REQUESTS_MAX);
  return read;
}, 2);

/** `missed` has the groups of earlier responses that an incomplete one lacks. @type {Poll<{ groups: SampledGroup[], missed: SampledGroup[], gaps: KafkaGaps }>} */
const kafka = new Poll(async (_, last) => {
  // During an upgrade, a peer may not know the parameter.
  const list = await get("/v1/kafka-groups?partial=true").catch((error) => (error.code === "invalid-argument" ? get("/v1/kafka-groups") : Promise.reject(error)));
  const gaps = { coordinators: list.silent_coordinators ?? [], topics: list.silent_topics ?? [] };
  const groups = sampled(list.groups.map(fromKafka), last?.groups ?? []);
  const read = new Set(groups.map(keyOf));
  const missed = [...(last?.groups ?? []), ...(last?.missed ?? [])].filter((group) => !read.has(keyOf(group)) && mayLack(gaps, group.topic));
  return { groups, missed, gaps };
}, 2);

/** @param {KafkaGaps} gaps @param {string} topic */
function mayLack(gaps, topic) {
  return gaps.coordinators.length > 0 || gaps.topics.includes(topic);
}

topics.whenRead = () => {
  if (own.value) return;
  own.refresh();
  transactions.refresh();
};

export const groupPolls = [own, kafka];

export function refreshGroups() {
  for (const poll of groupPolls) poll.refresh();
}

/** Whether groups of both kinds were requested at least once. */
export function areGroupsRead() {
  return (own.value !== undefined || own.isStale || topics.isStale) && (kafka.value !== undefined || kafka.isStale);
}

/** The last result of `allGroups`, and the data that it came from. @type {{ inputs: unknown[], rows: GroupRow[] }} */
let cached = { inputs: [], rows: [] };

/** All groups that were found, in the order of their names. */
export function allGroups() {
  const inputs = [own.value, own.isStale, kafka.value, kafka.isStale, topics.value];
  if (inputs.every((input, index) => input === cached.inputs[index])) return cached.rows;
  /** @param {SampledGroup[]} groups @param {boolean} isCurrent */
  const rows = (groups, isCurrent) => groups.map((group) => ({ ...group, isKnown: isCurrent && downPartitions(group.topic).length === 0 }));
  const all = [...[...(own.value?.values() ?? [])].flatMap(({ groups, hasFailed }) => rows(groups, !hasFailed && !own.isStale)),
    ...rows(kafka.value?.groups ?? [], !kafka.isStale), ...rows(kafka.value?.missed ?? [], false)];
  cached = { inputs, rows: all.sort((a, b) => compareNames(a.name ?? a.group, b.name ?? b.group)) };
  return cached.rows;
}

/** Whether the groups of Kafka clients in a topic are all known. @param {string} topic */
export function areKafkaGroupsKnown(topic) {
  return kafka.current !== undefined && !mayLack(kafka.current.gaps, topic);
}

/**
 * Sentences about groups whose figures are missing or old.
 * @param {string} [topic] only those of this topic
 */
export function groupGaps(topic) {
  const read = [...(own.value ?? [])].filter(([name]) => !topic || name === topic);
  const failed = read.filter(([name, { hasFailed }]) => hasFailed || downPartitions(name).length > 0).map(([name]) => name);
  failed.push(...(kafka.current?.gaps.topics ?? []).filter((name) => (!topic || name === topic) && !failed.includes(name)));
  const unread = read.filter(([name, { at }]) => at === 0 && downPartitions(name).length === 0).length;
  const gaps = [];
  if (own.isStale || (topics.isStale && !own.value)) gaps.push(`The groups cannot be read: ${(own.error ?? topics.error)?.message ?? "there is no response"}.`);
  if (failed.length > 0) gaps.push(`The groups of ${listed(failed)} cannot be read.`);
  if (kafka.isStale) gaps.push(`The groups of Kafka clients cannot be read: ${kafka.error?.message ?? "there is no response"}.`);
  if (kafka.current?.gaps.coordinators.length) gaps.push("Groups of Kafka clients may be missing, because some of their coordinators do not respond.");
  if (unread > 0) gaps.push(`The groups of ${counted(unread, "topic")} have not been read yet.`);
  return gaps;
}

/** Says how old the figures are, if there are too many topics to read all groups each time. */
export function groupAgeText() {
  const times = [...(own.value?.values() ?? [])].map(({ at }) => at).filter((at) => at > 0);
  if (times.length <= TOPICS_PER_TURN) return "";
  const oldest = times.reduce((a, b) => Math.min(a, b));
  return `The topics are read in turns, so figures are up to ${duration((performance.now() - oldest) / 1000)} old. The page of a group is current.`;
}
