//! Execution of requests on this peer: as the leader of their shard, or as the node that they name.
//!
//! [`Peer::leader_step`] decides without changing anything, and [`Peer::take_leader_step`] executes the decision.

use bytes::Bytes;
use hcube_consensus::{ProposeError, Proposed};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{ShardId, TopicId};
use hcube_core::limits;
use hcube_core::meta::{MetaCommand, Topic};
use hcube_core::record::Batch;

use super::call::Blocked;
use super::calls::{Call, CallId, CallState};
use super::replica::Leadership;
use super::{GroupKey, Peer, PendingCommit};
use crate::command::SlotCommand;
use crate::request::{Answer, Error, Request, Route, TopicInfo, TopicRef};
use crate::slot::PartitionState;

/// How a leader handles a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LeaderStep {
    Answer(Answer),
    /// Append this command to the slot's log, then decide again.
    First(SlotCommand),
    /// Confirm the leadership, then decide again.
    Confirm,
    /// Append the command to the slot's log. The response is the result of applying it.
    Propose(SlotCommand),
    /// Append the command to the log of the metadata shard. The response is the result of applying it.
    ProposeMetadata(Bytes),
    /// Append the command with this batch to the slot's log. Give the answer when it is committed.
    Publish {
        command: SlotCommand,
        batch: Batch,
        answer: Answer,
    },
    /// Give the answer when the entry with this index and term is committed.
    AwaitEntry {
        index: u64,
        term: u64,
        answer: Answer,
    },
    Pull,
    /// Add the request to the queue of its consumer group.
    Consume(GroupKey),
    /// Pass the request to the coordinator.
    Coordinate,
    /// Ask the coordinator of the batch's transaction, then decide again.
    Join,
    PauseCommits {
        pause: u64,
        topics: Vec<TopicId>,
    },
}

impl Peer {
    /// Serves a call on this peer.
    pub(super) fn serve(&mut self, id: CallId, shard: ShardId) {
        let Some(call) = self.calls.get(id) else { return };
        if let Request::EndTransaction(end) = &call.request {
            self.participation.revoke(shard, end);
        }
        match call.request.properties().route {
            Route::Node(_) => self.serve_on_node(id, shard),
            Route::AnyReplica => self.pull(id, shard),
            Route::Leader => match self.leader_step(shard, call) {
                Ok(step) => self.take_leader_step(id, shard, step),
                Err(blocked) => self.blocked(id, blocked),
            },
        }
    }

    /// Serves a request that names a node. Requests to unknown nodes arrive here as well, and fail.
    fn serve_on_node(&mut self, id: CallId, shard: ShardId) {
        let Some(call) = self.calls.get(id) else { return };
        let result = match &call.request {
            Request::FetchRecords { .. } => return self.fetch_records(id, shard),
            Request::Pull(_) => return self.pull(id, shard),
            Request::ForceMetadata { node, lost, last } if *node == self.node => {
                let (lost, last) = (lost.clone(), *last);
                return self.force_metadata(id, &lost, last);
            }
            Request::NodeStatus { node } if *node == self.node => {
                Some(Answer::NodeStatus(self.slot_statuses()))
            }
            Request::NodeDisk { node } if *node == self.node => Some(Answer::NodeDisk(self.disk_status())),
            Request::NodeCompaction { node } if *node == self.node => {
                Some(Answer::NodeCompaction(self.compactions.status(self.now.mono_ms)))
            }
            Request::NodeLoad { node } if *node == self.node => Some(Answer::NodeLoad(self.load_report())),
            Request::NodeGroups { node } if *node == self.node => {
                Some(Answer::NodeGroups(self.group_summaries()))
            }
            Request::MetadataStatus { node } if *node == self.node => {
                self.metadata_status().map(Answer::MetadataStatus)
            }
            _ => None,
        };
        self.finish(id, result.ok_or(Error::ReplicaNotFound));
    }

