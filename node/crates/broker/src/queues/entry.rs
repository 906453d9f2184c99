//! Plans the next log entry of a consumer group in a partition: which changes and leases it contains.

use hcube_core::feature;
use hcube_protocol::command::{DeliveryOutcome, GroupChange, GroupRules, SlotCommand};
use hcube_protocol::request::{Error, Take};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::slot::progress::{ChangeContext, GroupProgress, added_bytes, records_within};

use super::timers::Timers;
use super::{GroupKey, GroupQueue, consume_request};
use crate::kernel::calls::call::CallId;
use crate::kernel::context::Context;

/// Limit of the changes in one log entry.
const CHANGES_MAX: usize = 2_000;

/// What to do with the requests in a queue.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EntryPlan {
    /// The entry with the changes of the queue and of `calls`, if there are any.
    pub command: Option<SlotCommand>,
    /// The requests whose changes are in the entry, with [`Take::holder`].
    pub calls: Vec<(CallId, Option<u64>)>,
    /// Requests that change nothing.
    pub answered: Vec<CallId>,
    /// Requests without space for their changes.
    pub refused: Vec<CallId>,
    /// Requests that wait for records, or for the entry after this one.
    pub waiting: Vec<CallId>,
    /// The progress after the entry.
    pub progress: Option<GroupProgress>,
}

/// A group's progress after the changes that are planned for the next entry.
struct Draft<'a> {
    context: ChangeContext,
    partition: &'a PartitionState,
    applied: &'a GroupProgress,
    /// The progress after `changes`, once there are any.
    changed: Option<GroupProgress>,
    changes: Vec<GroupChange>,
    /// Space for the state of new leases.
    bytes_left: usize,
}

impl Draft<'_> {
    fn progress(&self) -> &GroupProgress {
        self.changed.as_ref().unwrap_or(self.applied)
    }

    fn add(&mut self, change: GroupChange) {
        let added = added_bytes(false, self.context.rules, std::slice::from_ref(&change));
        self.bytes_left = self.bytes_left.saturating_sub(added);
        self.changed.get_or_insert_with(|| self.applied.clone()).apply(&self.context, &change);
        self.changes.push(change);
    }

    /// The next records for a consumer, as a change.
    ///
    /// # Errors
    /// [`Error::StateFull`] if there are records, but no space for another lease.
    fn next_take(&self, timers: &Timers, take: &Take, now_ms: u64) -> Result<Option<GroupChange>, Error> {
        // Records that this entry returns are handed out later, after their delay.
        let is_due = |first| self.applied.is_returned(first) && timers.is_due(first, now_ms);
        let (rules, next_offset) = (self.context.rules, self.partition.visible_end().0);
        let Some(mut run) =
            self.progress().next_run(rules, next_offset, u64::MAX, timers.due_from(now_ms), is_due)
        else {
            return Ok(None);
        };
        let offsets_max = self.partition.offsets_for(run.start, take.max_records.max(1).into());
        run.end = run.end.min(run.start.saturating_add(offsets_max));
        let end = self.partition.end_within(&run, take.max_bytes.into());
        // The returned records of an unordered group have their space already. If they needed more, a full state would stay full.
        let has_space = !rules.ordered && self.applied.is_returned(run.start);
        let records_max = if has_space { u64::MAX } else { records_within(rules, self.bytes_left) };
        let end = end.min(run.start.saturating_add(records_max));
        if end == run.start {
            return Err(Error::StateFull);
        }
        Ok(Some(GroupChange::Take { holder: take.holder, first: run.start, end }))
    }
}

/// Plans the next entry for a queue without one in flight. `None` if the group does not exist.
pub(crate) fn plan_entry(cx: &Context<'_>, key: GroupKey, queue: &GroupQueue) -> Option<EntryPlan> {
    let (shard, partition_id, consumer_group) = key;
    let replica = cx.replicas.slots().get(&shard)?;
    let settings = cx.env.group_settings(partition_id.0, consumer_group)?;
    let indexes = cx.replicas.shards().indexes(shard)?;
    let mut plan = EntryPlan::default();
    if !replica.leadership.proposals.is_open(&replica.slot, partition_id) {
        // Without a record there is nothing to hand out or to acknowledge.
        let has_changes = |id: &CallId| consume_request(cx, *id).is_some_and(|request| !request.waits());
        (plan.answered, plan.waiting) = queue.waiting.iter().copied().partition(has_changes);
        return Some(plan);
    }
    let rules = GroupRules::from(settings);
    let no_partition = PartitionState::default();
    let partition = replica.slot.partition(partition_id).unwrap_or(&no_partition);
    let new = GroupProgress::new(partition.log_start(), rules.ordered);
    let is_new = partition.group(consumer_group).is_none();
    let used = replica.slot.state_bytes()
        + replica.leadership.proposals.added_bytes()
        + added_bytes(is_new, rules, &[]);
    let time_ms = cx.replicas.time_ms(cx.env, shard).unwrap_or(cx.env.now.wall_ms);
    let mut draft = Draft {
        context: ChangeContext {
            index: indexes.last + 1,
            rules,
            time_ms,
            log_start: partition.log_start(),
            next_offset: partition.next_offset(),
        },
        partition,
        applied: partition.group(consumer_group).unwrap_or(&new),
        changed: None,
        changes: Vec::new(),
        bytes_left: cx.env.config.slot_state_bytes_max.saturating_sub(used),
    };
    queue.changes.iter().for_each(|change| draft.add(change.clone()));
    add_requests(cx, queue, &mut draft, &mut plan);
    let Draft { mut changes, changed, applied, .. } = draft;
    let fails =
        |change: &GroupChange| matches!(change, GroupChange::Settle { outcome: DeliveryOutcome::Retry, .. });
    if !applied.keeps_times()
        && cx.env.meta.feature_level >= feature::RETRY_TIMES
        && let Some(at) = changes.iter().position(fails)
    {
        changes.insert(at, GroupChange::KeepTimes);
    }
    plan.progress = changed;
    if !changes.is_empty() {
        let (partition, group) = (partition_id, consumer_group);
        plan.command = Some(SlotCommand::Consume { partition, group, rules, time_ms, changes });
    }
    Some(plan)
}

