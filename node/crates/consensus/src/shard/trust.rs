//! A replica whose log was damaged, went back in time, or was reset. It may have forgotten votes, and entries that it has acknowledged.
//!
//! 1. At first it is *silent*: it neither sends nor receives messages.
//! 2. Its *fence* is a term above all in which it may have taken part, and a *least log*: a term and an index at or above all committed
//!    entries that it may have had. It now follows leaders. It supports only candidates whose logs reach the least log, including itself.
//! 3. Once it has applied an entry of a term from the fence on, it has all those entries again.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ReplicaId;
use hcube_log::{Base, Entry, EntryLink, HardState};
use raft::eraftpb::{self, Message, MessageType};
use raft::{GetEntriesContext, INVALID_ID, StateRole, Storage};

use super::Shard;
use crate::conf::{self, ConfChange};
use crate::entry::{CONF, entry_type};

/// How far a replica can rely on its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    Silent,
    Fenced { term: u64, least_log: (u64, u64) },
    Full,
}

impl Trust {
    /// Whether a candidate with this last term and index may get the vote.
    pub(super) fn supports(self, last: (u64, u64)) -> bool {
        match self {
            Self::Silent => false,
            Self::Fenced { least_log, .. } => {
                last >= least_log || failpoints::is_enabled(Failpoint::UntrustedReplicaVotes)
            }
            Self::Full => true,
        }
    }

    pub(super) fn admits(self, message: &Message) -> bool {
        match message.msg_type {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                self.supports((message.log_term, message.index))
            }
            _ => self != Self::Silent,
        }
    }

    /// The hard state for the log. The vote can be left out, because the next start sets a fence above its term.
    pub(super) fn stored(self, hard_state: HardState) -> HardState {
        if self == Self::Full { hard_state } else { HardState { vote: HardState::UNTRUSTED, ..hard_state } }
    }
}

impl Shard {
    pub fn fence(&mut self, known_term: u64, least_log: (u64, u64), leader: Option<ReplicaId>) {
        let raft = &mut self.raw.raft;
        let term = match self.trust {
            Trust::Full => return,
            Trust::Fenced { term, .. } => term,
            Trust::Silent => {
                let term = raft.term.max(known_term) + 1;
                raft.become_follower(term, INVALID_ID);
                raft.vote = self.replica.0;
                // The new term ends a leadership that counts on forgotten entries. The same leader can begin the next one at once.
                raft.msgs.extend(leader.map(|leader| Message {
                    msg_type: MessageType::MsgTimeoutNow,
                    from: self.replica.0,
                    to: leader.0,
                    term,
                    ..Message::default()
                }));
                term
            }
        };
        self.trust = Trust::Fenced { term, least_log };
    }

    /// Forgets a silent leader, as a campaign would. Otherwise its lease would never end.
    pub(super) fn tick_without_campaign(&mut self) {
        let raft = &mut self.raw.raft;
        raft.election_elapsed += 1;
        if raft.pass_election_timeout() {
            raft.become_follower(raft.term, INVALID_ID);
            self.timeout_drawn_for = None;
        }
    }

    pub fn has_caught_up(&self) -> bool {
        matches!(self.trust, Trust::Fenced { term, .. } if self.raw.store().term(self.applied).is_ok_and(|applied| applied >= term))
    }

    pub fn trust_again(&mut self) {
        self.trust = Trust::Full;
        self.commits.changed();
        self.commits.write_soon();
    }

    /// The term, the kind and the link of an entry above the base.
    pub fn describe_entry(&self, index: u64) -> Option<(u64, u8, EntryLink)> {
        let store = self.raw.store();
        let kind = store.kind(index)?;
        let link =
            EntryLink { previous_term: store.term(index - 1).ok(), is_committed: index <= self.applied };
        Some((store.term(index).ok()?, kind, link))
    }

    fn may_adopt(&self) -> bool {
        let raft = &self.raw.raft;
        self.trust != Trust::Full && raft.state == StateRole::Follower && raft.snap().is_none()
    }

    /// No older leader may take what the sender of entries has committed for its own.
    pub fn adopt_term(&mut self, term: u64) {
        if self.trust != Trust::Full && term > self.raw.raft.term {
            self.raw.raft.become_follower(term, INVALID_ID);
        }
    }

    pub fn adopt(&mut self, entry: Entry, link: EntryLink) -> Option<()> {
        let Entry { index, term, kind, data } = entry;
        let is_valid = kind != CONF || ConfChange::decode(&data).is_ok();
        let entry_type = entry_type(kind).ok().filter(|_| {
            is_valid && self.may_adopt() && (link.is_committed || self.raw.raft.leader_id == INVALID_ID)
        })?;
        let raft = &mut self.raw.raft;
        let log = &raft.raft_log;
        if index <= log.committed {
            return Some(());
        }
        let previous_term =
            log.term(index - 1).ok().filter(|_| index - 1 <= log.last_index() && index > 1)?;
        let is_known = log.match_term(index, term);
        let replaces = !is_known && index <= log.last_index();
        let is_newer = !replaces || link.is_committed || term > log.last_term();
        let fits = is_newer && link.continues(term, previous_term, index - 1 == log.committed);
        if !is_known && !fits {
            return None;
        }
        let mut commit = if link.is_committed { index } else { 0 };
        if kind == CONF && !link.is_committed {
            // A leader proposes a change only after it has applied the one before.
            let earlier = log.slice(log.committed + 1, index, None, GetEntriesContext::empty(false)).ok()?;
            commit = earlier
                .iter()
                .rfind(|earlier| earlier.entry_type == entry_type)
                .map_or(0, |earlier| earlier.index);
        }
        if replaces {
            // A leader of the current term may count on the entries that are replaced.
            raft.become_follower(raft.term + 1, INVALID_ID);
        }
        let entry = eraftpb::Entry { index, term, entry_type, data, ..Default::default() };
        raft.raft_log.maybe_append(index - 1, previous_term, commit, &[entry]).map(drop)
    }

    /// Ends the trust of a replica that runs. Returns the hard state that marks it.
    pub fn distrust(&mut self) -> HardState {
        self.trust = Trust::Silent;
        let raft = &mut self.raw.raft;
        raft.become_follower(raft.term, INVALID_ID);
        raft.msgs.clear();
        self.timeout_drawn_for = None;
        self.trust.stored(self.raw.store().hard_state())
    }

    /// The base of the log, without its files.
    pub fn base(&self) -> Base {
        self.raw.store().base()
    }

    pub(super) fn adopt_snapshot(&mut self, mut snapshot: eraftpb::Snapshot) {
        if !self.may_adopt() || snapshot.get_metadata().index <= self.commit() {
            return;
        }
        let conf = snapshot.mut_metadata().mut_conf_state();
        if !conf::from_raft(conf).contains(self.replica) {
            conf.learners.push(self.replica.0);
        }
        self.raw.raft.restore(snapshot);
    }
}
