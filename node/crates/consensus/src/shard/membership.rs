//! Proposes and applies configuration changes.

use hcube_core::conf::ConfState;
use hcube_core::ids::NodeId;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{StateRole, Storage};

use super::Shard;
use crate::conf::{self, ConfChange, ConfStep};
use crate::{ProposeError, Proposed};

impl Shard {
    /// The nodes of the voters. `None` for voters whose node is unknown.
    pub fn voter_nodes(&self) -> impl Iterator<Item = Option<NodeId>> {
        self.conf().voters.iter().map(|voter| self.nodes.get(voter).copied())
    }

    /// The configuration applied last.
    pub fn conf(&self) -> &ConfState {
        self.confs.latest()
    }

    /// Whether the log may contain a configuration change that is not applied yet.
    pub fn has_pending_conf_change(&self) -> bool {
        self.raw.raft.has_pending_conf()
    }

    /// Index, term and configuration of the entry applied last.
    pub fn snapshot_point(&self) -> (u64, u64, ConfState) {
        let term = self.raw.store().term(self.applied).expect("what is applied is in the log or its base");
        (self.applied, term, self.conf().clone())
    }

    pub fn propose_conf(&mut self, step: &ConfStep, version: u64) -> Result<Proposed, ProposeError> {
        if !self.leads() {
            return Err(ProposeError::NotLeader);
        }
        // `raft` would replace a second change by an empty entry.
        if self.has_pending_conf_change() {
            return Err(ProposeError::Dropped);
        }
        let change = step.change(self.conf(), version).ok_or(ProposeError::Invalid)?;
        let entry =
            Entry { entry_type: EntryType::EntryConfChangeV2, data: change.encode(), ..Default::default() };
        let message = Message {
            msg_type: MessageType::MsgPropose,
            from: self.replica.0,
            entries: vec![entry].into(),
            ..Default::default()
        };
        self.raw.step(message).map_err(|_| ProposeError::Dropped)?;
        Ok(Proposed { term: self.raw.raft.term, index: self.raw.raft.raft_log.last_index() })
    }

    /// Applies a committed configuration change.
    pub(super) fn apply_conf(&mut self, index: u64, change: &ConfChange) {
        let mut applied = None;
        for change in change.for_raft(self.confs.latest()) {
            match self.raw.apply_conf_change(&change) {
                Ok(conf) => applied = Some(conf::from_raft(&conf)),
                // Whether a change is valid depends only on the log, so all replicas ignore the same changes.
                Err(_) => break,
            }
        }
        if let Some(conf) = applied {
            self.confs.push(index, conf);
        }
        // `raft` does not demote a leader that lost its vote, and panics at the next commit.
        let raft = &mut self.raw.raft;
        if !self.confs.latest().is_voter(self.replica) && raft.state != StateRole::Follower {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
    }
}
