// All problems that the shared data shows.

import { tokenProblems } from "./access.js";
import { accessStatus, cluster, disks, health, topics, transactions } from "./data.js";
import { allGroups, areGroupsRead, groupGaps } from "./group-data.js";
import { clusterProblems, groupProblems, topicProblems, transactionProblems } from "./health.js";
import { INTERNAL_TOPIC } from "./topic-figures.js";
import { blockedLag } from "./transactions.js";

/** The problems of peers and slots come first. */
export function problems() {
  const state = cluster.value;
  if (!state) return [];
  const down = [...(topics.value?.values() ?? [])].filter((topic) => topic.down.length > 0).map(({ name }) => name)
    .sort((a, b) => Number(a === INTERNAL_TOPIC) - Number(b === INTERNAL_TOPIC));
  const ofCluster = clusterProblems(state, health.current?.findings ?? [], down);
  return [
    ...ofCluster,
    ...topicProblems(down, ofCluster),
    ...transactionProblems(transactions.current ?? [], (topic, partition) => topics.value?.get(topic)?.compaction?.partitions?.[partition]?.waiting ?? 0, accessStatus.value),
    ...groupProblems(allGroups().filter(({ isKnown }) => isKnown), blockedLag, accessStatus.value),
    ...tokenProblems(accessStatus.current?.secrets ?? []),
  ];
}

/** Sentences about data that is missing, and may hide problems. */
export function gaps() {
  return [
    ...(health.current ? [] : ["The health of the peers is not known."]),
    ...(topics.isStale ? ["The topics cannot be read."] : []),
    ...(transactions.isStale ? ["The transactions cannot be read."] : []),
    ...(disks.isStale ? ["The disks cannot be read."] : []),
    ...(accessStatus.isStale ? ["The tokens cannot be read."] : []),
    ...(areGroupsRead() ? groupGaps() : ["The groups have not been read yet."]),
  ];
}
