//! The local replica of a slot: its replicated state and its local data.

use std::collections::BTreeMap;

use hcube_core::ids::ReplicaId;
use hcube_core::tree::CollectTree as _;
use hcube_log::{SortedFileId, SortedFileMeta};

use super::commit_pause::CommitPauses;
use super::freshness::Freshness;
use super::pipeline::AcceptedAttempts;
use super::slow_disk::DiskLag;
use crate::proposals::Proposals;
use crate::slot::SlotStateMachine;

/// Leadership of the local replica in its shard.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The current term, if the local replica is the leader.
    pub term: Option<u64>,
    /// Whether an entry of that term is applied. Only then has the leader applied all entries of earlier terms.
    pub ready: bool,
    /// The tick at which the leadership started.
    pub since_tick: u64,
    /// The monotonic time at which the leader became ready, in milliseconds.
    pub ready_ms: u64,
    /// The monotonic time at which the last successful confirmation of the leadership began, in milliseconds.
    pub confirmed_ms: Option<u64>,
    pub disk_lag: DiskLag,
    pub attempts: AcceptedAttempts,
    pub pauses: CommitPauses,
}

impl Leadership {
    /// Starts or ends the leadership. Returns whether it changed.
    pub fn set(&mut self, term: Option<u64>, tick: u64) -> bool {
        let changed = term != self.term;
        if changed {
            *self = Self { term, since_tick: tick, ..Self::default() };
        }
        changed
    }

    /// Handles an applied entry of a term. Returns whether the leader became ready.
    pub fn applied(&mut self, term: u64) -> bool {
        let becomes_ready = self.term == Some(term) && !self.ready;
        self.ready |= becomes_ready;
        becomes_ready
    }
}

pub(super) struct SlotReplica {
    pub replica: ReplicaId,
    pub slot: SlotStateMachine,
    /// The sorted files of the durable base and of newer ones.
    pub files: BTreeMap<SortedFileId, SortedFileMeta>,
    pub leadership: Leadership,
    pub proposals: Proposals,
    /// Changes when a snapshot or another replica replaces the state. Results of older flushes are then discarded.
    pub state_id: u64,
    /// The tick of the last message from the shard's leader.
    pub leader_contact_tick: u64,
    pub freshness: Freshness,
    /// Size of the last encoded state.
    pub state_bytes: usize,
    /// Size of the batches in sorted files that are not deleted.
    pub live_bytes: u64,
    /// Size of the deleted batches in sorted files.
    pub dead_bytes: u64,
    /// Whether a compaction or an erasure has changed chunks since the last flush began.
    pub has_new_chunks: bool,
    /// The tick at which records were last sent to a replica that catches up.
    pub records_sent_tick: Option<u64>,
}

impl SlotReplica {
    pub fn new(replica: ReplicaId, slot: SlotStateMachine, files: &[SortedFileMeta], state_id: u64) -> Self {
        Self {
            replica,
            slot,
            files: files.iter().map(|file| (file.id, *file)).collect_tree(),
            leadership: Leadership::default(),
            proposals: Proposals::default(),
            state_id,
            leader_contact_tick: 0,
            freshness: Freshness::default(),
            state_bytes: 0,
            live_bytes: 0,
            dead_bytes: 0,
            has_new_chunks: false,
            records_sent_tick: None,
        }
    }
}
