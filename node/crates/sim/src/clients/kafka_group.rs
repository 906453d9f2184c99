//! A Kafka group whose consumers commit, stall, restart and change their protocol, and a client that reads its offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hcube_coordinator::entry::Commit;
use hcube_coordinator::error::GroupError;
use hcube_coordinator::id::GroupId;
use hcube_coordinator::request::{GroupCall, GroupRequest, GroupResponse, GroupResult, MemberRef, decode};
use hcube_coordinator::topics::GroupCaller;
use hcube_core::feature;
use hcube_core::ids::TopicId;
use hcube_core::topic::{Retention, kafka_groups_topic};
use hcube_metadata::{Meta, Topic};
use hcube_protocol::request::TopicRef;
use hcube_protocol::{Answer, Error, Request, RequestId};

use super::kafka_consumer::{GroupProtocol, KafkaConsumer};
use super::{PARTITIONS, send_until_ok};
use crate::invariants::{check, violated};
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

const CONSUMERS: usize = 3;
const LOG_ID: TopicId = TopicId(0x6772_6f75_7073);
const TIMEOUT_MS: u32 = 2_000;
/// Longer than a session, in microseconds.
const STALL_US: u64 = 5_000_000;

/// A request in flight.
#[derive(Debug)]
enum SentRequest {
    Membership(usize),
    /// `is_owner` is unset if another consumer had received the partition before.
    Commit {
        consumer: usize,
        partition: u16,
        offset: i64,
        is_owner: bool,
    },
    /// With the offsets that were acknowledged before.
    Offsets(BTreeMap<u16, i64>),
    Leave,
}

#[derive(Debug)]
struct ConsumerProcess {
    consumer: KafkaConsumer,
    /// The machine that it is connected to.
    at: Option<usize>,
    stalled_until_us: u64,
    /// Responses since the last [`SimKafkaGroup::mark`].
    responses: u64,
}

#[derive(Debug)]
pub(crate) struct SimKafkaGroup {
    topic: TopicRef,
    /// The metadata after the creation of the topics.
    known: Option<(Meta, Arc<Topic>, TopicRef)>,
    processes: Vec<ConsumerProcess>,
    /// With the time after which a request is given up.
    sent: BTreeMap<RequestId, (SentRequest, u64)>,
    /// Numbers consumers and offsets.
    last_number: i64,
    /// By partition: the newest generation in which a consumer has received it.
    received: BTreeMap<u16, (i32, String)>,
    acknowledged: BTreeMap<u16, BTreeSet<i64>>,
    /// Changes of any consumer's partitions or membership, and reads of the offsets, since the last [`Self::mark`].
    changes: u64,
    reads: u64,
    /// How often a consumer has received partitions while one of the other protocol was working.
    pub mixed_assignments: u64,
}

impl SimKafkaGroup {
    pub fn new(topic: TopicRef) -> Self {
        Self {
            topic,
            known: None,
            processes: Vec::new(),
            sent: BTreeMap::new(),
            last_number: 0,
            received: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            changes: 0,
            reads: 0,
            mixed_assignments: 0,
        }
    }

    pub fn create_topic(&mut self, sim: &mut Simulation) {
        let (name, retention) = (kafka_groups_topic(), Retention::default());
        send_until_ok(
            sim,
            &Request::CreateTopic {
                name: name.clone(),
                id: LOG_ID,
                partitions: 1,
                retention,
                owner: String::new(),
            },
        );
        let all = sim.machines.iter().filter_map(|machine| Some(machine.peer()?.meta()));
        let meta = Meta::clone(all.max_by_key(|meta| meta.topics_version()).expect("a peer has responded"));
        let log = TopicRef { name, id: LOG_ID, version: meta.topics_version() };
        let topic = Arc::clone(meta.topic_by_id(self.topic.id).expect("it was created before"));
        self.known = Some((meta, topic, log));
        for _ in 0..CONSUMERS {
            let consumer = self.new_consumer(sim, None);
            self.processes.push(ConsumerProcess { consumer, at: None, stalled_until_us: 0, responses: 0 });
        }
    }

    fn new_consumer(&mut self, sim: &mut Simulation, protocol: Option<GroupProtocol>) -> KafkaConsumer {
        // Older peers cannot mix the protocols, so a consumer would wait for the others to stop.
        let all = [
            GroupProtocol::Eager,
            GroupProtocol::Cooperative,
            GroupProtocol::Consumer,
            GroupProtocol::Consumer,
        ];
        let count = if sim.newest_meta().feature_level < feature::KAFKA_COORDINATOR { 2 } else { 4 };
        let protocol =
            protocol.or_else(|| pick(&mut sim.streams.groups, &all[..count])).unwrap_or(GroupProtocol::Eager);
        self.last_number += 1;
        KafkaConsumer::new(format!("consumer-{}", self.last_number), protocol)
    }

