//! Applies committed entries and snapshots, and completes the calls that wait for them.

use hcube_consensus::{Committed, CommittedEntry, EntryKind, Restored, Role};
use hcube_core::ids::ShardId;
use hcube_core::meta::command::{CommandError, Effect};
use hcube_core::meta::{Meta, MetaCommand};
use hcube_core::tree::CollectTree as _;

use super::calls::CallState;
use super::{Peer, PendingCommit};
use crate::command::SlotCommand;
use crate::proposals::Proposals;
use crate::request::{Answer, Error, StoredBatch, TopicInfo};
use crate::slot::{Applied, SlotStateMachine};
use crate::start::StartError;
use crate::transaction::TransactionMark;

impl Peer {
    /// Applies the entries to the shard's state, then completes the calls and reads that wait for them.
    pub(super) fn apply(&mut self, committed: Committed) {
        let shard = committed.shard;
        let last = committed.entries.last().map_or(0, |entry| entry.index);
        for entry in committed.entries {
            let result = if let EntryKind::Conf { version } = entry.kind {
                self.apply_conf(shard, version);
                Ok(Answer::Done)
            } else if entry.data.is_empty() {
                Ok(Answer::Done)
            } else if shard == ShardId::META {
                self.apply_metadata(&entry)
            } else {
                self.apply_slot(shard, &entry)
            };
            self.complete_commits(shard, &entry, &result);
            if self.leadership_mut(shard).is_some_and(|leadership| leadership.applied(entry.term)) {
                self.leadership_ready(shard);
            }
        }
        let confirmed = self.pending_reads.remove(&shard).unwrap_or_default();
        let (due, later): (Vec<_>, Vec<_>) = confirmed.into_iter().partition(|(index, _)| *index <= last);
        if !later.is_empty() {
            self.pending_reads.insert(shard, later);
        }
        for (_, id) in due {
            if self.calls.get(id).is_some_and(|call| call.state == CallState::ReadIndex) {
                self.serve_confirmed(id, shard);
            }
        }
    }

    fn apply_conf(&mut self, shard: ShardId, version: u64) {
        if let Some(replica) = self.slots.get_mut(&shard) {
            replica.slot.apply_conf(version);
        }
        self.conf_changed.insert(shard);
    }

