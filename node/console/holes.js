// Counts of messages in topics with compaction or transactions, where an offset may have no message.

/** @typedef {import("./types.d.ts").Compaction} Compaction */
/** This `share` of the offsets before `below` has no message. @typedef {{ below: number, share: number }} Holes */
/** The offsets from `start` to before `end`. @typedef {{ partition: number, start: number, end: number, holes?: Holes }} Range */

/** Whether a topic is compacted, or was. @param {{ compaction?: Compaction } | null | undefined} topic */
export function wasCompacted(topic) {
  return topic?.compaction?.mode === "on" || topic?.compaction?.mode === "off";
}

/** Whether a topic is compacted, was, or has had transactions. @param {{ compaction?: Compaction } | null | undefined} topic */
export function mayHaveHoles(topic) {
  return topic?.compaction !== undefined && (topic.compaction.mode !== "requested" || !!topic.compaction.partitions?.length);
}

/**
 * The messages of a partition that readers receive, or `null` if its leader did not respond.
 * @param {number} partition
 * @param {import("./types.d.ts").Offsets} offsets
 * @param {Compaction} [compaction] of the topic
 * @returns {Range | null}
 */
export function storedRange(partition, { start_offset: start, high_watermark: end }, compaction) {
  const state = compaction?.partitions?.[partition];
  if (typeof start !== "number" || typeof end !== "number" || state === null) return null;
  const missing = state ? end - start - state.messages + (state.waiting ?? 0) : 0;
  if (!state || missing <= 0) return { partition, start, end };
  // A pass that is not complete has already removed messages beyond its mark. The holes of transactions are everywhere.
  const below = wasCompacted({ compaction }) ? Math.min(end, Math.max(state.compacted, start + missing)) : end;
  return { partition, start, end, holes: { below, share: missing / (below - start) } };
}

/** The number of messages in a range. For a part of a partition with holes, it is an estimate. @param {Range} range */
export function messagesIn({ start, end, holes }) {
  const missing = holes ? Math.round(holes.share * Math.max(0, Math.min(end, holes.below) - start)) : 0;
  return Math.max(0, end - start - missing);
}

/**
 * Counts the messages that readers do not receive yet: those of `open` transactions, or the committed ones `waiting` behind them.
 * @param {"open" | "waiting"} kind
 * @param {Compaction} [compaction]
 * @param {number | null} [only] a partition
 */
export function hiddenMessages(kind, compaction, only = null) {
  return (compaction?.partitions ?? []).reduce((sum, state, partition) => sum + ((only ?? partition) === partition ? state?.[kind] ?? 0 : 0), 0);
}