    /// Sends the next request of each idle client. With `has_faults`, consumers also stall, stop and crash.
    pub fn run(&mut self, sim: &mut Simulation, targets: &[usize], has_faults: bool) {
        let lost: Vec<_> =
            self.sent.iter().filter(|(_, (_, until))| *until <= sim.time_us).map(|(id, _)| *id).collect();
        for id in lost {
            self.handle_result(sim, id, &Err(Error::OutcomeUnknown));
        }
        for number in 0..self.processes.len() {
            let is_busy = |(sent, _): &(SentRequest, u64)| matches!(sent, SentRequest::Membership(consumer) | SentRequest::Commit { consumer, .. } if *consumer == number);
            if !self.sent.values().any(is_busy) && self.processes[number].stalled_until_us <= sim.time_us {
                self.run_consumer(sim, targets, number, has_faults);
            }
        }
        // Several at once, because a read at a replaced leader takes long.
        if let Some(at) = pick(&mut sim.streams.groups, targets) {
            self.read_offsets(sim, at);
        }
    }

    /// Asks a machine for the offsets. The response must have those that are acknowledged now.
    pub fn read_offsets(&mut self, sim: &mut Simulation, at: usize) {
        let newest = self.acknowledged.iter().filter_map(|(partition, all)| Some((*partition, *all.last()?)));
        let sent = SentRequest::Offsets(newest.collect());
        self.send(sim, at, MemberRef::default(), GroupRequest::Offsets(None), sent);
    }

    fn run_consumer(&mut self, sim: &mut Simulation, targets: &[usize], number: usize, has_faults: bool) {
        let Some((meta, topic, _)) = &self.known else { return };
        let rng = &mut sim.streams.groups;
        let process = &mut self.processes[number];
        let Some(at) = process.at.filter(|at| targets.contains(at)).or_else(|| pick(rng, targets)) else {
            return;
        };
        process.at = Some(at);
        let (consumer, member) = (&process.consumer, process.consumer.member.clone());
        let fault = if has_faults { rng.below(150) } else { u64::MAX };
        let owned: Vec<u16> = consumer.owned.iter().map(|(_, partition)| *partition).collect();
        let partition = pick(rng, &owned).filter(|_| consumer.is_working() && !once_in(rng, 3));
        if fault == 0 {
            process.stalled_until_us = sim.time_us + STALL_US;
        } else if fault < 4 {
            let leave = consumer.leave();
            if fault > 1 {
                self.send(sim, at, member, leave, SentRequest::Leave);
            }
            self.processes[number].consumer = self.new_consumer(sim, None);
        } else if let Some(partition) = partition {
            self.last_number += 1;
            let offset = self.last_number;
            let order = (u32::try_from(at).expect("few machines"), offset.cast_unsigned());
            let commit = (
                topic.id,
                partition,
                Commit { offset, topic_version: topic.version, order, ..Commit::default() },
            );
            let is_owner = self.received[&partition].1 == member.id;
            let sent = SentRequest::Commit { consumer: number, partition, offset, is_owner };
            self.send(sim, at, member, GroupRequest::Commit(vec![commit]), sent);
        } else {
            let request = consumer.request(meta, topic);
            self.send(sim, at, member, request, SentRequest::Membership(number));
        }
    }

    fn send(
        &mut self,
        sim: &mut Simulation,
        at: usize,
        member: MemberRef,
        request: GroupRequest,
        sent: SentRequest,
    ) {
        let Some((.., log)) = &self.known else { return };
        let call =
            GroupCall { group: GroupId::parse("readers"), client: GroupCaller::default(), member, request };
        let id = sim.send_request(at, call.encode(log.clone(), 0), TIMEOUT_MS);
        self.sent.insert(id, (sent, sim.time_us + 1_000 * u64::from(TIMEOUT_MS) + 200_000));
    }

    pub fn sent(&self, id: RequestId) -> bool {
        self.sent.contains_key(&id)
    }

