//! Which component serves which request.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_protocol::command::{LostEntries, SlotCommand};
use hcube_protocol::request::{Answer, Error, NodeReport, Request, ServedBy};

use super::components::Components;
use crate::files::retention::purge_step;
use crate::kernel::calls::call::{Blocked, CallId, CallState};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::step::{CallProgress, LeaderStep};
use crate::membership::changes::metadata_step;
use crate::membership::force_recovery::{force_metadata, metadata_status};
use crate::membership::replicas::slot_statuses;
use crate::publish::registration_step;
use crate::queues::consume_step;
use crate::queues::position::{describe_group, group_summaries};
use crate::reads::copies::fetch_records;
use crate::reads::describe::describe_state;
use crate::transactions::coordination::{list_transactions, query_transaction};
use crate::transactions::participation::end_step;

impl Components {
    /// Serves a call on this peer.
    pub fn serve(&mut self, cx: &mut Context<'_>, id: CallId, shard: ShardId) {
        match cx.calls[id].request.properties().route {
            ServedBy::Node(_) => self.serve_on_node(cx, id, shard),
            ServedBy::AnyReplica => self.reads.pull(cx, id, shard),
            ServedBy::Leader => loop {
                let order = cx.calls[id].order;
                let outcome = match self.leader_step(cx, id, shard) {
                    Ok(Some(step)) => cx.take_leader_step(id, shard, step),
                    Ok(None) => return,
                    Err(blocked) => return cx.blocked(id, blocked),
                };
                match (outcome, order) {
                    (CallProgress::DecideAgain, _) => {}
                    (CallProgress::Accepted, Some(order)) if shard != ShardId::META => {
                        return self.leader(shard).publishes.accept_attempt(&order);
                    }
                    _ => return,
                }
            },
        }
    }

    /// Serves a request that names a node. Requests to unknown nodes arrive here as well, and fail.
    fn serve_on_node(&mut self, cx: &mut Context<'_>, id: CallId, shard: ShardId) {
        let call = &cx.calls[id];
        let result = match &call.request {
            Request::FetchRecords { .. } => return fetch_records(cx, id, shard),
            Request::ArchiveRound { node, .. } if *node == cx.env.node => {
                return self.archiving.serve(cx, id);
            }
            Request::Repair { node, .. }
            | Request::WitnessLog { node, .. }
            | Request::FetchDamaged { node, .. }
                if *node == cx.env.node =>
            {
                return self.repair.serve(cx, id);
            }
            Request::Pull(_) => return self.reads.pull(cx, id, shard),
            Request::ForceMetadata { node, lost, last } if *node == cx.env.node => {
                let (lost, last) = (lost.clone(), *last);
                return force_metadata(cx, id, &lost, last);
            }
            Request::NodeStatus { node } if *node == cx.env.node => {
                Some(Answer::NodeStatus(slot_statuses(cx)))
            }
            Request::NodeHealth { node } if *node == cx.env.node => {
                Some(Answer::NodeHealth(Box::new(self.node_report(cx))))
            }
            Request::NodeTopics { node } if *node == cx.env.node => {
                Some(Answer::NodeTopics(self.monitor.topic_volumes(cx)))
            }
            Request::NodeDisk { node } if *node == cx.env.node => {
                Some(Answer::NodeDisk(self.files.disk_status(cx)))
            }
            Request::NodeCompaction { node } if *node == cx.env.node => Some(Answer::NodeCompaction(
                self.files.compactions.status(&self.files.flushes.erasure, cx.env.now.mono_ms),
            )),
            Request::NodeLoad { node } if *node == cx.env.node => {
                Some(Answer::NodeLoad(self.load.load_report(cx)))
            }
            Request::NodeGroups { node } if *node == cx.env.node => {
                Some(Answer::NodeGroups(group_summaries(cx)))
            }
            Request::MetadataStatus { node } if *node == cx.env.node => {
                metadata_status(cx).map(Answer::MetadataStatus)
            }
            _ => None,
        };
        cx.finish(id, result.ok_or(Error::ReplicaNotFound));
    }

    fn node_report(&self, cx: &Context<'_>) -> NodeReport {
        NodeReport {
            slots: slot_statuses(cx),
            leads_metadata: cx.replicas.leads(ShardId::META),
            disk: Some(self.files.disk_status(cx)),
            links: Some(self.monitor.link_ages(cx)),
            clock_offset_ms: cx.env.clock_offset_ms(),
            slots_ahead_ms: cx.replicas.slots_ahead_ms(cx.env),
            damage: self.repair.report(cx.env, cx.replicas),
            observations: cx.env.observations(),
        }
    }

