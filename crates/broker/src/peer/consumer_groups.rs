//! Consumer groups at the leader of a slot.
//!
//! Changes of a group's progress in a partition that arrive while an entry is in flight share the next entry. The timers
//! of leases and delays are in the leader's memory, on its monotonic clock. A new leader restarts the leases, and continues the delays.

mod entry;
mod position;
mod timers;

use hcube_consensus::CommittedEntry;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ConsumerGroupId, ShardId, TopicId};

use super::Peer;
use super::call::Blocked;
use super::calls::{Call, CallId, CallState, Origin};
use super::leader::LeaderStep;
use crate::command::{DeliveryOutcome, GroupChange, GroupRules, PartitionId, SlotCommand};
use crate::request::{Answer, Consume, Error, LeasedRun, Request};
use crate::slot::SlotStateMachine;
use crate::slot::progress::GroupProgress;

use entry::EntryPlan;
use timers::Timers;

/// A consumer group in a partition, with the shard of the partition's slot.
pub(super) type GroupKey = (ShardId, PartitionId, ConsumerGroupId);

/// What the leader of a slot knows about a consumer group in a partition, beside its replicated progress.
#[derive(Debug, Default)]
pub(super) struct GroupQueue {
    /// Requests that wait for the entry in flight, or for records.
    waiting: Vec<CallId>,
    /// Changes by the leader itself: expired leases, and released records of clients that have gone.
    changes: Vec<GroupChange>,
    in_flight: Option<EntryInFlight>,
    timers: Timers,
}

#[derive(Debug)]
struct EntryInFlight {
    index: u64,
    term: u64,
    /// The requests whose changes are in the entry, with [`crate::request::Take::holder`].
    calls: Vec<(CallId, Option<u64>)>,
}

impl Peer {
    /// Decides how to handle a request for a consumer group.
    pub(super) fn consume_step(&self, shard: ShardId, request: &Consume) -> Result<LeaderStep, Blocked> {
        let Consume { topic, partition, group: consumer_group, .. } = request;
        if self.disk_full && request.adds_changes() {
            // The remaining space must serve votes and deletions.
            return Err(Error::DiskFull.into());
        }
        let opens =
            |change: &GroupChange| matches!(change, GroupChange::Seek { .. } | GroupChange::Start { .. });
        if !request.changes.iter().any(opens) {
            self.check_not_closed(shard, topic, *partition)?;
        } else if let Some(open) = self.opening(shard, topic, *partition)? {
            return Ok(LeaderStep::First(open));
        }
        self.check_group(topic.id, *consumer_group)?;
        Ok(LeaderStep::Consume((shard, (topic.id, *partition), *consumer_group)))
    }

    /// Adds a request to the queue of its consumer group.
    pub(super) fn consume(&mut self, id: CallId, key: GroupKey) {
        let wait_ms = self.calls.get(id).map_or(0, |call| call.request.wait_ms());
        self.calls.set_state(id, CallState::Group);
        if wait_ms > 0 {
            self.calls.wake_at(id, self.now.mono_ms + u64::from(wait_ms));
        }
        self.group_queues.entry(key).or_default().waiting.push(id);
        self.process_group(key);
    }

    /// The replicated progress of a group in a partition, if there is any.
    fn progress(&self, (shard, partition, consumer_group): GroupKey) -> Option<&GroupProgress> {
        self.slots.get(&shard)?.slot.partition(partition)?.group(consumer_group)
    }

    /// Proposes the changes that wait, unless an entry is in flight, and answers requests that need none.
    fn process_group(&mut self, key: GroupKey) {
        let Some(mut queue) = self.group_queues.remove(&key) else { return };
        if queue.in_flight.is_none() && (!queue.waiting.is_empty() || !queue.changes.is_empty()) {
            self.propose_changes(key, &mut queue);
        }
        self.group_queues.insert(key, queue);
    }

    fn propose_changes(&mut self, key: GroupKey, queue: &mut GroupQueue) {
        let Some(plan) = self.plan_entry(key, queue) else {
            // The group was deleted.
            return std::mem::take(&mut queue.waiting).into_iter().for_each(|id| self.park(id));
        };
        let EntryPlan { command, mut calls, answered, refused, waiting, progress } = plan;
        queue.waiting = waiting;
        for id in answered {
            self.answer_consumer(id, key, &queue.timers);
        }
        for id in refused {
            self.finish(id, Err(Error::StateFull));
        }
        let Some(command) = command else { return };
        match self.propose_command(key.0, &command, None) {
            Ok(proposed) => {
                queue.changes.clear();
                for (id, _) in &calls {
                    self.calls.set_state(*id, CallState::Commit);
                    self.calls.wake_at(*id, u64::MAX);
                }
                if let Some(progress) =
                    progress.filter(|_| failpoints::is_enabled(Failpoint::LeaseBeforeCommit))
                {
                    self.answer_before_commit(&mut calls, &progress);
                }
                queue.in_flight = Some(EntryInFlight { index: proposed.index, term: proposed.term, calls });
            }
            Err(_) => calls.into_iter().for_each(|(id, _)| self.park(id)),
        }
    }