    /// Whether this peer leads the shard and has applied an entry of its own term. Then its state is complete.
    pub(super) fn is_ready_leader(&self, shard: ShardId) -> bool {
        let leads = |leadership: &Leadership| {
            self.shards.role(shard).is_some_and(|role| role.leads && leadership.term == Some(role.term))
        };
        self.leadership(shard).is_some_and(|leadership| leadership.ready && leads(leadership))
    }

    /// The leadership state of a shard; `None` without a local replica.
    pub(super) fn leadership(&self, shard: ShardId) -> Option<&Leadership> {
        if shard == ShardId::META { Some(&self.metadata) } else { Some(&self.slots.get(&shard)?.leadership) }
    }

    pub(super) fn leadership_mut(&mut self, shard: ShardId) -> Option<&mut Leadership> {
        if shard == ShardId::META {
            Some(&mut self.metadata)
        } else {
            Some(&mut self.slots.get_mut(&shard)?.leadership)
        }
    }

    /// Decides how to handle a request for the leader of its shard.
    pub(super) fn leader_step(&self, shard: ShardId, call: &Call) -> Result<LeaderStep, Blocked> {
        let Some(role) = self.shards.role(shard) else {
            return Err(Error::NotLeader(self.leader_hints.get(&shard).copied()).into());
        };
        if !role.leads {
            return Err(Error::NotLeader(role.leader).into());
        }
        if !self.is_ready_leader(shard) {
            return Err(Blocked::Park);
        }
        match &call.request {
            Request::Publish { topic, partition, batch } => {
                self.ordered_publish_step(shard, call, topic, *partition, batch)
            }
            // The sender knows that all peers can read it. This one does not yet.
            Request::Transact { .. } | Request::PublishInTransaction(_) | Request::EndTransaction(_)
                if self.meta.feature_level < feature::TRANSACTIONS =>
            {
                Err(Blocked::Park)
            }
            Request::PublishInTransaction(publish) if publish.is_held => self.hold_step(shard, publish),
            Request::PublishInTransaction(publish) => {
                self.ordered_publish_step(shard, call, &publish.topic, publish.partition, &publish.batch)
            }
            Request::Transact { id, change } => self.transact_step(shard, id, change),
            Request::EndTransaction(end) => self.end_step(shard, call, end),
            Request::PauseCommits { pause, topics, .. } => {
                Ok(LeaderStep::PauseCommits { pause: *pause, topics: topics.clone() })
            }
            Request::Pull(_) => Ok(LeaderStep::Pull),
            Request::Consume(request) => self.consume_step(shard, request),
            Request::Coordinate { topic, partition, is_read, .. } => {
                self.check_exists(topic, *partition)?;
                let confirms = *is_read && !failpoints::is_enabled(Failpoint::OffsetsUnconfirmed);
                Ok(if confirms { LeaderStep::Confirm } else { LeaderStep::Coordinate })
            }
            Request::DeleteRecords { topic, partition, before } => {
                if let Some(open) = self.opening(shard, topic, *partition)? {
                    return Ok(LeaderStep::First(open));
                }
                let partition = (topic.id, *partition);
                Ok(LeaderStep::Propose(self.deletion(shard, partition, *before)))
            }
            Request::RegisterPublisher { name, id, previous } => {
                let (name, id, previous) = (name.clone(), *id, *previous);
                let command = SlotCommand::RegisterPublisher { name, id, previous };
                self.check_space(shard, &command)?;
                Ok(LeaderStep::Propose(command))
            }
            Request::UnregisterPublisher { name } => {
                Ok(LeaderStep::Propose(SlotCommand::UnregisterPublisher { name: name.clone() }))
            }
            Request::FindTopic { .. }
            | Request::Describe { .. }
            | Request::DescribeGroup { .. }
            | Request::OpenRuns { .. }
            | Request::TimeIndex { .. }
            | Request::DescribeCompaction { .. }
            | Request::QueryTransaction { .. }
            | Request::ListTransactions { .. }
            | Request::OpenTransactions { .. }
            | Request::SlotEnds { .. }
            | Request::ResumeCommits { .. }
            | Request::SlotOffsets { .. } => Ok(LeaderStep::Confirm),
            Request::CreateTopic { .. }
            | Request::AlterTopic { .. }
            | Request::PutTopic { .. }
            | Request::UpdateTopic(_)
            | Request::DeleteTopic { .. }
            | Request::PutGroup { .. }
            | Request::DeleteGroup { .. }
            | Request::Change(_)
            | Request::ChangeAccess(_) => self.metadata_step(&call.request),
            Request::FetchRecords { .. }
            | Request::NodeStatus { .. }
            | Request::MetadataStatus { .. }
            | Request::NodeGroups { .. }
            | Request::NodeDisk { .. }
            | Request::NodeCompaction { .. }
            | Request::NodeLoad { .. }
            | Request::ForceMetadata { .. } => unreachable!("routed to a node"),
        }
    }

