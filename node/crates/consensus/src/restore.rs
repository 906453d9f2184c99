//! Restores a replica from the recovered log.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::codec::DecodeError;
use hcube_core::ids::{NodeId, ReplicaId};
use hcube_log::{HardState, RecoveredShard};

use crate::conf::{ConfChange, ConfChangeKind};
use crate::entry::{CONF, entry_type};
use crate::shard::ReplicaStart;
use crate::storage::Store;

/// What the caller has read from the replica's log.
#[derive(Debug, Clone, Default)]
pub struct Replayed {
    /// Index of the last entry that the caller has applied. All entries up to it are committed.
    pub applied: u64,
    /// Index and data of each applied [`crate::EntryKind::Conf`] entry.
    pub confs: Vec<(u64, Bytes)>,
    /// Data of all entries above `applied`, in order.
    pub tail: Vec<Bytes>,
}

/// Error returned if the log contains an entry that this version does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("entry {index} cannot be decoded: {source}")]
pub struct RestoreError {
    /// Index of the entry.
    pub index: u64,
    /// The cause.
    pub source: DecodeError,
}

impl Replayed {
    pub(crate) fn start(
        self,
        recovered: &RecoveredShard,
        nodes: BTreeMap<ReplicaId, NodeId>,
        cache_bytes: usize,
    ) -> Result<ReplicaStart, RestoreError> {
        let Self { applied, confs, tail } = self;
        let RecoveredShard { base, entries, hard_state, .. } = recovered;
        let last = base.index + entries.len() as u64;
        assert_eq!(last - tail.len() as u64, applied, "all entries above `applied` must be in memory");
        // The commit index is written after the entries that it covers, so it cannot exceed them.
        assert!(hard_state.commit <= last, "the commit index exceeds the log");
        for entry in entries {
            entry_type(entry.kind).map_err(|source| RestoreError { index: entry.index, source })?;
        }
        let indexes = |from: u64, to: u64| {
            let within = entries.iter().filter(move |entry| entry.kind == CONF && entry.index > from);
            within.map(|entry| entry.index).take_while(move |index| *index <= to)
        };
        let given = confs.iter().map(|(index, _)| *index);
        assert!(given.eq(indexes(base.index, applied)), "all applied configuration changes are required");
        let above = |index: u64| (index, tail[(index - applied - 1) as usize].clone());
        let changes = decode(confs)?;
        let pending = decode(indexes(applied, last).map(above))?;
        let commit = hard_state.commit.max(applied).max(last_committed_change(&pending));
        let newest = entries.last().map_or(base.term, |entry| entry.term);
        let hard_state = if newest > hard_state.term {
            // A torn write can lose the hard state but keep its entries. Adopt the term of the newest entry. No vote
            // in that term was ever sent.
            HardState { term: newest, vote: 0, commit }
        } else {
            HardState { commit, ..*hard_state }
        };
        let store = Store::new(hard_state, base, entries, tail, cache_bytes);
        Ok(ReplicaStart { store, applied, conf: base.conf.clone(), changes, nodes })
    }
}

fn decode(confs: impl IntoIterator<Item = (u64, Bytes)>) -> Result<Vec<(u64, ConfChange)>, RestoreError> {
    let change = |(index, data): (u64, Bytes)| match ConfChange::decode(&data) {
        Ok(change) => Ok((index, change)),
        Err(source) => Err(RestoreError { index, source }),
    };
    confs.into_iter().map(change).collect()
}

/// Index of the last configuration change that must have been committed.
///
/// A leader only proposes a change after it has applied the previous one, so only the last change in the log can be
/// uncommitted. A torn write may have lost the commit index that confirms this. Without it, the replica could start
/// an election with an outdated configuration.
fn last_committed_change(pending: &[(u64, ConfChange)]) -> u64 {
    // A forced change does not imply that earlier ones were committed.
    let proposed = pending.iter().rposition(|(_, change)| !matches!(change.kind, ConfChangeKind::Sole(_)));
    proposed.and_then(|at| at.checked_sub(1)).map_or(0, |before| pending[before].0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(kind: ConfChangeKind) -> ConfChange {
        ConfChange { kind, version: 1 }
    }

    #[test]
    fn only_the_last_configuration_change_may_be_uncommitted() {
        let (leave, sole) = (change(ConfChangeKind::Leave), change(ConfChangeKind::Sole(ReplicaId(1))));
        assert_eq!(last_committed_change(&[]), 0);
        assert_eq!(last_committed_change(&[(4, leave.clone())]), 0);
        assert_eq!(last_committed_change(&[(4, leave.clone()), (9, leave.clone())]), 4);
        assert_eq!(last_committed_change(&[(4, leave.clone()), (9, sole.clone())]), 0);
        assert_eq!(last_committed_change(&[(4, leave.clone()), (9, sole), (11, leave)]), 9);
    }
}