    /// [`Failpoint::LeaseBeforeCommit`].
    fn answer_before_commit(&mut self, calls: &mut Vec<(CallId, Option<u64>)>, progress: &GroupProgress) {
        for (id, holder) in std::mem::take(calls) {
            let run = holder.and_then(|holder| leased_run(progress, holder));
            self.finish(id, Ok(Answer::Consumed { lost: Vec::new(), run, available: false }));
        }
    }

    fn consume_request(&self, id: CallId) -> Option<&Consume> {
        match &self.calls.get(id)?.request {
            Request::Consume(consume) => Some(consume),
            _ => None,
        }
    }

    /// Answers a request with the current state.
    fn answer_consumer(&mut self, id: CallId, key: GroupKey, timers: &Timers) {
        let Some(request) = self.consume_request(id) else { return };
        let result = self.consumer_answer(request, key, timers);
        self.finish(id, result);
    }

    fn consumer_answer(&self, request: &Consume, key: GroupKey, timers: &Timers) -> Result<Answer, Error> {
        let (shard, partition_id, consumer_group) = key;
        let slot = self.slots.get(&shard).map(|replica| &replica.slot);
        let partition = slot.and_then(|slot| slot.partition(partition_id));
        let Some((partition, settings)) = partition.zip(self.group_settings(partition_id.0, consumer_group))
        else {
            let lost = (0..).zip(&request.changes).map(|(index, _)| index).collect();
            return Ok(Answer::Consumed { lost, run: None, available: false });
        };
        let rules = GroupRules::from(settings);
        let new = GroupProgress::new(partition.log_start(), rules.ordered);
        let progress = partition.group(consumer_group).unwrap_or(&new);
        let lost = (0..).zip(&request.changes).filter(|(_, change)| !progress.has_effect(change));
        let lost: Vec<u32> = lost.map(|(index, _)| index).collect();
        let run = request.take.and_then(|take| leased_run(progress, take.holder));
        let is_due = |first| timers.is_due(first, self.now.mono_ms);
        let due_from = timers.due_from(self.now.mono_ms);
        let available = progress.next_run(rules, partition.visible_end().0, 1, due_from, is_due).is_some();
        let has_new = partition.visible_end().0 > progress.frontier();
        if request.changes.is_empty() && run.is_none() && !available && has_new && progress.is_full() {
            return Err(Error::GroupFull);
        }
        Ok(Answer::Consumed { lost, run, available })
    }

    /// Ends the wait of a request without records.
    pub(super) fn end_consumer_wait(&mut self, id: CallId) {
        let Some(request) = self.consume_request(id) else { return };
        let partition = (request.topic.id, request.partition);
        let key = (
            self.calls.get(id).map_or(ShardId::META, |call| call.request.shard(&self.meta)),
            partition,
            request.group,
        );
        let Some(queue) = self.group_queues.remove(&key) else { return self.park(id) };
        self.answer_consumer(id, key, &queue.timers);
        self.group_queues.insert(key, queue);
    }

    /// Completes the requests whose changes are in this entry.
    pub(super) fn group_changes_applied(
        &mut self,
        key: GroupKey,
        entry: &CommittedEntry,
        changes: &[GroupChange],
    ) {
        let Some(mut queue) = self.group_queues.remove(&key) else { return };
        let is_own =
            |in_flight: &mut EntryInFlight| (in_flight.index, in_flight.term) == (entry.index, entry.term);
        let Some(in_flight) = queue.in_flight.take_if(is_own) else {
            self.group_queues.insert(key, queue);
            return;
        };
        let settings = self.group_settings(key.1.0, key.2).cloned().unwrap_or_default();
        let Some(progress) = self.progress(key) else {
            // The group was deleted.
            queue.waiting.extend(in_flight.calls.into_iter().map(|(id, _)| id));
            return queue.waiting.into_iter().for_each(|id| self.park(id));
        };
        queue.timers.update(progress, &settings, changes, self.now.mono_ms);
        for (id, holder) in in_flight.calls {
            if self.has_caller(id) {
                self.answer_consumer(id, key, &queue.timers);
                continue;
            }
            let run =
                self.progress(key).zip(holder).and_then(|(progress, holder)| leased_run(progress, holder));
            queue.changes.extend(run.map(|LeasedRun { lease, first, end, .. }| GroupChange::Settle {
                outcome: DeliveryOutcome::Release,
                lease,
                first,
                end,
            }));
        }
        self.group_queues.insert(key, queue);
        self.process_group(key);
    }

    /// Whether a response can reach the client.
    fn has_caller(&self, id: CallId) -> bool {
        match self.calls.get(id) {
            Some(Call { origin: Origin::Peer(node, _), .. }) => self.links.contains_key(node),
            call => call.is_some(),
        }
    }

    /// Hands out new records of a partition to the consumers that wait.
    pub(super) fn wake_groups(&mut self, shard: ShardId, partition: PartitionId) {
        for key in self.group_keys(shard, Some(partition)) {
            self.process_group(key);
        }
    }