    fn apply_metadata(&mut self, entry: &CommittedEntry) -> Result<Answer, Error> {
        let command = MetaCommand::decode(entry.data.clone()).expect("the leader validated the command");
        let deletes = matches!(command, MetaCommand::DeleteTopic { .. });
        let outcome = std::sync::Arc::make_mut(&mut self.meta).apply(command);
        // The leader raises the level only if every member supports it. Otherwise stop here; the next start reports the
        // error.
        let (level, known) = (self.meta.feature_level, self.config.feature_level);
        assert!(level <= known, "{}", StartError::FeatureLevel { level, known });
        match outcome {
            Ok(Effect::Changed(changed)) => Ok(Answer::Changed(changed)),
            Ok(Effect::Access { version }) => Ok(Answer::Access { version }),
            Ok(Effect::Topic(topic)) => {
                if deletes {
                    self.topic_deleted(topic.id);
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
        let replica = self.slots.get_mut(&shard).expect("only shards with a state apply entries");
        let applied = replica.slot.apply(entry.index, &command);
        replica.proposals.applied(entry.index);
        match (&command, &applied) {
            (SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, mark }, _) => {
                replica.proposals.batch_applied(*partition, *base_offset);
                if replica.leadership.ready {
                    self.load.count(shard, *partition, batch.len());
                }
                self.batch_committed(*partition, || StoredBatch {
                    base_offset: *base_offset,
                    timestamp_ms: *timestamp_ms,
                    batch: batch.clone(),
                });
                self.wake_polls(*partition);
                self.appended.insert(*partition);
                self.wake_groups(shard, *partition);
                if matches!(mark.as_deref(), Some(TransactionMark::End { .. })) {
                    // A batch of the next transaction may wait for it.
                    self.retry_parked(Some(shard));
                }
            }
            (SlotCommand::Transaction(command), _) => self.transaction_applied(shard, command),
            (SlotCommand::Open { partition, version }, Applied::Done) => {
                self.partition_opened(shard, partition.0, *version);
            }
            (SlotCommand::Close { topic, .. }, _) => {
                let closed: Vec<_> = self.polls.keys().filter(|(id, _)| id == topic).copied().collect();
                for partition in closed {
                    self.wake_polls(partition);
                }
                self.drop_group_queues(shard, Some(*topic));
                self.flushes.records_deleted(shard);
            }
            (SlotCommand::Consume { partition, group: consumer_group, changes, .. }, _) => {
                self.group_changes_applied((shard, *partition, *consumer_group), entry, changes);
            }
            (SlotCommand::LogStart { .. }, _) => self.flushes.records_deleted(shard),
            (SlotCommand::Compact { partition, .. }, _) => {
                self.compactions.add_due((shard, *partition), self.now.mono_ms);
                self.retry_parked(Some(shard));
            }
            // Publishes wait for the new time.
            (SlotCommand::ChangeTime(_), _) => self.retry_parked(Some(shard)),
            _ => {}
        }
        match applied {
            Applied::NotOpen => Err(Error::UnknownTopic),
            Applied::Publisher(publisher) => Ok(Answer::Publisher(publisher)),
            Applied::Fenced { epoch } => Err(Error::Fenced { epoch }),
            Applied::Transaction(result) => Ok(Answer::Transaction(result?)),
            Applied::Done => Ok(Answer::Done),
        }
    }

    /// Completes the calls that wait for this entry.
    fn complete_commits(&mut self, shard: ShardId, entry: &CommittedEntry, result: &Result<Answer, Error>) {
        let Some(waiting) = self.pending_commits.get_mut(&shard) else { return };
        // Calls that wait for earlier entries are already completed.
        // No entry of an earlier term can follow this one.
        let discarded = waiting
            .range(entry.index + 1..)
            .take_while(|(_, calls)| calls.iter().all(|call| call.term < entry.term));
        let last = discarded.last().map_or(entry.index, |(index, _)| *index);
        let later = waiting.split_off(&(last + 1));
        let due = std::mem::replace(waiting, later);
        for PendingCommit { term, call, answer } in due.into_values().flatten() {
            if term == entry.term {
                let result = result.clone().map(|found| answer.unwrap_or(found));
                if let Some(result) = self.delay_transaction_answer(shard, call, result) {
                    self.finish(call, result);
                }
            } else {
                // Another leader has discarded the call's entry, so a retry is safe.
                self.park(call);
            }
        }
    }

    /// Replaces the state of a shard with a snapshot.
    pub(super) fn restored(&mut self, restored: Restored) {
        let shard = restored.shard;
        for PendingCommit { call, .. } in
            self.pending_commits.remove(&shard).unwrap_or_default().into_values().flatten()
        {
            // The snapshot may or may not include the entry.
            self.finish(call, Err(Error::OutcomeUnknown));
        }
        if shard == ShardId::META {
            let meta = Meta::decode(restored.data.state).expect("the leader sent valid metadata");
            self.meta = std::sync::Arc::new(meta);
            self.close_all_deleted();
            return;
        }
        let state_id = self.next_state_id();
        let replica = self.slots.get_mut(&shard).expect("only shards with a state restore snapshots");
        replica.slot =
            SlotStateMachine::decode(&restored.data.state).expect("the leader sent a valid slot state");
        let files = restored.data.files.into_iter().map(|file| (file.id, file)).collect_tree();
        let before = std::mem::replace(&mut replica.files, files);
        let dead = before.into_keys().filter(|id| !replica.files.contains_key(id)).collect();
        replica.state_bytes = restored.data.state.len();
        replica.proposals = Proposals::default();
        replica.state_id = state_id;
        self.flushes.delete_when_durable(dead);
        self.drop_group_queues(shard, None);
        self.drop_transaction_work(shard);
        let polled: Vec<_> = self.polls.keys().copied().collect();
        for partition in polled {
            self.wake_polls(partition);
        }
    }

    /// Handles a change of the term, the leader or the role of the local replica.
    pub(super) fn role_changed(&mut self, role: Role) {
        let shard = role.shard;
        if role.leader.is_some() {
            self.pipelines.set_term(shard, role.term);
        }
        let term = role.leads.then_some(role.term);
        let ticks = self.ticks;
        let changed = self.leadership_mut(shard).is_some_and(|leadership| leadership.set(term, ticks));
        if let Some(replica) = self.slots.get_mut(&shard).filter(|_| changed) {
            // Proposals of earlier terms are applied or discarded before this leader proposes anything.
            replica.proposals = Proposals::default();
        }
        if changed {
            self.drop_group_queues(shard, None);
            self.drop_transaction_work(shard);
            self.update_coordinated();
        }
        if !role.leads {
            let confirming: Vec<_> = self.calls.find_all(|call| call.state == CallState::ReadIndex);
            for id in confirming {
                if self.calls.get(id).is_some_and(|call| call.request.shard(&self.meta) == shard) {
                    self.park(id);
                }
            }
        }
        self.retry_parked(Some(shard));
    }

    /// Called when an entry of this leader's term is applied. From now on the leader has the whole log and may propose.
    fn leadership_ready(&mut self, shard: ShardId) {
        let ready_ms = self.now.mono_ms;
        if let Some(leadership) = self.leadership_mut(shard) {
            leadership.ready_ms = ready_ms;
        }
        self.close_deleted(shard);
        self.end_tombstone_waits(shard);
        self.start_group_timers(shard);
        self.resume_transactions(shard);
        self.update_coordinated();
        self.retry_parked(Some(shard));
    }
}
