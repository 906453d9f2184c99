//! Probes: what a pull would find in the local replica. A probe is no call, so a reader of many partitions can afford one for each.

use hcube_core::ids::ShardId;
use hcube_core::topic::slot_of;

use super::rules::{ReadTerms, ReadVerdict, decide, is_compacted};
use crate::kernel::context::Context;
use crate::request::{StartPosition, TopicRef};
use crate::slot::PartitionState;
use crate::transaction::{IsolatedEnds, Isolation};

/// The offsets of a partition for one reader. None of them ever decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadBounds {
    /// The first offset that is not deleted.
    pub log_start: u64,
    /// Where the partition ends for the isolation of the reader.
    pub end: u64,
    /// Where it ends for Kafka's `read_committed`.
    pub committed: u64,
    /// Where it ends for Kafka's `read_uncommitted`.
    pub uncommitted: u64,
}

impl ReadBounds {
    /// `ends` is `None` if the partition has never had a transaction.
    pub fn new(log_start: u64, end: u64, ends: Option<IsolatedEnds>) -> Self {
        let IsolatedEnds { committed, uncommitted } =
            ends.unwrap_or(IsolatedEnds { committed: end, uncommitted: end });
        Self { log_start, end, committed, uncommitted }
    }

    /// The later one of two states of a partition.
    pub fn later(self, other: Self) -> Self {
        Self {
            log_start: self.log_start.max(other.log_start),
            end: self.end.max(other.end),
            committed: self.committed.max(other.committed),
            uncommitted: self.uncommitted.max(other.uncommitted),
        }
    }
}

/// What the probes of one reader have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeMode {
    pub isolation: Isolation,
    /// Whether the end of a follower counts, as for a long poll. The leader may have more records.
    pub may_lag: bool,
}

/// What a watch has found in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalRecords {
    /// There are records at the offset. Those of a compacted partition can change.
    Available { bounds: ReadBounds, is_compacted: bool },
    /// There are none yet.
    AtEnd(ReadBounds),
    /// Only a pull can tell, with an error or with the response of another replica.
    Unknown,
}

/// Looks for records from an offset on. Fails with the shard whose leadership must be confirmed first.
pub(super) fn probe(
    cx: &Context<'_>,
    topic: &TopicRef,
    partition: u16,
    from: u64,
    ProbeMode { isolation, may_lag }: ProbeMode,
    asked_ms: u64,
) -> Result<LocalRecords, ShardId> {
    let shard = ShardId::from(slot_of(&topic.name, partition, cx.env.meta.slots));
    if !cx.replicas.can_read(shard) || cx.env.check_exists(topic, partition).is_err() {
        return Ok(LocalRecords::Unknown);
    }
    let state = match cx.replicas.slots[&shard].slot.partition((topic.id, partition)) {
        Some(state) => state,
        None => &PartitionState::default(),
    };
    let terms = ReadTerms {
        topic: topic.id,
        from: StartPosition::Offset(from),
        isolation,
        names_replica: false,
        may_lag,
        is_confirmed: false,
        asked_ms,
    };
    let bounds = ReadBounds::new(state.log_start(), state.end_for(isolation), state.isolated_ends());
    Ok(match decide(cx, shard, state, terms) {
        ReadVerdict::Records(first) if first == from => {
            LocalRecords::Available { bounds, is_compacted: is_compacted(cx, topic.id, state) }
        }
        ReadVerdict::AtEnd(end) if end == from => LocalRecords::AtEnd(bounds),
        ReadVerdict::Unconfirmed => return Err(shard),
        _ => LocalRecords::Unknown,
    })
}