    /// The groups with a queue in a slot, or in one of its partitions.
    fn group_keys(&self, shard: ShardId, partition: Option<PartitionId>) -> Vec<GroupKey> {
        let first = partition.unwrap_or((TopicId(0), 0));
        let last = partition.unwrap_or((TopicId(u128::MAX), u16::MAX));
        let range = (shard, first, ConsumerGroupId(0))..=(shard, last, ConsumerGroupId(u64::MAX));
        self.group_queues.range(range).map(|(key, _)| *key).collect()
    }

    /// Forgets the queues of a slot whose leader changes, or those of a topic that is deleted. Their requests are sent
    /// again.
    pub(super) fn drop_group_queues(&mut self, shard: ShardId, topic: Option<TopicId>) {
        for key in self.group_keys(shard, None) {
            if topic.is_some_and(|topic| key.1.0 != topic) {
                continue;
            }
            self.drop_group_queue(key);
        }
    }

    fn drop_group_queue(&mut self, key: GroupKey) {
        let queue = self.group_queues.remove(&key).unwrap_or_default();
        let in_flight = queue.in_flight.into_iter().flat_map(|in_flight| in_flight.calls);
        in_flight.map(|(id, _)| id).chain(queue.waiting).for_each(|id| self.park(id));
    }

    /// Starts the timers of all groups in a slot that this peer has begun to lead.
    pub(super) fn start_group_timers(&mut self, shard: ShardId) {
        let Some(replica) = self.slots.get(&shard) else { return };
        let mut started = Vec::new();
        let time_ms = self.time_ms(shard).unwrap_or(self.now.wall_ms);
        for (partition, state) in replica.slot.partitions() {
            for (consumer_group, progress) in state.groups() {
                let settings = self.group_settings(partition.0, consumer_group).cloned().unwrap_or_default();
                let timers = Timers::start(progress, &settings, self.now.mono_ms, time_ms);
                started.push(((shard, partition, consumer_group), timers));
            }
        }
        for (key, timers) in started {
            self.group_queues.entry(key).or_default().timers = timers;
        }
    }

    /// Returns the records of expired leases, and hands out records whose delay has passed.
    pub(super) fn tick_groups(&mut self) {
        if failpoints::is_enabled(Failpoint::RestartedLeases) {
            let led: Vec<ShardId> =
                self.slots.keys().copied().filter(|shard| self.is_ready_leader(*shard)).collect();
            led.into_iter().for_each(|shard| self.start_group_timers(shard));
        }
        let mut due = Vec::new();
        for (key, queue) in &mut self.group_queues {
            let (shard, partition, consumer_group) = *key;
            let slot: Option<&SlotStateMachine> = self.slots.get(&shard).map(|replica| &replica.slot);
            let progress = slot.and_then(|slot| slot.partition(partition)?.group(consumer_group));
            let Some(progress) = progress else { continue };
            queue.changes.extend(queue.timers.expire(progress, self.now.mono_ms));
            if !queue.changes.is_empty() || !queue.waiting.is_empty() {
                due.push(*key);
            }
        }
        due.into_iter().for_each(|key| self.process_group(key));
    }

    /// Removes the progress of deleted groups from the slots that this peer leads, and ends their requests.
    pub(super) fn forget_deleted_groups(&mut self) {
        let keys = self.group_queues.keys().copied();
        // A leader whose metadata is behind keeps the timers of the groups that it does not know yet.
        let is_deleted = |(shard, partition, group): &GroupKey| {
            let is_open =
                self.slots.get(shard).is_some_and(|replica| replica.slot.partition(*partition).is_some());
            self.group_settings(partition.0, *group).is_none()
                && (!is_open || self.meta.is_group_deleted(partition.0, *group))
        };
        keys.filter(is_deleted).collect::<Vec<_>>().into_iter().for_each(|key| self.drop_group_queue(key));
        let mut deleted = Vec::new();
        for (shard, replica) in self.slots.iter().filter(|(shard, _)| self.is_ready_leader(**shard)) {
            for (partition, state) in replica.slot.partitions() {
                let gone = state.groups().filter(|(id, _)| self.meta.is_group_deleted(partition.0, *id));
                deleted.extend(gone.map(|(id, _)| (*shard, partition, id)));
            }
        }
        for (shard, partition, consumer_group) in deleted {
            let command = SlotCommand::Consume {
                partition,
                group: consumer_group,
                rules: GroupRules { ordered: false, attempts: 0 },
                time_ms: self.now.wall_ms,
                changes: vec![GroupChange::Forget],
            };
            // If the proposal is dropped, the next run repeats it.
            let _dropped = self.propose_command(shard, &command, None);
        }
    }
}

fn leased_run(progress: &GroupProgress, holder: u64) -> Option<LeasedRun> {
    let (run, lease) = progress.run_of(holder)?;
    Some(LeasedRun { lease: lease.lease, first: run.start, end: run.end, failures: lease.failures })
}
