//! Applies committed entries and snapshots, and completes the calls that wait for them.

use hcube_consensus::{CommittedEntry, EntryKind, ReadIndex, Restored, Role};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_core::tree::CollectTree as _;
use hcube_metadata::Meta;
use hcube_metadata::command::{CommandError, Effect};
use hcube_protocol::Illness;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Error, TopicInfo};
use hcube_protocol::slot::{Applied, SlotStateMachine};

use super::Kernel;
use super::calls::call::{Call, CallId, CallState};
use super::notice::PeerNotice;
use super::replicas::{Leadership, PendingCommit};
use crate::start::StartError;

/// Beats after which a former leader no longer waits for its disk before it responds.
const DISK_WAIT_BEATS: u64 = 3;

impl Kernel {
    /// Applies an entry to the state of its shard, and completes the calls that wait for it.
    pub fn apply(&mut self, shard: ShardId, entry: &CommittedEntry) {
        let result = match entry.kind {
            EntryKind::Conf { version } => {
                self.apply_conf(shard, version);
                self.apply_without_command(shard, entry)
            }
            _ if entry.data.is_empty() => self.apply_without_command(shard, entry),
            _ if shard == ShardId::META => self.apply_metadata(entry),
            _ => self.apply_slot(shard, entry),
        };
        self.complete_commits(shard, entry, &result);
        let leadership = self.replicas.leadership_mut(shard).expect("only shards with a state apply entries");
        let due = leadership.confirmed_reads.extract_if(.., |(index, _)| *index <= entry.index);
        let due: Vec<CallId> = due.map(|(_, id)| id).collect();
        if leadership.applied(entry.term) {
            leadership.ready_ms = self.env.now.mono_ms;
            self.notices.push_back(PeerNotice::Elected(shard));
            self.context().retry_parked(Some(shard));
        }
        due.into_iter().for_each(|id| self.confirmed(shard, id));
    }

    fn apply_conf(&mut self, shard: ShardId, version: u64) {
        if let Some(replica) = self.replicas.slots.get_mut(&shard) {
            replica.slot.apply_conf(version);
        }
        self.configured.insert(shard);
    }

    fn apply_without_command(&mut self, shard: ShardId, entry: &CommittedEntry) -> Result<Answer, Error> {
        if let Some(replica) = self.replicas.slots.get_mut(&shard) {
            replica.slot.apply_entry(entry.index, entry.term, None);
        } else if !self.env.meta.history.is_empty() {
            let _done = std::sync::Arc::make_mut(&mut self.env.meta).apply_entry(
                entry.index,
                entry.term,
                &Default::default(),
            );
        }
        Ok(Answer::Done)
    }

    fn apply_metadata(&mut self, entry: &CommittedEntry) -> Result<Answer, Error> {
        let topics = self.env.meta.topic_count();
        let outcome =
            std::sync::Arc::make_mut(&mut self.env.meta).apply_entry(entry.index, entry.term, &entry.data);
        let outcome = outcome.expect("the leader validated the command");
        let deletes = self.env.meta.topic_count() < topics;
        // The leader raises the level only if every member supports it. Otherwise stop here; the next start reports the
        // error.
        let (level, known) = (self.env.meta.feature_level, self.env.config.feature_level);
        assert!(level <= known, "{}", StartError::FeatureLevel { level, known });
        match outcome {
            Ok(Effect::Changed(changed)) => Ok(Answer::Changed(changed)),
            Ok(Effect::Access { version }) => Ok(Answer::Access { version }),
            Ok(Effect::Topic(topic)) => {
                if deletes {
                    self.notices.push_back(PeerNotice::TopicsDeleted);
                    self.context().retry_parked(None);
                }
                Ok(Answer::Topic(TopicInfo::from(&topic)))
            }
            Err(CommandError::Exists(topic)) => Err(Error::TopicExists(Box::new(TopicInfo::from(&topic)))),
            Err(CommandError::Unknown | CommandError::Deleted) => Err(Error::UnknownTopic),
            Err(CommandError::Conflict) => Err(Error::Conflict),
            Err(CommandError::TooMany) => Err(Error::TooManyTopics),
            Err(CommandError::Quota(reached)) => Err(Error::Quota(reached)),
            Err(CommandError::Change(refusal)) => Err(Error::Change(refusal)),
            Err(CommandError::AccessTooLarge(_)) => Err(Error::AccessTooLarge),
            Err(CommandError::UnknownGroup) => Err(Error::UnknownGroup),
            Err(CommandError::GroupOrder) => Err(Error::GroupOrder),
            Err(CommandError::TooManyGroups) => Err(Error::TooManyGroups),
        }
    }

