//! Consumers of two groups of a partition: an ordered one, and a work queue. They finish records, fail, stop without a
//! word, and acknowledge late.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::consumer_group::{GroupOrder, GroupSettings};
use hcube_core::ids::ConsumerGroupId;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::request::{Consume, LeasedRun, Take, TopicRef};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::{Answer, Error, Request, RequestId};

use crate::invariants::{check, violated};
use crate::simulation::Simulation;
use crate::streams::pick;

/// Consumers of each group.
const CONSUMERS: usize = 3;
const TIMEOUT_MS: u32 = 2_000;

/// The consumers, and what is known about the records of both groups.
#[derive(Debug, Default)]
pub(crate) struct Workers {
    topic: Option<TopicRef>,
    groups: Vec<SimGroup>,
    consumers: Vec<SimConsumer>,
    /// Requests, with their consumers and timeouts.
    requests: BTreeMap<RequestId, (usize, u64)>,
    /// Number of runs received.
    pub leases: u64,
    /// Number of runs that were delivered before.
    pub redeliveries: u64,
}

/// The records of a group.
struct SimGroup {
    id: ConsumerGroupId,
    ordered: bool,
    /// Records whose acknowledgement or rejection was confirmed.
    finished: BTreeSet<u64>,
    /// The latest lease under which each record was acknowledged or rejected, also without a response.
    acknowledged: BTreeMap<u64, u64>,
}

#[derive(Debug, Default)]
struct SimConsumer {
    group: usize,
    run: Option<LeasedRun>,
    /// The changes of the request in progress.
    changes: Vec<GroupChange>,
    /// The consumer is busy until then.
    busy_until_us: u64,
}

impl std::fmt::Debug for SimGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let missing = (0..).find(|offset| !self.finished.contains(offset));
        write!(
            f,
            "ordered: {}, {} finished, first unfinished: {missing:?}",
            self.ordered,
            self.finished.len()
        )
    }
}

impl Workers {
    pub fn create_groups(&mut self, sim: &mut Simulation, topic: &TopicRef) {
        self.topic = Some(topic.clone());
        for (index, order) in [GroupOrder::Partition, GroupOrder::None].into_iter().enumerate() {
            // Records are only given up by rejecting them.
            let settings =
                GroupSettings { order, lease_ms: 1_500, attempts: 1_000, backoff_ms: vec![100, 400] };
            let name = format!("group-{index}").parse().expect("a valid name");
            let (topic, id, settings) = (topic.name.clone(), topic.id, Some(settings));
            let request = Request::PutGroup { topic, id, name, settings };
            let found = (0..100).find_map(|_| {
                let all: Vec<usize> = (0..sim.machines.len()).collect();
                let at = pick(&mut sim.streams.clients, &all)?;
                let id = sim.send_request(at, request.clone(), TIMEOUT_MS);
                sim.run_until(sim.time_us + 1_000_000);
                match sim.replies.remove(&id)?.result {
                    Ok(Answer::Topic(topic)) => topic.groups.get(index).map(|group| group.id),
                    _ => None,
                }
            });
            let Some(id) = found else {
                violated("requests succeed", "a consumer group could not be created")
            };
            let ordered = order == GroupOrder::Partition;
            self.groups.push(SimGroup {
                id,
                ordered,
                finished: BTreeSet::new(),
                acknowledged: BTreeMap::new(),
            });
            let consumer = || SimConsumer { group: index, ..SimConsumer::default() };
            self.consumers.extend(std::iter::repeat_with(consumer).take(CONSUMERS));
        }
    }

    /// Sends a request for every idle consumer. With `fails`, consumers may fail.
    pub fn run(&mut self, sim: &mut Simulation, targets: &[usize], fails: bool) {
        self.requests.retain(|_, (_, timeout_at_us)| *timeout_at_us > sim.time_us);
        let busy: BTreeSet<usize> = self.requests.values().map(|(consumer, _)| *consumer).collect();
        for number in (0..self.consumers.len()).filter(|number| !busy.contains(number)) {
            if self.consumers[number].busy_until_us > sim.time_us {
                continue;
            }
            self.send(sim, targets, number, fails);
        }
    }