    /// Decides how to handle a request for the leader of its shard. `None` if a component has taken it over.
    pub fn leader_step(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        shard: ShardId,
    ) -> Result<Option<LeaderStep>, Blocked> {
        cx.check_leads(shard, self.router.leader_hints.get(&shard).copied())?;
        let call = &cx.calls[id];
        cx.check_level(&call.request, cx.env.node)?;
        Ok(Some(match &call.request {
            Request::Publish { .. } | Request::PublishInTransaction(_) => {
                return self.batch_step(cx, id, shard);
            }
            Request::Transact { id, change } => {
                self.leaders[&shard].coordination.transact_step(cx, shard, id, change)?
            }
            Request::EndTransaction(end) => {
                self.leader(shard).participation.revoke(shard, end);
                end_step(cx, shard, call, end)?
            }
            Request::PauseCommits { pause, topics, .. } => {
                LeaderStep::Answer(self.leader(shard).coordination.pause_commits(cx, shard, *pause, topics)?)
            }
            Request::Pull(_) => {
                self.reads.pull(cx, id, shard);
                return Ok(None);
            }
            Request::Consume(request) => {
                let key = (shard, (request.topic.id, request.partition), request.group);
                let Some(first) = consume_step(cx, shard, request, call.confirmed)? else {
                    self.leader(shard).queues.consume(cx, id, key);
                    return Ok(None);
                };
                first
            }
            Request::Coordinate { topic, partition, is_read, .. } => {
                cx.env.check_exists(topic, *partition)?;
                if !is_read || failpoints::is_enabled(Failpoint::OffsetsUnconfirmed) {
                    self.hosted.coordinate(cx, id);
                    return Ok(None);
                }
                LeaderStep::Confirm
            }
            Request::DeleteRecords { topic, partition, before } => {
                purge_step(cx, shard, topic, *partition, *before)?
            }
            Request::RegisterPublisher { name, id, previous } => registration_step(
                cx,
                shard,
                SlotCommand::RegisterPublisher { name: name.clone(), id: *id, previous: *previous },
            )?,
            Request::ReportLoss { lost, .. } => {
                let is_unknown = lost.offsets == LostEntries::UNKNOWN_OFFSETS;
                let offsets = if is_unknown {
                    cx.replicas.slots()[&shard].slot.unknown_offsets(cx.env.now.wall_ms)
                } else {
                    lost.offsets
                };
                LeaderStep::Propose(SlotCommand::Lost(LostEntries { offsets, ..(**lost).clone() }))
            }
            Request::UnregisterPublisher { name } => {
                LeaderStep::Propose(SlotCommand::UnregisterPublisher { name: name.clone() })
            }
            Request::Archive(_)
            | Request::FindTopic { .. }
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
            | Request::SlotOffsets { .. } => LeaderStep::Confirm,
            Request::CreateTopic { .. }
            | Request::AlterTopic { .. }
            | Request::PutTopic { .. }
            | Request::UpdateTopic(_)
            | Request::DeleteTopic { .. }
            | Request::PutGroup { .. }
            | Request::DeleteGroup { .. }
            | Request::Change(_)
            | Request::ChangeAccess(_)
            | Request::ChangeArchive(_)
            | Request::ChangeLosses(_)
            | Request::EditGroup(_)
            | Request::ChangeAccounts(_) => metadata_step(cx, &call.request)?,
            Request::FetchRecords { .. }
            | Request::NodeStatus { .. }
            | Request::NodeHealth { .. }
            | Request::NodeTopics { .. }
            | Request::MetadataStatus { .. }
            | Request::NodeGroups { .. }
            | Request::NodeDisk { .. }
            | Request::NodeCompaction { .. }
            | Request::NodeLoad { .. }
            | Request::Repair { .. }
            | Request::WitnessLog { .. }
            | Request::FetchDamaged { .. }
            | Request::ArchiveRound { .. }
            | Request::ForceMetadata { .. } => unreachable!("routed to a node"),
        }))
    }

