//! Forced recovery after the permanent loss of a majority: one replica becomes the sole voter.

use bytes::Bytes;
use hcube_log::{Entry, HardState, Op};

use super::commits::Commits;
use super::start::raw_node;
use super::{PendingWrite, Shard, ShardOutput};
use crate::ProposeError;
use crate::conf::{ConfChange, ConfChangeKind};
use crate::entry::{CONF, NORMAL};
use crate::storage::Store;

/// Makes a replica the sole voter.
pub(crate) struct Forced {
    /// Version of the configuration change, chosen by the caller.
    pub version: u64,
    /// An additional entry that is committed together with the configuration change.
    pub entry: Option<Bytes>,
}

impl Shard {
    pub fn force_sole_voter(&mut self, forced: Forced) -> Result<(), ProposeError> {
        // A replica that was never a member does not have the shard's state.
        if !self.conf().contains(self.replica) {
            return Err(ProposeError::Invalid);
        }
        if self.forcing.is_some() || self.being_forced() {
            return Err(ProposeError::Dropped);
        }
        self.forcing = Some(forced);
        Ok(())
    }

    /// Whether the write that makes this replica the sole voter is in progress.
    pub(super) fn being_forced(&self) -> bool {
        self.pending_writes.iter().any(|pending| pending.forces)
    }

    /// Commits the whole log and appends the entry that makes this replica the sole voter, as if a majority had
    /// agreed in a new term.
    ///
    /// The entry is a normal log entry: it survives restarts and flushes, and is replicated to replicas that are
    /// added later.
    ///
    /// The hard state is written last. After a crash, either the whole change is durable or none of it.
    pub(super) fn force(&mut self, forced: Forced, output: &mut ShardOutput<'_>) {
        let term = self.raw.raft.term + 1;
        let first = self.raw.store().last() + 1;
        let data = ConfChange { kind: ConfChangeKind::Sole(self.replica), version: forced.version }.encode();
        let additional = forced.entry.into_iter().map(|data| (NORMAL, data));
        let all = std::iter::once((CONF, data)).chain(additional);
        let entries: Vec<Entry> =
            (first..).zip(all).map(|(index, (kind, data))| Entry { index, term, kind, data }).collect();
        let index = first - 1 + entries.len() as u64;
        let hard_state = HardState { term, vote: self.replica.0, commit: index };
        let mut store = std::mem::replace(self.raw.mut_store(), Store::empty());
        store.append(&entries);
        store.set_hard_state(hard_state);
        store.set_initial(self.conf().clone());
        self.raw = raw_node(self.id, self.replica, store, self.applied);
        self.timeout_drawn_for = None;
        self.snapshot_since.clear();
        self.fetching.clear();
        self.trust = super::Trust::Full;
        // Writes that are still in progress complete before this one. Until then, the new state machine has no output
        // that could be confused with theirs.
        for pending in &mut self.pending_writes {
            // The new state machine starts with all snapshots applied.
            pending.snapshot = None;
        }
        let appended = entries.iter().map(|entry| (entry.index, entry.term)).collect();
        output.ops.push(Op::Append { shard: self.id, entries });
        output.ops.push(Op::HardState { shard: self.id, hard_state });
        self.commits = Commits::default();
        self.pending_writes.push_back(PendingWrite {
            write: output.write,
            ready: 0,
            appended,
            snapshot: None,
            messages: Vec::new(),
            votes: true,
            forces: true,
        });
    }
}