    fn apply_slot(&mut self, shard: ShardId, entry: &CommittedEntry) -> Result<Answer, Error> {
        let command = SlotCommand::decode(entry.data.clone()).expect("the leader validated the command");
        let replica = self.replicas.slots.get_mut(&shard).expect("only shards with a state apply entries");
        let applied = replica.slot.apply_entry(entry.index, entry.term, Some((&command, &entry.data)));
        replica.has_ignored_entry &= !matches!(command, SlotCommand::Check(_));
        if matches!(command, SlotCommand::Tier(_)) {
            replica.tier_index = entry.index;
        }
        replica.leadership.proposals.applied(entry.index);
        if let SlotCommand::Publish { partition, base_offset, .. } = &command {
            replica.leadership.proposals.batch_applied(*partition, *base_offset);
        }
        if applied == Applied::Impossible {
            replica.has_ignored_entry = true;
            self.replicas.impossible_entries += 1;
        } else {
            self.notices.push_back(PeerNotice::Applied {
                shard,
                index: entry.index,
                term: entry.term,
                command,
            });
        }
        match applied {
            Applied::NotOpen => Err(Error::UnknownTopic),
            Applied::Impossible => Err(Error::OutcomeUnknown),
            Applied::Publisher(publisher) => Ok(Answer::Publisher(publisher)),
            Applied::Fenced { epoch } => Err(Error::Fenced { epoch }),
            Applied::Transaction(result) => Ok(Answer::Transaction(result?)),
            Applied::Done => Ok(Answer::Done),
        }
    }

    /// Completes the calls that wait for this entry.
    fn complete_commits(&mut self, shard: ShardId, entry: &CommittedEntry, result: &Result<Answer, Error>) {
        // No call waits for an entry of this shard.
        let Some(waiting) = self.replicas.pending_commits.get_mut(&shard) else { return };
        // Calls that wait for earlier entries are already completed.
        // No entry of an earlier term can follow this one.
        let discarded = waiting
            .range(entry.index + 1..)
            .take_while(|(_, calls)| calls.iter().all(|call| call.term < entry.term));
        let last = discarded.last().map_or(entry.index, |(index, _)| *index);
        let later = waiting.split_off(&(last + 1));
        let due = std::mem::replace(waiting, later);
        for PendingCommit { term, call, answer } in due.into_values().flatten() {
            match result.clone().map(|found| answer.unwrap_or(found)) {
                _ if self.calls.get(call).is_none() => {}
                // Another leader has discarded the call's entry, so a retry is safe.
                _ if term != entry.term => self.context().park(call),
                Ok(Answer::Transaction(answer)) => {
                    self.notices.push_back(PeerNotice::Decided { shard, call, answer })
                }
                result => self.context().finish(call, result),
            }
        }
    }

    /// Replaces the state of a shard with a snapshot.
    pub fn restored(&mut self, restored: Restored) {
        let shard = restored.shard;
        self.set_leadership(shard, None);
        self.abandon_commits(shard);
        if shard == ShardId::META {
            let meta = Meta::decode(restored.data.state).expect("the leader sent valid metadata");
            self.env.meta = std::sync::Arc::new(meta);
            self.notices.push_back(PeerNotice::TopicsDeleted);
            return;
        }
        let state_id = self.replicas.next_state_id();
        let replica =
            self.replicas.slots.get_mut(&shard).expect("only shards with a state restore snapshots");
        replica.slot =
            SlotStateMachine::decode(&restored.data.state).expect("the leader sent a valid slot state");
        let files = restored.data.files.into_iter().map(|file| (file.id, file)).collect_tree();
        let before = std::mem::replace(&mut replica.files, files);
        let unused = before.into_keys().filter(|id| !replica.files.contains_key(id)).collect();
        replica.state_bytes = restored.data.state.len();

        replica.state_id = state_id;
        replica.has_ignored_entry = false;
        replica.may_store_remote |= replica.slot.has_remote_chunks();
        self.notices.push_back(PeerNotice::Restored { shard, unused });
    }