    /// Continues a call after the leadership is confirmed and the state is current.
    fn serve_confirmed(&mut self, cx: &mut Context<'_>, id: CallId, shard: ShardId) {
        let result =
            match &cx.calls[id].request {
                Request::Pull(_) => return self.reads.pull(cx, id, shard),
                Request::Publish { .. }
                | Request::PublishInTransaction(_)
                | Request::EndTransaction(_)
                | Request::Consume(_) => {
                    return cx.calls.retry(id);
                }
                Request::Coordinate { .. } => return self.hosted.coordinate(cx, id),
                Request::Archive(_) | Request::ArchiveRound { .. } => return self.archiving.serve(cx, id),
                &Request::ResumeCommits { pause, .. } => {
                    Ok(self.leader(shard).coordination.resume_commits(cx, shard, pause))
                }
                request
                    if cx.replicas.slots().get(&shard).is_some_and(|replica| {
                        crate::lists::must_wait(request, &replica.slot, cx.actions)
                    }) =>
                {
                    Err(Blocked::Park)
                }
                request => {
                    if let Request::TimeIndex { topic, partition, learned: Some(span) } = request {
                        cx.replicas.learn_time_span(shard, (topic.id, *partition), span);
                    }
                    self.read_state(cx, shard, request)
                }
            };
        cx.respond(id, result);
    }

    /// Answers a request from the current state of its shard.
    fn read_state(&self, cx: &Context<'_>, shard: ShardId, request: &Request) -> Result<Answer, Blocked> {
        match request {
            Request::DescribeGroup { topic, partition, group: consumer_group, dead_from } => {
                cx.env.check_exists(topic, *partition)?;
                cx.env.check_group(topic.id, *consumer_group)?;
                Ok(describe_group(cx, (shard, (topic.id, *partition), *consumer_group), *dead_from))
            }
            Request::OpenRuns { topic, partition, group } => {
                cx.env.check_exists(topic, *partition)?;
                cx.env.check_group(topic.id, *group)?;
                Ok(Answer::OpenRuns(
                    self.leaders[&shard].queues.open_runs(cx, (shard, (topic.id, *partition), *group)),
                ))
            }
            Request::QueryTransaction { id, query } => query_transaction(cx, shard, id, query),
            Request::ListTransactions { scope, has_idle, .. } => {
                list_transactions(cx, shard, scope.as_deref(), *has_idle)
            }
            request => describe_state(cx, shard, request),
        }
    }

    fn batch_step(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        shard: ShardId,
    ) -> Result<Option<LeaderStep>, Blocked> {
        let call = &cx.calls[id];
        let append = |topic, partition, batch| {
            let leader = &self.leaders[&shard];
            let step = leader.publishes.ordered_publish_step(cx, shard, call, topic, partition, batch);
            leader.participation.enlist(cx, shard, call, step)
        };
        let step = match &call.request {
            Request::Publish { topic, partition, batch } => append(topic, *partition, batch)?,
            Request::PublishInTransaction(publish) if publish.is_held => {
                self.leaders[&shard].participation.hold_step(cx, shard, publish)?
            }
            Request::PublishInTransaction(publish) => {
                append(&publish.topic, publish.partition, &publish.batch)?
            }
            other => unreachable!("no batch in {other:?}"),
        };
        if step.is_none() {
            self.leader(shard).participation.join_transaction(cx, id, shard);
        }
        Ok(step)
    }

    /// Passes a notice about a call to the component that serves it, and any other one to all.
    pub fn deliver(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match *notice {
            PeerNotice::Confirmed { shard, call } => {
                // Raft confirms a call twice if it has asked twice.
                if cx.calls.get(call).is_some_and(|call| call.state == CallState::ReadIndex) {
                    self.serve_confirmed(cx, call, shard);
                }
            }
            PeerNotice::Decided { shard, call, answer } if self.leaders.contains_key(&shard) => {
                self.leader(shard).coordination.delay_transaction_answer(cx, shard, call, answer)
            }
            PeerNotice::Decided { call, answer, .. } => cx.finish(call, Ok(Answer::Transaction(answer))),
            _ => self.broadcast(cx, notice),
        }
    }

    /// Ends the waits whose time is up.
    pub fn expire_calls(&mut self, cx: &mut Context<'_>) {
        for id in cx.calls.due(cx.env.now.mono_ms) {
            let call = &cx.calls[id];
            let shard = call.request.shard(&cx.env.meta);
            match call.state {
                CallState::Record => self.reads.end_poll(cx, id),
                CallState::Group => self.leader(shard).queues.end_consumer_wait(cx, id, shard),
                CallState::Markers(answer) => cx.finish(id, Ok(Answer::Transaction(answer))),
                _ => self.router.wake(cx, id),
            }
        }
    }
}
