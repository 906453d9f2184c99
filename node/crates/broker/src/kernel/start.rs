//! The replay of an existing log at startup.

use std::collections::BTreeSet;

use bytes::Bytes;
use hcube_consensus::{CommittedEntry, EntryKind, Replayed};
use hcube_core::codec::DecodeError;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::{Certainty, LogPosition, RecoveredShard, Recovery};

/// Why a peer cannot start from its log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The log is damaged as a whole, or for the metadata shard. Its repair needs the copy of the metadata.
    #[error(
        "the log is damaged and cannot be repaired, first at byte {offset} of segment {segment}; \
         delete the data directory and start a replacement peer at the same vertex"
    )]
    Damaged { segment: u64, offset: u32 },
    #[error(
        "the log has no replica of the metadata group; \
         delete the data directory and start a replacement peer at the same vertex"
    )]
    NoMetadata,
    /// This version is older than the one that ran before.
    #[error(
        "this hcube version is too old: the cluster uses feature level {level}, and this version supports levels up \
         to {known}; start the version that ran here before, or a newer one"
    )]
    FeatureLevel { level: u32, known: u32 },
    #[error("cannot decode the state of group {shard}: {source}")]
    State { shard: ShardId, source: DecodeError },
    #[error("cannot decode entry {index} of group {shard}: {source}")]
    Entry { shard: ShardId, index: u64, source: DecodeError },
    #[error("cannot read entry {index} of group {shard}: {reason}")]
    Read { shard: ShardId, index: u64, reason: String },
    /// The log has lost a replica, possibly including votes.
    #[error(
        "the log has lost replica {replica} of group {shard}; \
         delete the data directory and start a replacement peer at the same vertex"
    )]
    ReplicaLost { shard: ShardId, replica: ReplicaId },
    #[error(
        "this node was removed from the cluster or replaced; \
         delete its data directory to start it as a new peer"
    )]
    NotMember,
}

/// The log entries of a shard, read at startup.
pub(crate) struct Replay {
    pub committed: Vec<CommittedEntry>,
    /// Data of the entries after them, which may not be committed.
    tail: Vec<Bytes>,
}

impl Replay {
    /// The input for the shard's Raft state machine. `base` is the index of the log's base.
    pub fn replayed(self, base: u64) -> Replayed {
        let applied = base + self.committed.len() as u64;
        let conf = |CommittedEntry { index, kind, data, .. }| {
            matches!(kind, EntryKind::Conf { .. }).then_some((index, data))
        };
        let confs = self.committed.into_iter().filter_map(conf).collect();
        Replayed { applied, confs, tail: self.tail }
    }
}

/// Reads the log entries of a shard.
pub(crate) fn replay(
    shard: ShardId,
    recovered: &RecoveredShard,
    read: &impl Fn(LogPosition) -> std::io::Result<Bytes>,
) -> Result<Replay, StartError> {
    let mut replay = Replay { committed: Vec::new(), tail: Vec::new() };
    for entry in &recovered.entries {
        let index = entry.index;
        let data = read(entry.position).map_err(|error| StartError::Read {
            shard,
            index,
            reason: error.to_string(),
        })?;
        if index <= recovered.hard_state.commit {
            let kind = EntryKind::of(entry.kind, &data).map_err(|source| StartError::Entry {
                shard,
                index,
                source,
            })?;
            replay.committed.push(CommittedEntry { index, term: entry.term, kind, data });
        } else {
            replay.tail.push(data);
        }
    }
    Ok(replay)
}

/// The slots with a damaged log, whose replicas are replaced below [`hcube_core::feature::REPAIR`].
///
/// # Errors
/// If the metadata shard or the whole log is damaged. Then the peer must be replaced.
pub(crate) fn damaged_slots(recovery: &Recovery) -> Result<BTreeSet<ShardId>, StartError> {
    match &recovery.damage {
        None => Ok(BTreeSet::new()),
        Some(damage) if damage.unseen == Certainty::Exact && !damage.concerns(ShardId::META) => {
            Ok(damage.shards.keys().copied().collect())
        }
        Some(damage) => {
            let first = damage.positions.first();
            let (segment, offset) = first.map_or((0, 0), |position| (position.segment, position.offset));
            Err(StartError::Damaged { segment, offset })
        }
    }
}