    /// Decides how to handle a change of the metadata.
    fn metadata_step(&self, request: &Request) -> Result<LeaderStep, Blocked> {
        let command = match request.clone() {
            Request::CreateTopic { name, id, partitions, retention, owner } => {
                let (version, groups) = (0, Vec::new());
                MetaCommand::CreateTopic(Topic { id, name, partitions, retention, version, owner, groups })
            }
            Request::AlterTopic { name, id, retention, partitions } => {
                MetaCommand::AlterTopic { name, id, retention, partitions }
            }
            Request::PutTopic { topic, is_new, annotations } => {
                MetaCommand::PutTopic { topic: (*topic).into(), is_new, annotations }
            }
            Request::UpdateTopic(update) => MetaCommand::UpdateTopic(*update),
            Request::DeleteTopic { name, id } => MetaCommand::DeleteTopic { name, id },
            Request::Change(change) => {
                self.check_change(&change)?;
                MetaCommand::Change(change)
            }
            // Such a change can never be applied, and would only fill the log.
            Request::ChangeAccess(change) if change.encoded_bytes() > limits::ACCESS_BYTES_MAX => {
                return Err(Error::AccessTooLarge.into());
            }
            Request::ChangeAccess(change) => MetaCommand::Access(change),
            Request::PutGroup { topic, id, name, settings } => {
                MetaCommand::PutGroup { topic, id, name, settings }
            }
            Request::DeleteGroup { topic, id, group } => MetaCommand::DeleteGroup { topic, id, group },
            other => unreachable!("not a change of the metadata: {other:?}"),
        };
        let bytes = command.encode();
        if MetaCommand::decode(bytes.clone()).is_err() {
            // Reject commands that do not decode: followers could not apply them.
            return Err(Error::Invalid("metadata command".to_owned()).into());
        }
        Ok(LeaderStep::ProposeMetadata(bytes))
    }

    fn take_leader_step(&mut self, id: CallId, shard: ShardId, step: LeaderStep) {
        let (proposed, answer) = match step {
            LeaderStep::Answer(answer) => {
                self.accept_attempt(id, shard);
                return self.finish(id, Ok(answer));
            }
            LeaderStep::Confirm => return self.confirm(id, shard),
            LeaderStep::Pull => return self.pull(id, shard),
            LeaderStep::Consume(key) => return self.consume(id, key),
            LeaderStep::Coordinate => return self.coordinate(id),
            LeaderStep::Join => return self.join_transaction(id, shard),
            LeaderStep::PauseCommits { pause, topics } => {
                return match self.pause_commits(shard, pause, &topics) {
                    Ok(answer) => self.finish(id, Ok(answer)),
                    Err(blocked) => self.blocked(id, blocked),
                };
            }
            LeaderStep::First(command) => match self.propose_command(shard, &command, None) {
                Ok(_) => return self.serve(id, shard),
                Err(error) => (Err(error), None),
            },
            LeaderStep::Propose(command) => (self.propose_command(shard, &command, None), None),
            LeaderStep::ProposeMetadata(command) => (self.shards.propose(shard, command), None),
            LeaderStep::Publish { command, batch, answer } => {
                let proposed = self.propose_command(shard, &command, Some(&batch));
                if proposed.is_ok() && failpoints::is_enabled(Failpoint::AcknowledgedWhenProposed) {
                    return self.finish(id, Ok(answer));
                }
                (proposed, Some(answer))
            }
            LeaderStep::AwaitEntry { index, term, answer } => (Ok(Proposed { term, index }), Some(answer)),
        };
        match proposed {
            Ok(proposed) => {
                self.accept_attempt(id, shard);
                self.await_commit(id, shard, proposed, answer);
            }
            // The command is not in the log, so a retry is safe.
            Err(_) => self.park(id),
        }
    }

