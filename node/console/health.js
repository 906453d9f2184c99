// Shows the findings of the peers, finds problems of groups and transactions, and says in one sentence whether the hypercube is well.

import { ownerOption, splitOwner, withOwner } from "./access.js";
import { count, counted, duration, listed, plural, shellWord } from "./format.js";
import { address, groupAddress } from "./router.js";
import { INTERNAL_TOPIC } from "./topic-figures.js";

/** @typedef {import("./types.d.ts").Cluster} Cluster */
/** @typedef {import("./types.d.ts").Slot} Slot */
/** @typedef {import("./types.d.ts").Group} Group */
/** @typedef {"good" | "busy" | "unknown" | "warning" | "bad"} Level */
/**
 * @typedef {object} Problem
 * @property {"warning" | "bad"} level
 * @property {string} title
 * @property {string} reason
 * @property {string} runbook the anchor of its section in docs/runbooks.md
 * @property {string[]} commands
 * @property {string} [link] the view that shows more
 * @property {string[]} [topics] the topics that it touches
 * @property {boolean} [isOfGroup] whether it belongs to a consumer group, and not to the hypercube
 */

/** A group without active consumers stands still if its oldest message is older, in seconds. */
const STANDSTILL_SECONDS = 600;
/** As in the alert HypercubeTransactionOpen, in milliseconds. */
const TRANSACTION_MS_MAX = 300_000;
/** The same for a transaction behind which messages wait. */
const BLOCKING_MS_MAX = 30_000;

/**
 * Whether the peer that reported the hypercube has a copy of a slot. Only then it knows for sure whether there is a leader.
 * @param {Cluster} cluster
 * @param {Slot} slot
 */
function isHeldByReporter(cluster, slot) {
  return slot.replicas.includes(cluster.reported_by) || slot.leaving.includes(cluster.reported_by);
}

/** Whether a peer belongs to `hcube local`. @param {import("./types.d.ts").Member} member */
export function isLocal({ client_address: at }) {
  return /^(127\.|localhost|\[::1\])/.test(at);
}

/**
 * What is known about the leader of a slot.
 * @param {Cluster} cluster
 * @param {Slot} slot
 * @returns {"led" | "leaderless" | "unknown"}
 */
export function leadership(cluster, slot) {
  if (slot.leader !== null) return "led";
  return slot.majority_down || slot.majority_lost || isHeldByReporter(cluster, slot) ? "leaderless" : "unknown";
}

