//! Flushes and snapshots.

use hcube_core::ids::ReplicaId;
use hcube_log::{Base, Op};
use raft::eraftpb;
use raft::{ProgressState, SnapshotStatus, StateRole, Storage};

use super::{Shard, ShardOutput};
use crate::Restored;
use crate::conf::{self, ConfHistory};
use crate::storage::SnapshotData;

impl Shard {
    /// Moves the base to an applied index. The next write contains the new base.
    pub fn flush(&mut self, index: u64, data: SnapshotData) {
        assert!(index <= self.applied, "only applied entries are flushed");
        if index < self.base_index() {
            return;
        }
        let term = self.raw.store().term(index).expect("an applied entry above the base has a term");
        let conf = self.confs.at(index).clone();
        let base = Base {
            index,
            term,
            conf: conf.clone(),
            state: data.state.clone(),
            files: data.files.clone(),
            keep_tail: true,
        };
        self.confs.flush(index);
        self.raw.mut_store().flush(index, term, conf, data);
        self.flush = Some(base);
    }

    pub(super) fn restore(&mut self, snapshot: &eraftpb::Snapshot, output: &mut ShardOutput<'_>) {
        let metadata = snapshot.get_metadata();
        let (index, term) = (metadata.index, metadata.term);
        let conf = conf::from_raft(metadata.get_conf_state());
        let data = SnapshotData::decode(snapshot.data.clone()).expect("checked before it was stepped");
        let (state, files) = (data.state.clone(), data.files.clone());
        let base = Base { index, term, conf: conf.clone(), state, files, keep_tail: false };
        output.ops.push(Op::Base { shard: self.id, replica: self.replica, base });
        self.flush = None;
        self.confs = ConfHistory::new(conf.clone());
        self.raw.mut_store().restore(index, term, conf, data.clone());
        self.applied = index;
        output.ready.restored.push(Restored { shard: self.id, index, term, data });
    }

    /// Until a snapshot is durable, an election would make `raft` look for unapplied entries below it.
    fn snapshot_in_progress(&self) -> bool {
        self.pending_writes.iter().any(|pending| pending.snapshot.is_some())
    }

    /// Whether this replica can start an election.
    ///
    /// `raft` assumes that the log of an elected leader is durable. A sole voter wins immediately, so all of its
    /// entries must be written first.
    pub(super) fn can_campaign(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        let written = log.persisted == log.last_index();
        let sole_voter = self.raw.raft.promotable() && self.raw.raft.prs().is_singleton();
        !self.snapshot_in_progress()
            && (written || !sole_voter)
            && self.trust.supports((log.last_term(), log.last_index()))
    }

    /// Marks snapshots without progress as failed. A snapshot message may be lost, and `raft` would wait forever.
    pub(super) fn fail_stuck_snapshots(&mut self, limit: u64) {
        let now = self.ticks;
        let waiting: Vec<u64> = match self.raw.raft.state {
            StateRole::Leader => {
                let progress = self.raw.raft.prs().iter();
                progress.filter(|(_, p)| p.state == ProgressState::Snapshot).map(|(id, _)| *id).collect()
            }
            _ => Vec::new(),
        };
        self.snapshot_since.retain(|id, _| waiting.contains(id));
        for id in waiting {
            if now - *self.snapshot_since.entry(id).or_insert(now) >= limit {
                self.snapshot_since.remove(&id);
                self.raw.report_snapshot(id, SnapshotStatus::Failure);
            }
        }
    }

    /// Reports that the receiver of a snapshot is still fetching its files.
    pub fn snapshot_progress(&mut self, replica: ReplicaId) {
        if let Some(since) = self.snapshot_since.get_mut(&replica.0) {
            *since = self.ticks;
        }
    }
}
