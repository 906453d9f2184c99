//! Consumer groups at the leader of a slot.
//!
//! Changes of a group's progress in a partition that arrive while an entry is in flight share the next entry. The timers
//! of leases and delays are in the leader's memory, on its monotonic clock. A new leader restarts the leases, and continues the delays.

mod entry;
pub mod holes;
pub(crate) mod position;
mod timers;

use std::collections::BTreeMap;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ConsumerGroupId, ShardId};
use hcube_protocol::PartitionId;
use hcube_protocol::command::{DeliveryOutcome, GroupChange, GroupRules, SlotCommand};
use hcube_protocol::request::{Answer, Consume, Error, LeasedRun, Request};
use hcube_protocol::slot::progress::GroupProgress;

use self::entry::{EntryPlan, plan_entry};
use self::timers::Timers;
use crate::kernel::calls::call::{Blocked, Call, CallId, CallState, Origin};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::step::LeaderStep;

/// A consumer group in a partition, with the shard of the partition's slot.
pub(crate) type GroupKey = (ShardId, PartitionId, ConsumerGroupId);

/// What the leader of a slot knows about a consumer group in a partition, beside its replicated progress.
#[derive(Debug, Default)]
pub(crate) struct GroupQueue {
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
    /// The requests whose changes are in the entry, with [`hcube_protocol::request::Take::holder`].
    calls: Vec<(CallId, Option<u64>)>,
}

/// The consumer groups of a slot that this peer leads.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    all: BTreeMap<GroupKey, GroupQueue>,
}

impl Queues {
    pub fn notice(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        match notice {
            PeerNotice::Elected(_) => self.start_group_timers(cx, shard),
            PeerNotice::Tick => self.tick_groups(cx, shard),
            PeerNotice::Review => self.forget_deleted_groups(cx, shard),
            PeerNotice::Applied { command: SlotCommand::Publish { partition, .. }, .. } => {
                self.wake_groups(cx, shard, *partition)
            }
            PeerNotice::Applied { command: SlotCommand::Close { topic, .. }, .. } => {
                let keys =
                    self.all.keys().copied().filter(|(_, partition, _)| partition.0 == *topic).collect();
                self.drop_group_queues(cx, keys);
            }
            PeerNotice::Applied {
                index,
                term,
                command: SlotCommand::Consume { partition, group, changes, .. },
                ..
            } => self.group_changes_applied(cx, (shard, *partition, *group), (*index, *term), changes),
            _ => {}
        }
    }

    /// Adds a request to the queue of its consumer group.
    pub fn consume(&mut self, cx: &mut Context<'_>, id: CallId, key: GroupKey) {
        let wait_ms = cx.calls[id].request.wait_ms();
        cx.calls.set_state(id, CallState::Group);
        if wait_ms > 0 {
            cx.calls.wake_at(id, cx.env.now.mono_ms + u64::from(wait_ms));
        }
        self.all.entry(key).or_default().waiting.push(id);
        self.process_group(cx, key);
    }

    /// Proposes the changes that wait, unless an entry is in flight, and answers requests that need none.
    fn process_group(&mut self, cx: &mut Context<'_>, key: GroupKey) {
        let mut queue = self.all.remove(&key).expect("the group has a queue");
        if queue.in_flight.is_none() && (!queue.waiting.is_empty() || !queue.changes.is_empty()) {
            propose_changes(cx, key, &mut queue);
        }
        self.all.insert(key, queue);
    }

    /// Ends the wait of a request without records. Changes that still wait for their entry have had no effect.
    pub fn end_consumer_wait(&mut self, cx: &mut Context<'_>, id: CallId, shard: ShardId) {
        let request = consume_request(cx, id).expect("the consumer waits");
        let key = (shard, (request.topic.id, request.partition), request.group);
        let call = &cx.calls[id];
        if request.changes.is_empty() {
            answer_consumer(cx, id, key, &self.all[&key].timers);
        } else if call.deadline_ms > cx.env.now.mono_ms {
            cx.calls.wake_at(id, u64::MAX);
        } else {
            let error = if call.may_be_executed { Error::OutcomeUnknown } else { Error::NoLeader };
            cx.finish(id, Err(error));
        }
    }

    /// Completes the requests whose changes are in the entry with this index and term.
    fn group_changes_applied(
        &mut self,
        cx: &mut Context<'_>,
        key: GroupKey,
        entry: (u64, u64),
        changes: &[GroupChange],
    ) {
        // No consumer has used the group at this leader.
        let Some(mut queue) = self.all.remove(&key) else { return };
        let is_own = |in_flight: &mut EntryInFlight| (in_flight.index, in_flight.term) == entry;
        let Some(in_flight) = queue.in_flight.take_if(is_own) else {
            self.all.insert(key, queue);
            return;
        };
        let settings = cx.env.group_settings(key.1.0, key.2).cloned().unwrap_or_default();
        let Some(progress) = progress_of(cx, key) else {
            // The group was deleted.
            queue.waiting.extend(in_flight.calls.into_iter().map(|(id, _)| id));
            return park_all(cx, queue.waiting);
        };
        queue.timers.update(progress, &settings, changes, cx.env.now.mono_ms);
        for (id, holder) in in_flight.calls {
            if has_caller(cx, id) {
                answer_consumer(cx, id, key, &queue.timers);
                continue;
            }
            let run =
                progress_of(cx, key).zip(holder).and_then(|(progress, holder)| leased_run(progress, holder));
            queue.changes.extend(run.map(|LeasedRun { lease, first, end, .. }| GroupChange::Settle {
                outcome: DeliveryOutcome::Release,
                lease,
                first,
                end,
            }));
        }
        self.all.insert(key, queue);
        self.process_group(cx, key);
    }