/** @param {string} text */
export function capitalized(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/**
 * The findings of the peers, without their advice.
 * @param {Cluster} cluster
 * @param {import("./types.d.ts").Finding[]} findings
 * @param {string[]} [down] the topics that have partitions without a leader
 * @returns {Problem[]}
 */
export function clusterProblems(cluster, findings, down = []) {
  const outage = findings.find(({ cause }) => ["majority-lost", "majority-down", "no-leader"].includes(cause));
  return findings.filter(({ level }) => level !== "advice").map((finding) => {
    const { cause, level, peers: [peer], detail, effect, next_step: step, runbook } = finding;
    const isStopped = cause === "peer-down" && cluster.members.some((member) => member.label === peer && isLocal(member));
    const command = isStopped ? `hcube local start ${peer}` : step.startsWith("hcube ") && step;
    return {
      level: level === "critical" ? "bad" : "warning",
      title: capitalized(detail),
      reason: command ? effect : `${effect} ${capitalized(step.replaceAll("`", ""))}.`,
      runbook,
      commands: [command || "hcube doctor"],
      link: peer && `#/peers/${peer}`,
      topics: finding === outage && down.length > 0 ? down : undefined,
    };
  });
}

/**
 * Partitions that do not respond, although no slot is known to be without a leader.
 * @param {string[]} down their topics
 * @param {Problem[]} ofCluster
 * @returns {Problem[]}
 */
export function topicProblems(down, ofCluster) {
  if (down.length === 0 || ofCluster.some(({ topics }) => topics)) return [];
  return [{
    level: "warning",
    title: `Partitions of ${counted(down.length, "topic")} do not respond`,
    reason: "Their leaders did not answer in time. They may be overloaded, or an election is running.",
    runbook: "hypercubegroupswithoutleader",
    commands: ["hcube cluster status"],
    topics: down,
  }];
}

/**
 * @param {Group[]} groups
 * @param {(topic: string) => number} [waitingIn] the messages in and behind transactions, which no consumer can get
 * @returns {Problem[]}
 * @param {Parameters<typeof splitOwner>[1]} [status]
 */
export function groupProblems(groups, waitingIn = () => 0, status = undefined) {
  /** @type {Problem[]} */
  const problems = [];
  for (const { topic, group, name = group, kind, lag, lag_seconds: age, in_flight: inFlight, members = 0, retrying, dead, expired } of groups) {
    const link = groupAddress({ kind, topic, group });
    const shown = withOwner(name, status);
    const own = splitOwner(group, status);
    const names = `${shellWord(topic)} ${shellWord(own.name)}${ownerOption(own)}`;
    if (lag > waitingIn(topic) && inFlight + members === 0 && age >= STANDSTILL_SECONDS) {
      const cause = retrying > 0 ? `${count(retrying)} failed, and ${plural(retrying, "waits", "wait")} for another attempt.` : "No consumer is active.";
      problems.push({
        level: "warning",
        title: `Group ${shown} of ${topic} stands still`,
        reason: `${counted(lag, "message")} ${plural(lag, "waits", "wait, the oldest")} for ${duration(age)}. ${cause}`,
        runbook: "hypercubegroupstandsstill",
        commands: [`hcube group show ${names}`],
        link,
      });
    }
    if (dead > 0) {
      problems.push({
        level: "warning",
        title: `Group ${shown} of ${topic} gave up ${counted(dead, "message")}`,
        reason: "They failed too often, or a consumer rejected them. The group continues with the others.",
        runbook: "hypercubegroupdeadmessages",
        commands: [`hcube group dead ${names}`, `hcube group retry ${names} --all`],
        link,
      });
    }
    if (expired > 0) {
      problems.push({
        level: "warning",
        title: `Group ${shown} of ${topic} missed ${counted(expired, "message")}`,
        reason: "Retention deleted them before the group had finished them.",
        runbook: "hypercubegroupexpiredmessages",
        commands: [`hcube topic describe ${shellWord(topic)}`],
        link,
      });
    }
  }
  return problems.map((problem) => ({ ...problem, isOfGroup: true }));
}

/**
 * @param {import("./types.d.ts").Transaction[]} transactions
 * @param {(topic: string, partition: number) => number} waitingIn
 * @returns {Problem[]}
 * @param {Parameters<typeof splitOwner>[1]} [status]
 */
export function transactionProblems(transactions, waitingIn, status = undefined) {
  return transactions.flatMap(({ id, age_ms: age, topics }) => {
    const waiting = topics.flatMap(({ topic, partitions }) => partitions.map((partition) => waitingIn(topic, partition))).reduce((a, b) => a + b, 0);
    if (age < (waiting > 0 ? BLOCKING_MS_MAX : TRANSACTION_MS_MAX)) return [];
    const names = topics.map(({ topic }) => topic);
    const shown = names.find((name) => name !== INTERNAL_TOPIC) ?? names[0];
    const own = splitOwner(id, status);
    return [{
      level: "warning",
      title: `Transaction ${withOwner(id, status)} holds readers back`,
      reason: `It began ${duration(age / 1000)} ago. ${counted(waiting, "message")} ${plural(waiting, "waits", "wait")} behind it${shown ? ` in ${listed(names.map(touchedName))}` : ""}.`,
      runbook: "hypercubetransactionopen",
      commands: [`hcube transaction abort${ownerOption(own)} ${own.name.startsWith("-") ? "-- " : ""}${shellWord(own.name)}`],
      link: shown && address(["topics", shown, "details"]),
    }];
  });
}

/** The name of a topic in a list of those that an outage touches. @param {string} topic */
export function touchedName(topic) {
  return topic === INTERNAL_TOPIC ? "the groups of Kafka clients" : topic;
}

/**
 * Says in one sentence whether the hypercube is well.
 * @param {Cluster} cluster
 * @param {Problem[]} problems
 * @param {string[]} [gaps] sentences about data that is missing
 * @param {number} [seconds] the remaining time of the moves
 * @returns {{ level: Level, title: string, detail: string }}
 */
export function summary(cluster, problems, gaps = [], seconds) {
  const { members, slots, rebalance, replication } = cluster;
  const size = `${counted(members.length, "peer")}, ${counted(slots.length, "slot")} with ${counted(replication, "replica")} each`;
  const [worst] = problems.filter(({ isOfGroup }) => !isOfGroup).sort((a, b) => Number(b.level === "bad") - Number(a.level === "bad"));
  if (worst) {
    const others = problems.length - 1;
    const touched = problems.find(({ topics }) => topics)?.topics;
    const effect = touched ? `This touches ${listed(touched.map(touchedName))}.` : worst.reason;
    return { level: worst.level, title: worst.title, detail: others > 0 ? `${effect} There ${plural(others, "is", "are")} ${counted(others, "more problem")}.` : effect };
  }
  const moving = rebalance.moving + rebalance.waiting;
  const ofGroups = problems.length > 0 ? `Consumer groups have ${counted(problems.length, "problem")}. ` : "";
  if (moving > 0) {
    const left = seconds ? `About ${counted(seconds, "second")} left. ` : "";
    return { level: "busy", title: `Replicas of ${counted(moving, "slot")} are moving`, detail: `${left}Clients notice nothing. ${ofGroups}${size}` };
  }
  const lacking = rebalance.under_replicated;
  if (lacking > 0) {
    return { level: "busy", title: `${counted(lacking, "slot")} ${plural(lacking, "lacks", "lack")} a replica`, detail: `The replicas are being copied. ${ofGroups}${size}` };
  }
  if (problems.length > 0) return { level: "warning", title: problems.length === 1 ? problems[0].title : ofGroups.slice(0, -2), detail: `The peers report no problem. ${size}` };
  const unknown = members.filter(({ state }) => state === "unknown").length;
  const unknownLeaders = slots.filter((slot) => leadership(cluster, slot) === "unknown").length;
  if (unknown + unknownLeaders > 0) {
    const what = unknown > 0 ? `the state of ${counted(unknown, "peer")}` : `the leaders of ${counted(unknownLeaders, "slot")}`;
    return { level: "unknown", title: "No problem known", detail: `Peer ${cluster.reported_by} does not know ${what}. ${size}` };
  }
  if (gaps.length > 0) return { level: "unknown", title: "No problem known", detail: `${gaps.join(" ")} ${size}` };
  return { level: "good", title: "All is well", detail: size };
}
