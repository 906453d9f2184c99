// Finds problems in what the API returns, and says in one sentence whether the hypercube is well.

import { count, counted, duration } from "./format.js";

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
 */

/** A group without active consumers stands still if its oldest message is older, in seconds. */
const STANDSTILL_SECONDS = 600;
/** As in the alert HypercubeClockOff, in seconds. */
const CLOCK_OFFSET_MAX = 10;

/**
 * Whether the peer that reported the hypercube has a copy of a slot. Only then it knows for sure whether there is a leader.
 * @param {Cluster} cluster
 * @param {Slot} slot
 */
function isHeldByReporter(cluster, slot) {
  return slot.replicas.includes(cluster.reported_by) || slot.leaving.includes(cluster.reported_by);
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

/** @param {Cluster} cluster @returns {Problem[]} */
export function clusterProblems(cluster) {
  const { slots, members, rebalance } = cluster;
  const all = counted(slots.length, "slot");
  const lost = slots.filter((slot) => slot.majority_lost).length;
  const stopped = slots.filter((slot) => slot.majority_down && !slot.majority_lost).length;
  const leaderless = slots.filter((slot) => leadership(cluster, slot) === "leaderless").length - lost - stopped;
  /** @type {Problem[]} */
  const problems = [];
  if (lost > 0) {
    problems.push({
      level: "bad",
      title: `${count(lost)} of ${all} lost the disks of most replicas`,
      reason: "They accept no messages until one of these disks is back, or an administrator continues with the remaining replicas.",
      runbook: "lost-disks",
      commands: ["hcube cluster unsafe-recover --help"],
    });
  }
  if (stopped > 0) {
    problems.push({
      level: "bad",
      title: `${count(stopped)} of ${all} accept no messages`,
      reason: "Most of their peers are down. As soon as these run again, the slots continue, and no message is lost.",
      runbook: "hypercubegroupswithoutleader",
      commands: ["hcube cluster status"],
    });
  }
  if (leaderless > 0) {
    problems.push({
      level: "warning",
      title: `${count(leaderless)} of ${all} have no leader`,
      reason: "Publishes to them wait for an election, which usually takes less than a second.",
      runbook: "hypercubegroupswithoutleader",
      commands: ["hcube cluster status --watch"],
    });
  }
  for (const member of members.filter(({ state }) => state === "down")) {
    const isLocal = /^(127\.|localhost|\[::1\])/.test(member.client_address);
    problems.push({
      level: "warning",
      title: `Peer ${member.label} is down`,
      reason: "The other peers have taken over, and nothing is lost. Another failure may leave slots without a majority.",
      runbook: "hypercubepeerdown",
      commands: [isLocal ? `hcube local start ${member.label}` : "hcube doctor"],
      link: `#/peers/${member.label}`,
    });
  }
  if (rebalance.paused) {
    problems.push({
      level: "warning",
      title: "Moves of replicas are paused",
      reason: `${counted(rebalance.moving + rebalance.waiting, "slot")} would move. New peers receive no replicas, and peers cannot leave.`,
      runbook: "hypercubeslotsunderreplicated",
      commands: ["hcube cluster rebalance --resume"],
    });
  }
  return problems;
}

/** @param {Group[]} groups @returns {Problem[]} */
export function groupProblems(groups) {
  /** @type {Problem[]} */
  const problems = [];
  for (const { topic, group, name = group, kind, lag, lag_seconds: age, in_flight: inFlight, retrying, dead, expired } of groups) {
    const link = `#/${kind === "kafka" ? "kafka-groups" : "groups"}/${encodeURIComponent(topic)}/${encodeURIComponent(group)}`;
    if (lag > 0 && inFlight === 0 && age >= STANDSTILL_SECONDS) {
      problems.push({
        level: "warning",
        title: `${name} of ${topic} stands still`,
        reason: `${counted(lag, "message")} wait, the oldest for ${duration(age)}, and no consumer takes them.` +
          (retrying > 0 ? ` ${count(retrying)} failed and wait for another attempt.` : ""),
        runbook: "hypercubegroupstandsstill",
        commands: [`hcube group show ${topic} ${group}`],
        link,
      });
    }
    if (dead > 0) {
      problems.push({
        level: "warning",
        title: `${group} of ${topic} gave up ${counted(dead, "message")}`,
        reason: "They failed too often, or a consumer rejected them. The group continues with the others.",
        runbook: "hypercubegroupdeadmessages",
        commands: [`hcube group dead ${topic} ${group}`, `hcube group retry ${topic} ${group} --all`],
        link,
      });
    }
    if (expired > 0) {
      problems.push({
        level: "warning",
        title: `${group} of ${topic} missed ${counted(expired, "message")}`,
        reason: "Retention deleted them before the group had finished them.",
        runbook: "hypercubegroupexpiredmessages",
        commands: [`hcube topic describe ${topic}`],
        link,
      });
    }
  }
  return problems;
}

/**
 * Problems of the peer that serves this page, from its metrics.
 * @param {string} metrics
 * @param {string} label
 * @returns {Problem[]}
 */
export function peerProblems(metrics, label) {
  /** @param {string} name */
  const metric = (name) => {
    const line = metrics.split("\n").find((text) => text.startsWith(`${name} `));
    return line ? Number(line.slice(name.length + 1)) : 0;
  };
  /** @type {Problem[]} */
  const problems = [];
  if (metric("hcube_disk_full") === 1) {
    problems.push({
      level: "bad",
      title: `The disk of peer ${label} is full`,
      reason: "Publishes to its slots fail with disk-full, and their consumer groups get no messages. Reads, retention and deletions still work.",
      runbook: "hypercubediskfull",
      commands: ["hcube topic alter TOPIC --retention-age 3d"],
    });
  }
  const offset = metric("hcube_clock_offset_seconds");
  if (Math.abs(offset) > CLOCK_OFFSET_MAX) {
    problems.push({
      level: "warning",
      title: `The clock of peer ${label} is ${duration(Math.abs(offset))} ${offset > 0 ? "ahead" : "behind"}`,
      reason: "One wrong clock does no harm, because hcube uses the time of the majority.",
      runbook: "hypercubeclockoff",
      commands: ["timedatectl"],
    });
  }
  return problems;
}

/**
 * Says in one sentence whether the hypercube is well. Problems of consumer groups are those of their programs.
 * @param {Cluster} cluster
 * @param {Problem[]} problems those of peers and slots
 * @returns {{ level: Level, title: string, detail: string }}
 */
export function summary(cluster, problems) {
  const { members, slots, rebalance, replication } = cluster;
  const size = `${counted(members.length, "peer")}, ${counted(slots.length, "slot")} with ${counted(replication, "replica")} each`;
  const [worst] = [...problems].sort((a, b) => Number(b.level === "bad") - Number(a.level === "bad"));
  if (worst) {
    const others = problems.length - 1;
    return { level: worst.level, title: worst.title, detail: others > 0 ? `and ${counted(others, "more problem")}. ${size}` : worst.reason };
  }
  const moving = rebalance.moving + rebalance.waiting;
  if (moving > 0) {
    return { level: "busy", title: `Replicas of ${counted(moving, "slot")} are moving`, detail: `Clients notice nothing. ${size}` };
  }
  if (rebalance.under_replicated > 0) {
    const detail = `They are being copied. ${size}`;
    return { level: "busy", title: `${counted(rebalance.under_replicated, "slot")} lack a replica`, detail };
  }
  const unknown = members.filter(({ state }) => state === "unknown").length;
  const unknownLeaders = slots.filter((slot) => leadership(cluster, slot) === "unknown").length;
  if (unknown + unknownLeaders > 0) {
    const what = unknown > 0 ? `the state of ${counted(unknown, "peer")}` : `the leaders of ${counted(unknownLeaders, "slot")}`;
    return { level: "unknown", title: "No problem known", detail: `Peer ${cluster.reported_by} does not know ${what}. ${size}` };
  }
  return { level: "good", title: "All is well", detail: size };
}