    /// Handles a change of the term, the leader or the role of the local replica.
    pub fn role_changed(&mut self, role: Role) {
        if role.leader.is_some() {
            self.calls.pipelines.set_term(role.shard, role.term);
        }
        self.set_leadership(role.shard, role.leads.then_some(role.term));
        self.context().retry_parked(Some(role.shard));
    }

    /// Begins a leadership in this term, or ends it. This is the only place where one ends.
    pub fn set_leadership(&mut self, shard: ShardId, term: Option<u64>) {
        // There is no local replica, or its role stays the same.
        let Some(leadership) =
            self.replicas.leadership_mut(shard).filter(|leadership| leadership.term != term)
        else {
            return;
        };
        if !std::mem::replace(leadership, Leadership { term, ..Leadership::default() }).ready {
            return;
        }
        self.notices.push_back(PeerNotice::Resigned(shard));
        for id in self.calls.find_all(|call| {
            call.origin.leader() == Some(shard) || call.request.shard(&self.env.meta) == shard
        }) {
            let Call { origin, state, .. } = self.calls[id];
            match state {
                _ if origin.leader() == Some(shard) => self.context().cancel(origin),
                CallState::Markers(answer) => self.context().finish(id, Ok(Answer::Transaction(answer))),
                CallState::ReadIndex
                | CallState::Group
                | CallState::GroupCommit
                | CallState::Coordinator(_) => self.context().park(id),
                // These need no leadership.
                CallState::Parked
                | CallState::Commit
                | CallState::Disk
                | CallState::Archiver
                | CallState::Record
                | CallState::Forwarded(_)
                | CallState::Coalesced => {}
            }
        }
    }

    /// Ends the calls of a former leader that cannot apply their entries, because its disk has not stored them.
    pub fn release_stalled_commits(&mut self) {
        if self.env.vitals.disk.wait_beats() < DISK_WAIT_BEATS {
            return;
        }
        let shards = self.replicas.pending_commits.keys().copied();
        for shard in shards.filter(|shard| !self.replicas.leads(*shard)).collect::<Vec<_>>() {
            let mut published = Vec::new();
            for (index, waiting) in self.replicas.pending_commits.entry(shard).or_default() {
                // The other replicas are a majority, and the leader has decided the offsets beforehand.
                let term = self.replicas.shards.committed_term(shard, *index);
                published.extend(waiting.extract_if(.., |pending| {
                    matches!(pending.answer, Some(Answer::Published { .. }))
                        && (term == Some(pending.term)
                            || failpoints::is_enabled(Failpoint::StalledEntriesAcknowledged))
                }));
            }
            for PendingCommit { call, answer, .. } in published {
                if let Some(answer) = answer.filter(|_| self.calls.get(call).is_some()) {
                    self.context().finish(call, Ok(answer));
                }
            }
            if self.env.vitals.illness() == Some(Illness::DiskStalled) {
                self.abandon_commits(shard);
            }
        }
    }

    /// Ends the calls whose entries this replica will not apply. Other replicas may.
    pub fn abandon_commits(&mut self, shard: ShardId) {
        for PendingCommit { call, .. } in
            self.replicas.pending_commits.remove(&shard).unwrap_or_default().into_values().flatten()
        {
            if self.calls.get(call).is_some() {
                self.context().finish(call, Err(Error::OutcomeUnknown));
            }
        }
    }

    /// Continues a read after the leader has confirmed its leadership, once its index is applied.
    pub fn read_confirmed(&mut self, read: ReadIndex) {
        if self.replicas.shards.indexes(read.shard).is_some_and(|indexes| read.index <= indexes.applied) {
            self.confirmed(read.shard, read.token);
        } else if let Some(leadership) = self.replicas.leadership_mut(read.shard) {
            leadership.confirmed_reads.push((read.index, read.token));
        }
    }

    fn confirmed(&mut self, shard: ShardId, id: CallId) {
        // The call has ended or was parked since it asked for the confirmation.
        let Some(call) = self.calls.get_mut(id).filter(|call| call.state == CallState::ReadIndex) else {
            return;
        };
        call.confirmed = true;
        let leadership =
            self.replicas.leadership_mut(shard).expect("a confirmation ends with its leadership");
        leadership.confirmed_ms = leadership.confirmed_ms.max(Some(call.confirming_ms));
        self.notices.push_back(PeerNotice::Confirmed { shard, call: id });
    }
}
