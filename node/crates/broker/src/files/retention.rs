//! Retention: deletes the records that exceed the age or the size limit of their topic.
//!
//! The leader proposes the new log start, and all replicas apply it. The age limit deletes whole chunks. The size limit
//! keeps the newest records that reach it. If they begin within a chunk, the leader reads the batches of that chunk
//! until it has found the first of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_core::record::Batch;
use hcube_protocol::command::{GroupRules, SlotCommand};
use hcube_protocol::request::{StoredBatch, TopicRef};
use hcube_protocol::slot::{Chunk, ChunkLocation, DecisionTime, PartitionState};
use hcube_protocol::{PartitionId, ReadError, ReadPlan, ReadToken};

use crate::kernel::calls::call::{Blocked, CallId};
use crate::kernel::context::Context;
use crate::kernel::step::LeaderStep;
use crate::kernel::tiers;

/// A partition may exceed its size limit by this share of it, so that large partitions are not read for each new batch.
const EXCESS_SHARE: u64 = 64;
/// Bytes that a search reads at a time.
const SEARCH_BYTES: u64 = 1 << 20;

type PartitionKey = (ShardId, PartitionId);

/// Searches for log starts within chunks. One at a time, because they compete with the reads of clients.
#[derive(Debug, Default)]
pub(crate) struct LogStartSearches {
    due: BTreeSet<PartitionKey>,
    /// The partition that was searched last. Partitions take turns.
    last: Option<PartitionKey>,
    current: Option<(CallId, PartitionKey, Search)>,
    /// Where the last search in each partition ended. The next one continues there.
    ended: BTreeMap<PartitionKey, Search>,
}

/// A search for the first record to keep in a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Search {
    /// The first offset of the chunk.
    chunk: u64,
    /// The end of the chunk (exclusive).
    end: u64,
    /// Bytes to delete in the chunk.
    excess: u64,
    /// The base offset of the next batch to read.
    next: u64,
    /// Size of the chunk's batches before it.
    before: u64,
    /// The first offset to keep, or 0 while it is unknown.
    log_start: u64,
}

impl Search {
    /// Continues the last search if it was in the same chunk.
    fn new(chunk: &Chunk, excess: u64, ended: Option<&Self>) -> Self {
        let start =
            Self { chunk: chunk.first, end: chunk.end, excess, next: chunk.first, before: 0, log_start: 0 };
        let ended = ended.filter(|ended| ended.chunk == chunk.first && ended.before <= excess);
        ended.map_or(start, |ended| Self { excess, end: chunk.end, log_start: 0, ..*ended })
    }

    /// Handles the next batches. Returns the first offset to keep once it is known.
    fn read(&mut self, batches: &[StoredBatch]) -> Option<u64> {
        for stored in batches {
            let (bytes, left) = (stored.batch.len() as u64, self.excess - self.before);
            let batch = Batch::parse(stored.batch.clone()).ok()?;
            if bytes > left {
                let deleted = batch.records_within(usize::try_from(left).unwrap_or(usize::MAX));
                // The header of the batch belongs to its last record.
                return Some(stored.base_offset + u64::from(deleted.min(batch.records_count() - 1)));
            }
            self.before += bytes;
            self.next = stored.base_offset + u64::from(batch.records_count());
        }
        None
    }
}

impl LogStartSearches {
    fn take_next(&mut self) -> Option<PartitionKey> {
        let after = self.last.and_then(|last| self.due.range((Excluded(last), Unbounded)).next());
        let next = after.or_else(|| self.due.first()).copied()?;
        self.due.remove(&next);
        self.last = Some(next);
        Some(next)
    }

    /// Proposes to delete the records that exceed the retention of their topic.
    pub fn apply_retention(&mut self, cx: &mut Context<'_>) {
        let (mut starts, mut within) = (Vec::new(), BTreeMap::new());

        for shard in cx.replicas.slots_led() {
            let replica = &cx.replicas.slots()[&shard];
            let time = replica.leadership.retention_time;
            for (partition, state) in replica.slot.partitions() {
                // The topic is deleted, and its partitions are about to be closed.
                let Some(topic) = cx.env.meta.topic_by_id(partition.0) else { continue };
                let by_age = time.zip(topic.retention.age_ms);
                let by_age = by_age.map_or(0, |(time, age_ms)| start_by_age(state, time, age_ms));
                let (by_size, excess) = start_by_size(state, topic.retention.bytes);
                // The result of a search is proposed until it is applied, unless the limit was raised.
                let ended = self.ended.get(&(shard, partition)).filter(|ended| {
                    excess.is_some_and(|(chunk, excess)| chunk.first == ended.chunk && excess >= ended.excess)
                });
                let start = by_age.max(by_size).max(ended.map_or(0, |ended| ended.log_start));
                starts.push((shard, partition, start));
                if let Some((chunk, excess)) = excess.filter(|(chunk, _)| chunk.end > start) {
                    let tolerance = topic.retention.bytes.unwrap_or_default() / EXCESS_SHARE;
                    within.insert((shard, partition), (chunk.first, excess.saturating_sub(tolerance)));
                }
            }
        }

        self.ended.retain(|key, ended| within.get(key).is_some_and(|(first, _)| *first == ended.chunk));
        self.due = within
            .into_iter()
            .filter(|(key, (_, excess))| *excess > self.ended.get(key).map_or(0, |ended| ended.excess))
            .map(|(key, _)| key)
            .collect();

        for (shard, partition, offset) in starts {
            propose_log_start(cx, shard, partition, offset);
        }
        self.start_next_search(cx);
    }