    fn send(&mut self, sim: &mut Simulation, targets: &[usize], number: usize, fails: bool) {
        let Some(topic) = self.topic.clone() else { return };
        let consumer = &mut self.consumers[number];
        let group = &mut self.groups[consumer.group];
        let rng = &mut sim.streams.clients;
        let settle = |outcome, run: LeasedRun| {
            let LeasedRun { lease, first, end, .. } = run;
            GroupChange::Settle { outcome, lease, first, end }
        };
        consumer.changes.clear();
        if let Some(run) = consumer.run {
            let middle = run.first + rng.below(run.end - run.first);
            let one = LeasedRun { first: middle, end: middle + 1, ..run };
            match if fails { rng.below(16) } else { 15 } {
                0 => {
                    // Late, perhaps after the lease.
                    consumer.busy_until_us = sim.time_us + 1000 * rng.below(4_000);
                    return;
                }
                1 => consumer.run = None,
                2 => consumer.changes.push(settle(DeliveryOutcome::Renew, run)),
                // The consumer continues after the failed record, which an ordered group must not accept.
                3 | 4 => {
                    consumer.changes.push(settle(DeliveryOutcome::Retry, one));
                    consumer.run = (one.end < run.end).then_some(LeasedRun { first: one.end, ..run });
                }
                5 => {
                    consumer.changes.push(settle(DeliveryOutcome::Release, run));
                    consumer.run = None;
                }
                6 => {
                    let LeasedRun { lease, first, end, .. } = one;
                    consumer.changes.push(GroupChange::Reject { lease, first, end, reason: String::new() });
                }
                7 => {
                    consumer.changes.push(settle(DeliveryOutcome::Done, LeasedRun { end: middle + 1, ..run }))
                }
                8 => consumer.changes.push(settle(DeliveryOutcome::Done, one)),
                _ => {
                    consumer.changes.push(settle(DeliveryOutcome::Done, run));
                    consumer.run = None;
                }
            }
        }
        for change in &consumer.changes {
            if let Some((lease, records)) = finished_records(change) {
                for offset in records {
                    let latest = group.acknowledged.entry(offset).or_default();
                    *latest = lease.max(*latest);
                }
            }
        }
        let take = consumer.run.is_none().then(|| Take {
            holder: rng.next_u64(),
            max_records: 1 + u32::try_from(rng.below(20)).expect("small"),
            max_bytes: 100 + u32::try_from(rng.below(20_000)).expect("small"),
            wait_ms: if consumer.changes.is_empty() { 500 } else { 0 },
        });
        if take.is_none() && consumer.changes.is_empty() {
            return;
        }
        let Some(at) = pick(rng, targets) else { return };
        let (group, changes) = (group.id, consumer.changes.clone());
        let request = Request::Consume(Consume { topic, partition: 0, group, changes, take });
        let id = sim.send_request(at, request, TIMEOUT_MS);
        self.requests.insert(id, (number, sim.time_us + 1000 * u64::from(TIMEOUT_MS) + 500_000));
    }

    /// Whether a consumer waits for the response to this request.
    pub fn sent(&self, id: RequestId) -> bool {
        self.requests.contains_key(&id)
    }

    pub fn handle_result(&mut self, sim: &mut Simulation, id: RequestId, result: Result<Answer, Error>) {
        let Some((number, _)) = self.requests.remove(&id) else { return };
        let consumer = &mut self.consumers[number];
        let group = &mut self.groups[consumer.group];
        let (lost, run) = match result {
            Ok(Answer::Consumed { lost, run, .. }) => (lost, run),
            // The greedy client may have used up the space.
            Err(error) if error.is_transient() || error == Error::StateFull => {
                consumer.run = None;
                return;
            }
            other => violated("responses are correct", &format!("a consumer got the response {other:?}")),
        };
        for (index, change) in (0..).zip(&consumer.changes) {
            let Some((_, records)) = finished_records(change).filter(|_| !lost.contains(&index)) else {
                continue;
            };
            group.check_order("acknowledged", records.start);
            group.finished.extend(records);
        }
        if let Some(run) = run {
            self.leases += 1;
            self.redeliveries += u64::from(run.failures > 0);
            group.check_order("delivered", run.first);
            for offset in (run.first..run.end).filter(|offset| group.finished.contains(offset)) {
                check!(
                    "finished records are not delivered again",
                    group.acknowledged[&offset] >= run.lease,
                    "record {offset} was delivered again with {run:?}"
                );
            }
            consumer.run = Some(run);
            consumer.busy_until_us = sim.time_us + 1000 * sim.streams.clients.below(100);
        }
    }

    /// Whether both groups have finished all records.
    pub fn have_finished(&self, partition: &PartitionState) -> bool {
        let records = partition.next_offset();
        self.groups.iter().all(|group| {
            let finished =
                partition.group(group.id).is_some_and(|progress| progress.oldest_unfinished() == records);
            let missing = (0..records).find(|offset| finished && !group.acknowledged.contains_key(offset));
            check!(
                "consumer groups finish every record",
                missing.is_none(),
                "no consumer has finished record {missing:?}"
            );
            finished || records == 0
        })
    }
}

impl SimGroup {
    /// Checks that an ordered group has finished everything before a record.
    fn check_order(&self, what: &str, first: u64) {
        let missing = (0..first).find(|offset| self.ordered && !self.acknowledged.contains_key(offset));
        check!(
            "ordered groups keep the order",
            missing.is_none(),
            "record {first} was {what} before record {missing:?} was finished"
        );
    }
}

/// The records that a change finishes, and its lease.
fn finished_records(change: &GroupChange) -> Option<(u64, std::ops::Range<u64>)> {
    match change {
        GroupChange::Settle { outcome: DeliveryOutcome::Done, lease, first, end }
        | GroupChange::Reject { lease, first, end, .. } => Some((*lease, *first..*end)),
        _ => None,
    }
}