    /// Hands out new records of a partition to the consumers that wait.
    fn wake_groups(&mut self, cx: &mut Context<'_>, shard: ShardId, partition: PartitionId) {
        let range = (shard, partition, ConsumerGroupId(0))..=(shard, partition, ConsumerGroupId(u64::MAX));
        for key in self.all.range(range).map(|(key, _)| *key).collect::<Vec<_>>() {
            self.process_group(cx, key);
        }
    }

    /// Forgets some queues. Their requests are sent again.
    fn drop_group_queues(&mut self, cx: &mut Context<'_>, keys: Vec<GroupKey>) {
        for queue in keys.iter().filter_map(|key| self.all.remove(key)) {
            let in_flight = queue.in_flight.into_iter().flat_map(|in_flight| in_flight.calls);
            park_all(cx, in_flight.map(|(id, _)| id).chain(queue.waiting).collect());
        }
    }

    /// Starts the timers of all groups in a slot that this peer has begun to lead.
    fn start_group_timers(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let replica = &cx.replicas.slots()[&shard];
        let mut started = Vec::new();
        let time_ms = cx.replicas.time_ms(cx.env, shard).unwrap_or(cx.env.now.wall_ms);
        for (partition, state) in replica.slot.partitions() {
            for (consumer_group, progress) in state.groups() {
                let settings =
                    cx.env.group_settings(partition.0, consumer_group).cloned().unwrap_or_default();
                let timers = Timers::start(progress, &settings, cx.env.now.mono_ms, time_ms);
                started.push(((shard, partition, consumer_group), timers));
            }
        }
        for (key, timers) in started {
            self.all.entry(key).or_default().timers = timers;
        }
    }

    /// Returns the records of expired leases, and hands out records whose delay has passed.
    fn tick_groups(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        if failpoints::is_enabled(Failpoint::RestartedLeases) {
            self.start_group_timers(cx, shard);
        }
        let mut due = Vec::new();
        for (key, queue) in &mut self.all {
            let (_, partition, consumer_group) = *key;
            let progress =
                cx.replicas.partition(shard, partition).and_then(|state| state.group(consumer_group));
            // The group has not started in the partition, or one of both was deleted.
            let Some(progress) = progress else { continue };
            queue.changes.extend(queue.timers.expire(progress, cx.env.now.mono_ms));
            if !queue.changes.is_empty() || !queue.waiting.is_empty() {
                due.push(*key);
            }
        }
        due.into_iter().for_each(|key| self.process_group(cx, key));
    }

    /// Removes the progress of deleted groups from the slot, and ends their requests.
    fn forget_deleted_groups(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let keys = self.all.keys().copied();
        // A leader whose metadata is behind keeps the timers of the groups that it does not know yet.
        let is_deleted = |(shard, partition, group): &GroupKey| {
            let is_open = cx
                .replicas
                .slots()
                .get(shard)
                .is_some_and(|replica| replica.slot.partition(*partition).is_some());
            cx.env.group_settings(partition.0, *group).is_none()
                && (!is_open || cx.env.meta.is_group_deleted(partition.0, *group))
        };
        let keys = keys.filter(is_deleted).collect();
        self.drop_group_queues(cx, keys);
        let mut deleted = Vec::new();
        for (partition, state) in cx.replicas.slots()[&shard].slot.partitions() {
            let gone = state.groups().filter(|(id, _)| cx.env.meta.is_group_deleted(partition.0, *id));
            deleted.extend(gone.map(|(id, _)| (partition, id)));
        }
        for (partition, consumer_group) in deleted {
            let command = SlotCommand::Consume {
                partition,
                group: consumer_group,
                rules: GroupRules { ordered: false, attempts: 0 },
                time_ms: cx.env.now.wall_ms,
                changes: vec![GroupChange::Forget],
            };
            // If the proposal is dropped, the next run repeats it.
            let _dropped = cx.replicas.propose_command(shard, &command, None);
        }
    }
}