    fn start_next_search(&mut self, cx: &mut Context<'_>) {
        while self.current.is_none() {
            // No partition waits for a search.
            let Some(key) = self.take_next() else { return };
            if let Some((chunk, excess)) = excess_within_chunk(cx, key) {
                self.search(cx, key, Search::new(&chunk, excess, self.ended.get(&key)));
            }
        }
    }

    /// Reads the next batches of a search.
    fn search(&mut self, cx: &mut Context<'_>, key: PartitionKey, search: Search) {
        let (shard, partition) = key;
        let max_bytes = (search.excess - search.before).clamp(1, SEARCH_BYTES);
        // The records are unreadable, or on their way to the disk. The next run of retention searches again.
        let Some(sources) = cx.replicas.sources(shard, partition, search.next..u64::MAX, max_bytes, u64::MAX)
        else {
            return;
        };
        let token = cx.calls.new_id();
        self.current = Some((token, key, search));
        let (from, log_start, timestamp_ms, max_records) = (search.next, 0, 0, u64::MAX);
        let plan = ReadPlan {
            partition,
            from,
            log_start,
            timestamp_ms,
            max_bytes,
            max_records,
            keeps_holes: true,
            filter: hcube_protocol::ReadFilter::default(),
            sources,
        };
        tiers::start_read(cx, shard, ReadToken::Retention(token), plan);
    }

    pub fn search_read(
        &mut self,
        cx: &mut Context<'_>,
        token: u64,
        result: Result<Vec<StoredBatch>, ReadError>,
    ) {
        let (_, key, mut search) =
            self.current.take_if(|(id, ..)| *id == token).expect("one search reads at a time");
        // The limit may have been raised, or the records deleted.
        let is_current =
            |(chunk, excess): (Chunk, u64)| chunk.first == search.chunk && excess >= search.excess;
        if excess_within_chunk(cx, key).is_some_and(is_current) {
            // After an error, the next run of retention searches again.
            if let Ok(batches) = result.as_deref() {
                let began = search.next;
                match search.read(batches) {
                    Some(offset) => {
                        self.ended.insert(key, Search { log_start: offset, ..search });
                        propose_log_start(cx, key.0, key.1, offset);
                    }
                    None if (began + 1..search.end).contains(&search.next) => self.search(cx, key, search),
                    // The chunk is smaller than its state says. Delete nothing, rather than too much.
                    None => _ = self.ended.insert(key, search),
                }
            }
        }
        self.start_next_search(cx);
    }
}

fn propose_log_start(cx: &mut Context<'_>, shard: ShardId, partition: PartitionId, offset: u64) {
    let state = cx.replicas.partition(shard, partition);
    if state.is_none_or(|state| offset <= state.log_start()) {
        return;
    }
    let command = deletion(cx, shard, partition, offset);
    // If the proposal is dropped, the next run of retention or the next leader repeats it.
    let _dropped = cx.replicas.propose_command(shard, &command, None);
}

/// The command that deletes the records below an offset.
fn deletion(cx: &Context<'_>, shard: ShardId, partition: PartitionId, offset: u64) -> SlotCommand {
    let replica =
        cx.replicas.slots().get(&shard).filter(|_| cx.env.meta.feature_level >= feature::MESSAGE_COUNTS);
    let command = |messages| SlotCommand::LogStart { partition, offset, messages };
    let Some(state) = replica.and_then(|replica| replica.slot.partition(partition)) else {
        return command(None);
    };
    let groups = cx.env.meta.topic_by_id(partition.0).into_iter().flat_map(|topic| &topic.groups);
    let groups = groups.map(|group| (group.id, GroupRules::from(&group.settings).ordered));
    state
        .deleted_messages_of(groups, offset)
        .map(|messages| command(Some(messages)))
        // A full slot must still delete.
        .filter(|command| cx.check_space(shard, command).is_ok())
        .unwrap_or_else(|| command(state.deleted_messages(offset)))
}

/// The chunk in which the size limit of a partition is reached, and how many of its bytes exceed the limit.
fn excess_within_chunk(cx: &Context<'_>, (shard, partition): PartitionKey) -> Option<(Chunk, u64)> {
    let state = cx
        .replicas
        .slots()
        .get(&shard)
        .filter(|_| cx.replicas.is_ready_leader(shard))?
        .slot
        .partition(partition)?;
    start_by_size(state, cx.env.meta.topic_by_id(partition.0)?.retention.bytes).1
}