/// Adds the changes and leases of the waiting requests to a draft, and notes in the plan what becomes of each request.
fn add_requests(cx: &Context<'_>, queue: &GroupQueue, draft: &mut Draft<'_>, plan: &mut EntryPlan) {
    for id in queue.waiting.iter().copied() {
        // The call has timed out or was cancelled while it waited.
        let Some(request) = consume_request(cx, id) else { continue };
        if draft.changes.len() >= CHANGES_MAX {
            plan.waiting.push(id);
            continue;
        }
        if added_bytes(false, draft.context.rules, &request.changes) > draft.bytes_left {
            plan.refused.push(id);
            continue;
        }
        request.changes.iter().for_each(|change| draft.add(change.clone()));
        let mut changes = !request.changes.is_empty();
        // A repeated request may have leased its records already, also in this entry.
        let take = request.take.filter(|take| draft.applied.run_of(take.holder).is_none());
        let is_repeated = take.is_some_and(|take| draft.progress().run_of(take.holder).is_some());
        changes |= is_repeated;
        if let Some(take) = take.filter(|_| !is_repeated) {
            match draft.next_take(&queue.timers, &take, cx.env.now.mono_ms) {
                Ok(Some(change)) if take.max_records > 0 => {
                    draft.add(change);
                    changes = true;
                }
                Ok(None) if request.waits() => {
                    plan.waiting.push(id);
                    continue;
                }
                Err(_) if take.max_records > 0 && !changes => {
                    plan.refused.push(id);
                    continue;
                }
                _ => {}
            }
        }
        if changes {
            plan.calls.push((id, request.take.map(|take| take.holder)));
        } else {
            plan.answered.push(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::consumer_group::{GroupOrder, GroupSettings};
    use hcube_core::ids::{ConsumerGroupId, NodeId};
    use hcube_protocol::request::{Answer, Consume, Request, TopicRef};
    use hcube_protocol::{Event, RequestId};

    use super::*;
    use crate::Config;
    use crate::kernel::calls::call::{Call, Origin};
    use crate::peer::Peer;
    use crate::peer::tests::{TestCluster, batch, publish};

    struct Fixture {
        cluster: TestCluster,
        topic: TopicRef,
        leader: NodeId,
        key: GroupKey,
    }

    /// A group in a partition with ten records.
    fn fixture(order: GroupOrder) -> Fixture {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        for sequence in 0..10 {
            cluster.request(NodeId(1), publish(&topic, batch(1, sequence, 1)));
        }
        let put = Request::PutGroup {
            topic: topic.name.clone(),
            id: topic.id,
            name: "billing".parse().unwrap(),
            settings: Some(GroupSettings { order, ..GroupSettings::default() }),
        };
        let Ok(Answer::Topic(changed)) = cluster.request(NodeId(1), put).result else { panic!("no group") };
        cluster.tick();
        let (shard, leader) = cluster.slot_of(&topic);
        let key = (shard, (topic.id, 0), changed.groups[0].id);
        Fixture { cluster, topic, leader, key }
    }

    impl Fixture {
        fn peer(&mut self) -> &mut Peer {
            self.cluster.peers.get_mut(&self.leader).unwrap()
        }

        /// Adds a request for records, which is not processed.
        fn add(&mut self, holder: u64, max_records: u32, wait_ms: u32, changes: Vec<GroupChange>) -> CallId {
            let (topic, group) = (self.topic.clone(), self.key.2);
            let take = Some(Take { holder, max_records, max_bytes: 1 << 20, wait_ms });
            let request = Request::Consume(Consume { topic, partition: 0, group, changes, take });
            let origin = Origin::Client(RequestId(1_000 + holder));
            self.peer().kernel.calls.insert(Call::new(origin, request, 60_000, Vec::new()))
        }

        fn plan(&mut self, waiting: Vec<CallId>) -> EntryPlan {
            let key = self.key;
            let queue = GroupQueue { waiting, ..GroupQueue::default() };
            plan_entry(&self.peer().kernel.context(), key, &queue).expect("the group exists")
        }
    }

    fn taken(plan: &EntryPlan) -> Vec<(u64, u64, u64)> {
        let Some(SlotCommand::Consume { changes, .. }) = &plan.command else { return Vec::new() };
        let taken = |change: &GroupChange| match change {
            GroupChange::Take { holder, first, end } => (*holder, *first, *end),
            other => panic!("{other:?}"),
        };
        changes.iter().map(taken).collect()
    }

    #[test]
    fn a_change_that_times_out_behind_another_entry_fails() {
        let Fixture { mut cluster, topic, leader, key } = fixture(GroupOrder::Partition);
        let seek = |to| {
            let changes = vec![GroupChange::Seek { to }];
            Request::Consume(Consume {
                topic: topic.clone(),
                partition: 0,
                group: key.2,
                changes,
                take: None,
            })
        };
        cluster.isolated.insert(leader);
        cluster.send(leader, seek(3));
        let id = RequestId(1_000);
        cluster.event(leader, Event::Request { id, request: seek(7), timeout_ms: 100, connection: None });
        cluster.tick();
        assert_eq!(cluster.reply(id), Some(&Err(Error::NoLeader)));
    }

    #[test]
    fn a_request_that_is_repeated_within_an_entry_gets_one_lease() {
        let mut fixture = fixture(GroupOrder::None);
        let first = fixture.add(1, 2, 500, Vec::new());
        let request = fixture.peer().kernel.calls.get(first).unwrap().request.clone();
        let second = fixture.peer().kernel.calls.insert(Call::new(
            Origin::Peer(NodeId(9), 1),
            request,
            60_000,
            Vec::new(),
        ));
        let plan = fixture.plan(vec![first, second]);
        assert_eq!(plan.calls, [(first, Some(1)), (second, Some(1))]);
        assert!(matches!(plan.command, Some(SlotCommand::Consume { changes, .. }) if changes.len() == 1));
    }

    #[test]
    fn consumers_share_the_records_of_an_unordered_group() {
        let mut fixture = fixture(GroupOrder::None);
        let calls =
            [fixture.add(1, 4, 0, vec![]), fixture.add(2, 100, 0, vec![]), fixture.add(3, 1, 0, vec![])];
        let waits = fixture.add(4, 1, 5_000, vec![]);
        let plan = fixture.plan([&calls[..], &[waits]].concat());
        assert_eq!(taken(&plan), [(1, 0, 4), (2, 4, 10)]);
        assert_eq!(plan.calls, [(calls[0], Some(1)), (calls[1], Some(2))]);
        assert_eq!((plan.answered, plan.waiting), (vec![calls[2]], vec![waits]));
    }

    #[test]
    fn an_ordered_group_has_one_consumer_at_a_time() {
        let mut fixture = fixture(GroupOrder::Partition);
        let (first, second) = (fixture.add(1, 4, 5_000, vec![]), fixture.add(2, 4, 5_000, vec![]));
        let plan = fixture.plan(vec![first, second]);
        assert_eq!((taken(&plan), plan.waiting), (vec![(1, 0, 4)], vec![second]));
    }

    #[test]
    fn leases_need_space_in_the_state() {
        let mut fixture = fixture(GroupOrder::None);
        let call = fixture.add(1, 4, 5_000, vec![]);
        let shard = fixture.key.0;
        let used = fixture.peer().kernel.replicas.slots()[&shard].slot.state_bytes();
        fixture.peer().kernel.env.config.slot_state_bytes_max = used;
        assert_eq!(fixture.plan(vec![call]), EntryPlan { refused: vec![call], ..EntryPlan::default() });
        fixture.peer().kernel.env.config.slot_state_bytes_max = Config::default().slot_state_bytes_max;
        assert_eq!(taken(&fixture.plan(vec![call])), [(1, 0, 4)]);
    }

    #[test]
    fn an_entry_has_a_limited_number_of_changes() {
        let mut fixture = fixture(GroupOrder::None);
        let many = vec![GroupChange::Discard { first: 0, end: 1 }; CHANGES_MAX];
        let (first, second) = (fixture.add(1, 0, 0, many), fixture.add(2, 1, 0, vec![]));
        let plan = fixture.plan(vec![first, second]);
        assert_eq!((plan.calls, plan.waiting), (vec![(first, Some(1))], vec![second]));
    }

    #[test]
    fn requests_that_the_client_has_cancelled_are_dropped() {
        let mut fixture = fixture(GroupOrder::None);
        assert_eq!(fixture.plan(vec![12_345]), EntryPlan::default());
        let deleted = (fixture.key.0, fixture.key.1, ConsumerGroupId(12_345));
        assert_eq!(plan_entry(&fixture.peer().kernel.context(), deleted, &GroupQueue::default()), None);
    }
}