/// Checks a request for a consumer group. Returns the step that must come before it, if there is one.
pub(crate) fn consume_step(
    cx: &Context<'_>,
    shard: ShardId,
    request: &Consume,
    is_confirmed: bool,
) -> Result<Option<LeaderStep>, Blocked> {
    let Consume { topic, partition, group: consumer_group, .. } = request;
    if cx.env.disk_full && request.adds_changes() {
        // The remaining space must serve votes and deletions.
        return Err(Error::DiskFull.into());
    }
    let opens = |change: &GroupChange| matches!(change, GroupChange::Seek { .. } | GroupChange::Start { .. });
    if !request.changes.iter().any(opens) {
        cx.check_not_closed(shard, topic, *partition)?;
    } else if let Some(open) = cx.opening(shard, topic, *partition)? {
        return Ok(Some(LeaderStep::First(open)));
    }
    cx.env.check_group(topic.id, *consumer_group)?;
    // Without the partition, changes are refused without an entry. A later leader may have it.
    let replica = &cx.replicas.slots()[&shard];
    let is_open = replica.leadership.proposals.is_open(&replica.slot, (topic.id, *partition));
    Ok((!is_open && !request.changes.is_empty() && !is_confirmed).then_some(LeaderStep::Confirm))
}

fn propose_changes(cx: &mut Context<'_>, key: GroupKey, queue: &mut GroupQueue) {
    let Some(plan) = plan_entry(cx, key, queue) else {
        // The group was deleted.
        return park_all(cx, std::mem::take(&mut queue.waiting));
    };
    let EntryPlan { command, mut calls, answered, refused, waiting, progress } = plan;
    queue.waiting = waiting;
    for id in answered {
        answer_consumer(cx, id, key, &queue.timers);
    }
    for id in refused {
        cx.finish(id, Err(Error::StateFull));
    }
    // No request has a change to store.
    let Some(command) = command else { return };
    match cx.replicas.propose_command(key.0, &command, None) {
        Ok(proposed) => {
            queue.changes.clear();
            for (id, _) in &calls {
                cx.calls.set_state(*id, CallState::GroupCommit);
                cx.calls.wake_at(*id, u64::MAX);
            }
            if let Some(progress) = progress.filter(|_| failpoints::is_enabled(Failpoint::LeaseBeforeCommit))
            {
                answer_before_commit(cx, &mut calls, &progress);
            }
            queue.in_flight = Some(EntryInFlight { index: proposed.index, term: proposed.term, calls });
        }
        Err(_) => calls.into_iter().for_each(|(id, _)| cx.park(id)),
    }
}

/// [`Failpoint::LeaseBeforeCommit`].
fn answer_before_commit(
    cx: &mut Context<'_>,
    calls: &mut Vec<(CallId, Option<u64>)>,
    progress: &GroupProgress,
) {
    for (id, holder) in std::mem::take(calls) {
        let run = holder.and_then(|holder| leased_run(progress, holder));
        cx.finish(id, Ok(Answer::Consumed { lost: Vec::new(), run, available: false }));
    }
}

pub(crate) fn consume_request<'c>(cx: &'c Context<'_>, id: CallId) -> Option<&'c Consume> {
    match &cx.calls.get(id)?.request {
        Request::Consume(consume) => Some(consume),
        _ => None,
    }
}

/// Answers a request with the current state.
fn answer_consumer(cx: &mut Context<'_>, id: CallId, key: GroupKey, timers: &Timers) {
    let request = consume_request(cx, id).expect("the consumer waits");
    let result = consumer_answer(cx, request, key, timers);
    cx.finish(id, result);
}

fn consumer_answer(
    cx: &Context<'_>,
    request: &Consume,
    key: GroupKey,
    timers: &Timers,
) -> Result<Answer, Error> {
    let (shard, partition_id, consumer_group) = key;
    let slot = cx.replicas.slots().get(&shard).map(|replica| &replica.slot);
    let partition = slot.and_then(|slot| slot.partition(partition_id));
    let Some((partition, settings)) = partition.zip(cx.env.group_settings(partition_id.0, consumer_group))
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
    let is_due = |first| timers.is_due(first, cx.env.now.mono_ms);
    let due_from = timers.due_from(cx.env.now.mono_ms);
    let available = progress.next_run(rules, partition.visible_end().0, 1, due_from, is_due).is_some();
    let has_new = partition.visible_end().0 > progress.frontier();
    if request.changes.is_empty() && run.is_none() && !available && has_new && progress.is_full() {
        return Err(Error::GroupFull);
    }
    Ok(Answer::Consumed { lost, run, available })
}

/// Whether a response can reach the client.
fn has_caller(cx: &Context<'_>, id: CallId) -> bool {
    match cx.calls.get(id) {
        Some(Call { origin: Origin::Peer(node, _), .. }) => cx.env.links.contains_key(node),
        call => call.is_some(),
    }
}

/// Parks those of the calls that have not ended.
fn park_all(cx: &mut Context<'_>, mut ids: Vec<CallId>) {
    ids.retain(|id| cx.calls.get(*id).is_some());
    ids.into_iter().for_each(|id| cx.park(id));
}

/// The replicated progress of a group in a partition, if there is any.
pub(crate) fn progress_of<'c>(
    cx: &'c Context<'_>,
    (shard, partition, consumer_group): GroupKey,
) -> Option<&'c GroupProgress> {
    cx.replicas.slots().get(&shard)?.slot.partition(partition)?.group(consumer_group)
}

fn leased_run(progress: &GroupProgress, holder: u64) -> Option<LeasedRun> {
    let (run, lease) = progress.run_of(holder)?;
    Some(LeasedRun { lease: lease.lease, first: run.start, end: run.end, failures: lease.failures })
}