    pub fn handle_result(&mut self, sim: &mut Simulation, id: RequestId, result: &Result<Answer, Error>) {
        let Some((sent, _)) = self.sent.remove(&id) else { return };
        let result = result.as_ref().map_or(Err(GroupError::Unavailable), decode);
        if let (
            SentRequest::Membership(consumer) | SentRequest::Commit { consumer, .. },
            Err(GroupError::Unavailable),
        ) = (&sent, &result)
        {
            self.processes[*consumer].at = None;
        }
        match (sent, result) {
            (SentRequest::Membership(number), result) => self.handle_membership(sim, number, result),
            (SentRequest::Commit { partition, offset, is_owner, .. }, Ok(_)) => {
                check!(
                    "only the consumer of a partition commits",
                    is_owner,
                    "offset {offset} in partition {partition}"
                );
                self.acknowledged.entry(partition).or_default().insert(offset);
            }
            (SentRequest::Offsets(before), Ok(response)) => self.check_offsets(&before, response),
            (_, Err(_)) | (SentRequest::Leave, _) => {}
        }
    }

    fn handle_membership(&mut self, sim: &mut Simulation, number: usize, result: GroupResult) {
        let Some((meta, topic, _)) = &self.known else { return };
        let process = &mut self.processes[number];
        process.responses += u64::from(result.is_ok());
        let consumer = &mut process.consumer;
        let before = (consumer.owned.clone(), consumer.is_working());
        if !consumer.handle(meta, topic, result) {
            let protocol = consumer.protocol;
            self.processes[number].consumer = self.new_consumer(sim, Some(protocol));
            self.changes += 1;
            return;
        }
        self.changes += u64::from(before != (consumer.owned.clone(), consumer.is_working()));
        let owner = (consumer.member.generation.unwrap_or_default(), consumer.member.id.clone());
        let gained = &consumer.owned - &before.0;
        for (_, partition) in &gained {
            let newest = self.received.entry(*partition).or_default();
            *newest = owner.clone().max(newest.clone());
        }
        let working =
            self.processes.iter().map(|process| &process.consumer).filter(|consumer| consumer.is_working());
        let kinds: BTreeSet<bool> =
            working.map(|consumer| consumer.protocol == GroupProtocol::Consumer).collect();
        self.mixed_assignments += u64::from(!gained.is_empty() && kinds.len() > 1);
    }

    /// An older offset may only follow if its commit had no outcome, as in Kafka.
    fn check_offsets(&mut self, before: &BTreeMap<u16, i64>, response: GroupResponse) {
        let GroupResponse::Offsets(offsets) = response else {
            violated("responses are correct", &format!("a request for offsets got {response:?}"))
        };
        self.reads += 1;
        for (partition, newest) in before {
            let found = offsets
                .iter()
                .flatten()
                .find(|(_, found, _)| found == partition)
                .map(|(.., commit)| commit.offset);
            check!(
                "acknowledged offsets are not lost",
                found.is_some_and(|found| found >= *newest || !self.acknowledged[partition].contains(&found)),
                "partition {partition} has {found:?} after {newest} was acknowledged"
            );
        }
    }

    /// Lets all consumers leave, so that the coordinator has nothing more to store.
    pub fn stop(&mut self, sim: &mut Simulation, targets: &[usize]) {
        self.sent.clear();
        for ConsumerProcess { consumer, .. } in std::mem::take(&mut self.processes) {
            let Some(at) = pick(&mut sim.streams.groups, targets) else { return };
            self.send(sim, at, consumer.member.clone(), consumer.leave(), SentRequest::Leave);
        }
    }

    /// Counts changes, responses and reads from now on.
    pub fn mark(&mut self) {
        self.changes = 0;
        self.reads = 0;
        self.processes.iter_mut().for_each(|process| process.responses = 0);
    }

    pub fn has_changed(&self) -> bool {
        self.changes > 0
    }

    /// Whether each consumer has had some heartbeats since the mark, and each partition has one of them.
    pub fn is_settled(&self) -> bool {
        let has_share = |process: &ConsumerProcess| {
            process.responses >= 3 && process.consumer.is_working() && process.consumer.owned.len() == 1
        };
        let all: BTreeSet<_> = self.processes.iter().flat_map(|process| &process.consumer.owned).collect();
        self.reads > 0 && self.processes.iter().all(has_share) && all.len() == usize::from(PARTITIONS)
    }

    pub fn commits(&self) -> u64 {
        self.acknowledged.values().map(|all| all.len() as u64).sum()
    }

    /// The consumers, for failure messages.
    pub fn describe(&self) -> String {
        format!("{:?}", self.processes)
    }
}
