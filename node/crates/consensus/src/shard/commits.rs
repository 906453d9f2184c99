//! Writes the commit index and sends it to followers, both lazily.
//!
//! Neither is urgent, because the next leader can always determine the commit index again. It is therefore included
//! in the next write and the next append. If a shard becomes idle, the commit index is written at the next tick, and
//! sent by [`crate::Shards::send_commits`]. Doing both immediately would cost each replica one write per commit, and
//! the leader two messages per follower.

use std::collections::BTreeMap;

use hcube_core::ids::ReplicaId;
use hcube_log::Op;
use raft::eraftpb::{Message, MessageType};

use super::{Shard, ShardOutput};

/// Commit indexes that have not been written or sent yet.
#[derive(Debug, Default)]
pub(super) struct Commits {
    /// The hard state has changed since the last write.
    unwritten: bool,
    /// The hard state must be written now, without waiting for another write.
    overdue: bool,
    /// Term, and the highest commit index sent to each follower in that term.
    sent_indexes: (u64, BTreeMap<u64, u64>),
}

impl Commits {
    pub fn changed(&mut self) {
        self.unwritten = true;
    }

    /// Requests that a changed hard state is written now. Called at each tick, and for changes that must be known
    /// immediately after a restart.
    pub fn write_soon(&mut self) {
        self.overdue = self.unwritten;
    }

    pub fn must_be_written(&self) -> bool {
        self.overdue
    }

    /// Records the commit indexes in sent messages.
    pub fn sent(&mut self, messages: &[Message], term: u64) {
        let has_commit = |message: &&Message| {
            matches!(message.msg_type, MessageType::MsgAppend | MessageType::MsgHeartbeat)
        };
        for message in messages.iter().filter(has_commit) {
            self.record(message.to, message.commit, term);
        }
    }

    fn record(&mut self, follower: u64, commit: u64, term: u64) {
        if self.sent_indexes.0 != term {
            self.sent_indexes = (term, BTreeMap::new());
        }
        let sent = self.sent_indexes.1.entry(follower).or_default();
        *sent = commit.max(*sent);
    }
}

impl Shard {
    /// Writes the hard state if it has changed.
    pub(super) fn write_commit(&mut self, output: &mut ShardOutput<'_>) {
        if std::mem::take(&mut self.commits.unwritten) {
            self.commits.overdue = false;
            let hard_state = self.trust.stored(self.raw.store().hard_state());
            output.ops.push(Op::HardState { shard: self.id, hard_state });
        }
    }

    /// Followers that have not received the latest commit index, if this replica leads.
    fn unsent_commits(&self) -> impl Iterator<Item = u64> {
        let (term, sent_indexes) = &self.commits.sent_indexes;
        let (commit, is_current) = (self.commit(), *term == self.raw.raft.term);
        let is_sent = move |id: &u64| is_current && sent_indexes.get(id).is_some_and(|sent| *sent >= commit);
        let others =
            self.raw.raft.prs().iter().map(|(id, _)| *id).filter(|id| ReplicaId(*id) != self.replica);
        others.filter(move |id| self.leads() && !is_sent(id))
    }

    pub fn has_unsent_commit(&self) -> bool {
        self.leads() && self.unsent_commits().next().is_some()
    }

    /// Sends the commit index to followers. Those that cannot receive an append now get it with a heartbeat.
    pub fn send_commit(&mut self) {
        let (commit, term) = (self.commit(), self.raw.raft.term);
        for follower in self.unsent_commits().collect::<Vec<_>>() {
            self.raw.raft.send_append(follower);
            self.commits.record(follower, commit, term);
        }
    }
}