pub(crate) fn purge_step(
    cx: &Context<'_>,
    shard: ShardId,
    topic: &TopicRef,
    partition: u16,
    before: u64,
) -> Result<LeaderStep, Blocked> {
    let deletion = || LeaderStep::Propose(deletion(cx, shard, (topic.id, partition), before));
    Ok(cx.opening(shard, topic, partition)?.map_or_else(deletion, LeaderStep::First))
}

/// The new log start according to the age limit. Deletes whole chunks.
fn start_by_age(state: &PartitionState, time: DecisionTime, age_ms: u64) -> u64 {
    let old = time.keep_until_ms + 1..time.now_ms.saturating_sub(age_ms);
    let chunks = state.chunks().take_while(|chunk| old.contains(&chunk.timestamp_ms));
    chunks.last().map_or(0, |chunk| chunk.end)
}

/// The new log start according to the size limit. The remaining chunks reach the limit. If they exceed it, the second
/// value is the first of them, and the number of its bytes that could be deleted as well.
fn start_by_size(state: &PartitionState, bytes_max: Option<u64>) -> (u64, Option<(Chunk, u64)>) {
    let mut excess = bytes_max.map_or(0, |max| state.bytes().saturating_sub(max));
    let mut start = 0;
    let mut chunks = state.chunks().peekable();
    while let Some(chunk) = chunks.next().filter(|_| excess > 0) {
        let is_whole = excess >= chunk.bytes
            || (failpoints::is_enabled(Failpoint::RetentionByChunk) && chunks.peek().is_some());
        if !is_whole {
            // A remote chunk goes as a whole.
            let is_divisible = chunk.end - chunk.first > 1 && chunk.location != ChunkLocation::Remote;
            return (start, is_divisible.then_some((*chunk, excess)));
        }
        excess = excess.saturating_sub(chunk.bytes);
        start = chunk.end;
    }
    (start, None)
}

#[cfg(test)]
mod tests {
    use hcube_core::record::{BatchProducer, Record};

    use super::*;

    /// Batches of three records each, and the size of a batch.
    fn batches(count: u64) -> (Vec<StoredBatch>, u64) {
        let records =
            [100, 200, 300].map(|bytes| Record { value: vec![7; bytes].into(), ..Record::default() });
        let batch = Batch::build(BatchProducer::default(), &records).unwrap().bytes().clone();
        let stored = |index| StoredBatch {
            base_offset: 3 * index,
            timestamp_ms: 1000 * (index + 1),
            batch: batch.clone(),
        };
        ((0..count).map(stored).collect(), batch.len() as u64)
    }

    fn partition(batches: &[StoredBatch]) -> PartitionState {
        let mut partition = PartitionState::default();
        for (index, stored) in (2..).zip(batches) {
            partition.push(&Batch::parse(stored.batch.clone()).unwrap(), stored.timestamp_ms, index);
        }
        partition
    }

    #[test]
    fn the_age_limit_deletes_older_chunks() {
        let state = partition(&batches(4).0);
        let start = |now_ms, keep_until_ms| {
            start_by_age(&state, DecisionTime { now_ms, wait_start_ms: now_ms, keep_until_ms }, 500)
        };
        assert_eq!([1500, 3000, 9500].map(|now_ms| start(now_ms, 0)), [0, 6, 12]);
        assert_eq!([999, 1000].map(|keep_until_ms| start(9500, keep_until_ms)), [12, 0]);
    }

    #[test]
    fn the_size_limit_keeps_the_newest_records_that_reach_it() {
        let (batches, each) = batches(4);
        let state = partition(&batches);
        let sizes: Vec<u64> = batches.iter().flat_map(|_| [112, 212, 312]).collect();
        for max in 1..=4 * each {
            let (mut start, excess) = start_by_size(&state, Some(max));
            if let Some((chunk, excess)) = excess {
                let mut search = Search::new(&chunk, excess, None);
                let from = usize::try_from(chunk.first / 3).unwrap();
                start = search.read(&batches[from..=from]).unwrap();
            }
            let kept = |start: u64| {
                let headers = (12 - start).div_ceil(3) * (each - 636);
                headers + sizes[usize::try_from(start).unwrap()..].iter().sum::<u64>()
            };
            assert!(kept(start) >= max, "{} of {max} bytes remain", kept(start));
            assert!(start == 11 || kept(start + 1) < max + each - 636, "{start} for {max}");
        }
    }

    #[test]
    fn a_search_continues_where_the_last_one_ended() {
        let (batches, each) = batches(4);
        let chunk = Chunk { end: 12, bytes: 4 * each, ..*partition(&batches).chunks().next().unwrap() };
        let mut search = Search::new(&chunk, each + 112, None);
        assert_eq!(search.read(&batches[..1]), None);
        assert_eq!(search.read(&batches[1..]), Some(4));
        let mut next = Search::new(&chunk, 2 * each, Some(&search));
        assert_eq!((next.next, next.before), (3, each));
        assert_eq!(next.read(&batches[1..]), Some(6));
        let other = Chunk { first: 3, ..chunk };
        assert_eq!(Search::new(&other, 5, Some(&next)).next, 3);
    }
}