    /// Appends a command to a slot's log.
    pub(super) fn propose_command(
        &mut self,
        shard: ShardId,
        command: &SlotCommand,
        batch: Option<&Batch>,
    ) -> Result<Proposed, ProposeError> {
        let proposed = self.shards.propose(shard, command.encode())?;
        if let Some(replica) = self.slots.get_mut(&shard) {
            replica.proposals.proposed(&replica.slot, proposed.index, command, batch);
        }
        Ok(proposed)
    }

    /// Waits until an entry is committed.
    pub(super) fn await_commit(
        &mut self,
        id: CallId,
        shard: ShardId,
        proposed: Proposed,
        answer: Option<Answer>,
    ) {
        self.calls.set_state(id, CallState::Commit);
        let waiting = self.pending_commits.entry(shard).or_default().entry(proposed.index).or_default();
        waiting.push(PendingCommit { term: proposed.term, call: id, answer });
    }

    /// Confirms the leadership before a read (read index), so that the local state is current.
    pub(super) fn confirm(&mut self, id: CallId, shard: ShardId) {
        if let Some(call) = self.calls.get_mut(id) {
            call.confirming_ms = self.now.mono_ms;
        }
        match self.shards.read_index(shard, id) {
            Ok(()) => self.calls.set_state(id, CallState::ReadIndex),
            Err(_) => self.park(id),
        }
    }

    /// Continues a call after the leadership is confirmed and the state is current.
    pub(super) fn serve_confirmed(&mut self, id: CallId, shard: ShardId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        call.confirmed = true;
        let began_ms = Some(call.confirming_ms);
        if let Some(leadership) = self.leadership_mut(shard) {
            leadership.confirmed_ms = leadership.confirmed_ms.max(began_ms);
        }
        let Some(call) = self.calls.get(id) else { return };
        if let Request::TimeIndex { topic, partition, learned: Some(span) } = &call.request
            && let Some(replica) = self.slots.get_mut(&shard)
        {
            replica.slot.learn_time_span((topic.id, *partition), span);
        }
        match &call.request {
            Request::Pull(_) => self.pull(id, shard),
            Request::Publish { .. } | Request::PublishInTransaction(_) | Request::EndTransaction(_) => {
                self.retry_now(id)
            }
            Request::Coordinate { .. } => self.coordinate(id),
            &Request::ResumeCommits { pause, .. } => {
                let now_ms = self.now.mono_ms;
                let ticket =
                    self.leadership_mut(shard).and_then(|leadership| leadership.pauses.end(pause, now_ms));
                self.finish(id, Ok(Answer::Pause(ticket)));
                self.retry_parked(Some(shard));
            }
            request
                if self.slots.get(&shard).is_some_and(|replica| {
                    crate::lists::must_wait(request, &replica.slot, &self.actions)
                }) =>
            {
                self.park(id)
            }
            request => match self.read_state(shard, request) {
                Ok(answer) => self.finish(id, Ok(answer)),
                Err(blocked) => self.blocked(id, blocked),
            },
        }
    }

