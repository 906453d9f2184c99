// All problems that the shared data shows.

import { cluster, disks, metrics, topics } from "./data.js";
import { allGroups, areGroupsRead, groupGaps } from "./group-data.js";
import { clockProblems, clusterProblems, diskProblems, groupProblems, topicProblems } from "./health.js";
import { INTERNAL_TOPIC } from "./topic-figures.js";

/** The problems of peers and slots come first. */
export function problems() {
  const state = cluster.value;
  if (!state) return [];
  const down = [...(topics.value?.values() ?? [])].filter((topic) => topic.down.length > 0).map(({ name }) => name)
    .sort((a, b) => Number(a === INTERNAL_TOPIC) - Number(b === INTERNAL_TOPIC));
  const ofCluster = clusterProblems(state, down);
  return [
    ...ofCluster,
    ...topicProblems(down, ofCluster),
    ...diskProblems(disks.current ?? []),
    ...clockProblems(metrics.current ?? "", state.reported_by),
    ...groupProblems(allGroups().filter(({ isKnown }) => isKnown)),
  ];
}

/** Sentences about data that is missing, and may hide problems. */
export function gaps() {
  return [
    ...(topics.isStale ? ["The topics cannot be read."] : []),
    ...(disks.isStale ? ["The disks cannot be read."] : []),
    ...(areGroupsRead() ? groupGaps() : ["The groups have not been read yet."]),
  ];
}
