//! Erasure: what a topic with `max.compaction.lag.ms` has lost leaves the files of this peer in time.
//!
//! A *round* renews the log. Then the sorted files are rewritten that have removed records, or that pin an old segment. Nothing is
//! stored: after a start, each such topic counts as changed.

use std::collections::{BTreeMap, BTreeSet};

use hcube_consensus::ShardMap;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ShardId, TopicId};
use hcube_core::tree::CollectTree as _;
use hcube_log::SortedFileId;
use hcube_metadata::Meta;
use hcube_protocol::slot::{Chunk, ChunkLocation};

use crate::kernel::replicas::SlotReplica;

/// A topic starts a round at most this many times within its lag.
const ROUNDS_PER_LAG: u64 = 10;

type Slots = ShardMap<SlotReplica>;

#[derive(Debug, Default)]
pub(crate) struct Erasure {
    topics: BTreeMap<TopicId, ObservedTopic>,
    next: Option<Round>,
    /// The round that waits for the log.
    renewing: Option<Round>,
    /// The log is being renewed because of damage. That renewal may be too early for the next round.
    is_repairing: bool,
    /// When the last round began, on the monotonic clock.
    began_ms: Option<u64>,
    /// The files that must go.
    files: BTreeMap<SortedFileId, Rewrite>,
}

/// Changes whenever a topic may have lost records here in another way than by a compaction.
#[derive(Debug, PartialEq, Eq)]
struct ObservedTopic {
    lag_ms: u64,
    /// The last state id and the number of all replicas. One that was replaced or has left still has entries in the log.
    replicas: (u64, usize),
    /// Of the partitions on this peer.
    log_starts: Vec<(ShardId, u64)>,
}

#[derive(Debug, Default)]
struct Round {
    /// The lowest lag of its topics.
    lag_ms: u64,
    /// Files from which a compaction has removed records.
    files: BTreeSet<SortedFileId>,
    /// Slots in which any deleted record may be of these topics.
    slots: BTreeSet<ShardId>,
}

#[derive(Debug)]
struct Rewrite {
    /// When its round began.
    since_ms: u64,
    next_attempt_ms: u64,
}

impl Erasure {
    fn next_round(&mut self, lag_ms: u64) -> &mut Round {
        let round = self.next.get_or_insert_with(|| Round { lag_ms, ..Round::default() });
        round.lag_ms = round.lag_ms.min(lag_ms);
        round
    }

    /// Handles chunks that a compaction has replaced.
    pub fn compacted(&mut self, topic: TopicId, replaced: &[(Chunk, Chunk)]) {
        // Only topics with a maximum lag erase their old records.
        let Some(lag_ms) = self.topics.get(&topic).map(|topic| topic.lag_ms) else { return };
        for (old, _) in replaced.iter().filter(|(old, new)| old.location != new.location) {
            if let ChunkLocation::File(file) = old.location {
                self.next_round(lag_ms).files.insert(file);
            }
        }
    }

    /// Finds the other changes since the last call, and forgets the files that are gone.
    pub fn observe(&mut self, meta: &Meta, slots: &Slots, last_state_id: u64) {
        self.files
            .retain(|file, _| slots.get(&file.shard).is_some_and(|replica| replica.files.contains_key(file)));
        let replicas = (last_state_id, slots.keys().len());
        let observed = |(topic, lag_ms)| (topic, ObservedTopic { lag_ms, replicas, log_starts: Vec::new() });
        let mut topics: BTreeMap<_, _> = meta.compaction_deadlines().map(observed).collect_tree();
        for (shard, replica) in slots.iter() {
            for ((id, _), state) in replica.slot.partitions() {
                if let Some(topic) = topics.get_mut(&id) {
                    topic.log_starts.push((*shard, state.log_start()));
                }
            }
        }
        let before = std::mem::take(&mut self.topics);
        for (_, topic) in before.iter().chain(&topics).filter(|(id, _)| before.get(id) != topics.get(id)) {
            self.next_round(topic.lag_ms).slots.extend(topic.log_starts.iter().map(|(shard, _)| shard));
        }
        self.topics = topics;
    }

    /// Begins the next round if it is due. Returns whether to renew the log.
    pub fn begin_round(&mut self, now_ms: u64, interval_ms: u64) -> bool {
        let Some(next) = self.next.as_ref().filter(|_| self.renewing.is_none() && !self.is_repairing) else {
            return false;
        };
        let interval_ms = interval_ms.max(next.lag_ms / ROUNDS_PER_LAG);
        if self.began_ms.is_some_and(|began_ms| now_ms < began_ms + interval_ms) {
            return false;
        }
        self.renewing = self.next.take();
        self.began_ms = Some(now_ms);
        true
    }

    /// Returns whether to renew a damaged log now.
    pub fn begin_repair(&mut self) -> bool {
        self.renewing.is_none() && !std::mem::replace(&mut self.is_repairing, true)
    }

    /// Makes a damaged file due.
    pub fn rewrite(&mut self, file: SortedFileId, now_ms: u64) {
        self.files.entry(file).or_insert(Rewrite { since_ms: now_ms, next_attempt_ms: 0 }).next_attempt_ms =
            0;
    }

    /// Handles the end of the renewal. The files `pinning` still have old segments.
    pub fn log_renewed(&mut self, mut pinning: BTreeSet<SortedFileId>, slots: &Slots) {
        self.is_repairing = false;
        // A renewal for a repair belongs to no round.
        let Some((round, since_ms)) = self.renewing.take().zip(self.began_ms) else { return };
        if failpoints::is_enabled(Failpoint::PinnedSegmentsNotErased) {
            pinning.clear();
        }
        let usage = round.slots.iter().filter_map(|shard| slots.get(shard)).flat_map(SlotReplica::file_usage);
        // After a snapshot, the live bytes are an estimate, which may be too high.
        let with_deleted = usage.filter(|usage| usage.live_bytes != usage.file.batch_bytes);
        for file in with_deleted.map(|usage| usage.file.id).chain(round.files).chain(pinning) {
            self.files.entry(file).or_insert(Rewrite { since_ms, next_attempt_ms: 0 });
        }
    }

    /// The next file to rewrite. If it still exists after `retry_ms`, it is returned again.
    pub fn next_file(
        &mut self,
        now_ms: u64,
        retry_ms: u64,
        is_busy: impl Fn(ShardId) -> bool,
    ) -> Option<SortedFileId> {
        let due = self
            .files
            .iter_mut()
            .filter(|(file, rewrite)| rewrite.next_attempt_ms <= now_ms && !is_busy(file.shard));
        let (file, rewrite) = due.min_by_key(|(_, rewrite)| (rewrite.next_attempt_ms, rewrite.since_ms))?;
        rewrite.next_attempt_ms = now_ms + retry_ms;
        Some(*file)
    }

    /// When the oldest round began that has not ended.
    pub fn unfinished_since_ms(&self) -> Option<u64> {
        let renewing = self.began_ms.filter(|_| self.renewing.is_some());
        self.files.values().map(|rewrite| rewrite.since_ms).chain(renewing).min()
    }
}