    /// Answers a request from the current state of its shard.
    fn read_state(&self, shard: ShardId, request: &Request) -> Result<Answer, Blocked> {
        match request {
            Request::FindTopic { name } => {
                let topic = self.meta.topic(name).ok_or(Error::UnknownTopic)?;
                Ok(Answer::Topic(TopicInfo::from(topic)))
            }
            Request::Describe { topic, partition } => self.describe(shard, topic, *partition),
            Request::DescribeGroup { topic, partition, group: consumer_group, dead_from } => {
                self.check_exists(topic, *partition)?;
                self.check_group(topic.id, *consumer_group)?;
                Ok(self.describe_group((shard, (topic.id, *partition), *consumer_group), *dead_from))
            }
            Request::OpenRuns { topic, partition, group } => {
                self.check_exists(topic, *partition)?;
                self.check_group(topic.id, *group)?;
                Ok(Answer::OpenRuns(self.open_runs((shard, (topic.id, *partition), *group))))
            }
            Request::TimeIndex { topic, partition, .. } => {
                self.check_exists(topic, *partition)?;
                let replica = self.slots.get(&shard).ok_or(Blocked::Park)?;
                Ok(Answer::TimeIndex(replica.slot.time_spans((topic.id, *partition))))
            }
            Request::DescribeCompaction { topic, partition, from } => {
                self.check_exists(topic, *partition)?;
                let state =
                    self.slots.get(&shard).and_then(|replica| replica.slot.partition((topic.id, *partition)));
                let tally = state.map(|state| state.tally(*from)).unwrap_or_default();
                if self.meta.feature_level >= feature::MESSAGE_COUNTS {
                    return Ok(Answer::Tally(Box::new(tally)));
                }
                Ok(Answer::Compaction {
                    state: tally.compaction,
                    messages: tally.count.committed,
                    estimated: None,
                })
            }
            Request::SlotEnds { partitions, .. } => {
                let slot = &self.slots.get(&shard).ok_or(Blocked::Park)?.slot;
                let ends = |id| slot.partition(id).map(PartitionState::ends).unwrap_or_default();
                Ok(Answer::SlotEnds(partitions.iter().copied().map(ends).collect()))
            }
            Request::SlotOffsets { partitions, .. } => {
                let slot = self.slots.get(&shard).map(|replica| &replica.slot);
                // A partition without a state has never had a record.
                let range =
                    |id| slot.and_then(|slot| slot.partition(id)).map_or(0..0, PartitionState::offsets);
                Ok(Answer::SlotOffsets(partitions.iter().copied().map(range).collect()))
            }
            Request::QueryTransaction { id, query } => self.query_transaction(shard, id, query),
            Request::ListTransactions { scope, has_idle, .. } => {
                self.list_transactions(shard, scope.as_deref(), *has_idle)
            }
            Request::OpenTransactions { topic, partition, has_producers } => {
                self.check_exists(topic, *partition)?;
                let state =
                    self.slots.get(&shard).and_then(|replica| replica.slot.partition((topic.id, *partition)));
                Ok(Answer::OpenTransactions {
                    open: state.map(|state| state.open_transactions().to_vec()).unwrap_or_default(),
                    producers: state
                        .filter(|_| *has_producers)
                        .map(PartitionState::producer_views)
                        .unwrap_or_default(),
                })
            }
            other => unreachable!("no confirmation requested for {other:?}"),
        }
    }

    fn describe(&self, shard: ShardId, topic: &TopicRef, partition: u16) -> Result<Answer, Blocked> {
        self.check_exists(topic, partition)?;
        let state = self.slots.get(&shard).and_then(|replica| replica.slot.partition((topic.id, partition)));
        let (log_start, high_watermark, bytes) = state
            .map(|state| (state.log_start(), state.visible_end(), state.remaining_bytes()))
            .unwrap_or_default();
        let (leader, replicas) = (self.node, self.replica_states(shard));
        Ok(Answer::Partition { log_start, high_watermark, bytes, leader, replicas })
    }
}
