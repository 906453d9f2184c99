//! The simulated clients: publishers, readers, subscribers, clients that test the whole life cycle of a topic, and one
//! that changes the access rules.

mod access;
pub(crate) mod cutter;
mod greedy;
mod kafka_consumer;
mod kafka_group;
pub(crate) mod keyed;
mod lifecycle;
mod pipelined;
mod publisher;
pub(crate) mod random_changes;
mod subscriber;
pub(crate) mod transactional;
pub(crate) mod watcher;
mod workers;

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId, TopicId, Vertex};
use hcube_core::topic::{Name, slot_of};
use hcube_protocol::request::{StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Answer, Error, PartitionId, Reply, Request, RequestId};

use crate::invariants::access::set_quotas;
use crate::invariants::{check, clocks};
use crate::machine::AcknowledgedBatch;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};
use access::AccessClient;
use greedy::Greedy;
use kafka_group::SimKafkaGroup;
use lifecycle::Lifecycle;
use pipelined::PipelinedPublisher;
use subscriber::SimSubscriber;
use workers::Workers;

pub(crate) use publisher::{SimPublisher, pull, values};

const TOPICS: u128 = 3;
/// Number of clients that create and delete topics.
const LIFECYCLE_CLIENTS: u64 = 3;
/// Partitions of each topic that the publishers share.
pub(crate) const PARTITIONS: u16 = 3;
/// Topics and partitions of the subscribers. Most have the same one, so that their polls are coalesced.
const SUBSCRIPTIONS: [(usize, u16); 6] = [(0, 0), (0, 0), (0, 0), (0, 0), (1, 1), (1, 1)];
/// One in this many acknowledgements is checked for durability on the disks.
const DURABILITY_SAMPLE: u64 = 20;

/// A read in progress.
struct PendingRead {
    topic: TopicRef,
    partition: u16,
    at_least: u64,
}

/// The clients and their requests in progress.
pub(crate) struct Clients {
    slots: u16,
    pub topics: Vec<TopicRef>,
    publishers: Vec<SimPublisher>,
    /// Requests of publishers, with their timeouts.
    publishes: BTreeMap<RequestId, (usize, u64)>,
    pub pipelined: [PipelinedPublisher; 2],
    reads: BTreeMap<RequestId, PendingRead>,
    subscribers: Vec<SimSubscriber>,
    /// Polls of subscribers, with their timeouts.
    polls: BTreeMap<RequestId, (usize, u64)>,
    lifecycles: Vec<Lifecycle>,
    /// Requests of life cycle clients, with their timeouts.
    lifecycle_requests: BTreeMap<RequestId, (usize, u64)>,
    pub greedy: Greedy,
    pub access: AccessClient,
    pub workers: Workers,
    pub kafka_group: SimKafkaGroup,
    pub durability_checks: u64,
    pub longest_path: u64,
}

/// Repeats a request until it succeeds.
pub(crate) fn send_until_ok(sim: &mut Simulation, request: &Request) -> Answer {
    let answer = (0..100).find_map(|_| {
        let all: Vec<usize> = (0..sim.machines.len()).collect();
        let at = pick(&mut sim.streams.clients, &all)?;
        let id = sim.send_request(at, request.clone(), 2_000);
        sim.run_until(sim.time_us + 1_000_000);
        sim.replies.remove(&id)?.result.ok()
    });
    answer.unwrap_or_else(|| crate::invariants::violated("requests succeed", &format!("{request:?} failed")))
}

impl Clients {
    pub fn new(slots: u16, publishers: u64) -> Self {
        let topics: Vec<TopicRef> = (0..TOPICS)
            .map(|id| TopicRef {
                name: format!("topic-{id}").parse().expect("valid"),
                id: TopicId(id + 1),
                // Version after the topics have been created in this order.
                version: 2 + u64::try_from(id).expect("small"),
            })
            .collect();
        let publisher = |number: u64| {
            let topic = topics[usize::try_from(number % 3).expect("small")].clone();
            let partition = u16::try_from((number / 3) % u64::from(PARTITIONS)).expect("small");
            SimPublisher::new(number, topic, partition)
        };
        let subscribers =
            SUBSCRIPTIONS.map(|(topic, partition)| SimSubscriber::new(topics[topic].clone(), partition));
        // No other client publishes to these partitions, so their chunks have only these timestamps.
        let pipelined = [(PARTITIONS, false), (PARTITIONS + 1, true)].map(|(partition, has_sequences)| {
            let shard = slot_of(&topics[2].name, partition, slots).into();
            PipelinedPublisher::new(topics[2].clone(), partition, shard, has_sequences)
        });
        Self {
            slots,
            pipelined,
            publishers: (0..publishers).map(publisher).collect(),
            kafka_group: SimKafkaGroup::new(topics[0].clone()),
            topics,
            publishes: BTreeMap::new(),
            reads: BTreeMap::new(),
            subscribers: subscribers.into(),
            polls: BTreeMap::new(),
            lifecycles: (0..LIFECYCLE_CLIENTS).map(Lifecycle::new).collect(),
            lifecycle_requests: BTreeMap::new(),
            greedy: Greedy::default(),
            access: AccessClient::default(),
            workers: Workers::default(),
            durability_checks: 0,
            longest_path: 0,
        }
    }

    pub fn names(&self) -> Vec<Name> {
        self.topics.iter().map(|topic| topic.name.clone()).collect()
    }

    /// The number of partitions of a topic.
    pub fn partitions(&self, topic: &TopicRef) -> u16 {
        let further = self.pipelined.iter().filter(|publisher| publisher.partition_id().0 == topic.id);
        further.fold(PARTITIONS, |count, _| count + 1)
    }

    pub fn shard(&self, topic: &Name, partition: u16) -> ShardId {
        slot_of(topic, partition, self.slots).into()
    }

    /// Sets the quotas, and creates the topics of the publishers.
    pub fn create_topics(&self, sim: &mut Simulation) {
        send_until_ok(sim, &Request::ChangeAccess(set_quotas()));
        for topic in &self.topics {
            let request = Request::CreateTopic {
                name: topic.name.clone(),
                id: topic.id,
                partitions: self.partitions(topic),
                retention: clocks::RETENTION,
                owner: String::new(),
            };
            send_until_ok(sim, &request);
        }
    }

    /// Creates the consumer groups.
    pub fn create_groups(&mut self, sim: &mut Simulation) {
        self.workers.create_groups(sim, &self.topics[0]);
        self.kafka_group.create_topic(sim);
    }

    /// Sends a request for every idle publisher: a retry, or a new batch if `new` is set.
    pub fn publish(&mut self, sim: &mut Simulation, targets: &[usize], new: bool) {
        self.pipelined.iter_mut().for_each(|publisher| publisher.run(sim, targets, new));
        let busy: Vec<usize> = self.publishes.values().map(|(publisher, _)| *publisher).collect();
        for number in (0..self.publishers.len()).filter(|number| !busy.contains(number)) {
            if !new && self.publishers[number].in_flight.is_none() {
                continue;
            }
            let Some(at) = pick(&mut sim.streams.clients, targets) else { return };
            let request = self.publishers[number].next(known_level(sim, at), &mut sim.streams.clients);
            let timeout_ms = 1_000 + u32::try_from(sim.streams.clients.below(2_000)).expect("small");
            let id = sim.send_request(at, request, timeout_ms);
            let timeout_at = sim.time_us + 1000 * u64::from(timeout_ms) + 500_000;
            self.publishes.insert(id, (number, timeout_at));
        }
    }

    /// Sends the next request of every idle life cycle client.
    pub fn run_lifecycles(&mut self, sim: &mut Simulation, targets: &[usize]) {
        let busy: Vec<usize> = self.lifecycle_requests.values().map(|(number, _)| *number).collect();
        for number in (0..self.lifecycles.len()).filter(|number| !busy.contains(number)) {
            let Some(at) = pick(&mut sim.streams.clients, targets) else { return };
            let request = self.lifecycles[number].request(known_level(sim, at));
            let id = sim.send_request(at, request, 2_000);
            self.lifecycle_requests.insert(id, (number, sim.time_us + 2_500_000));
        }
    }

    /// Reads from a random position.
    pub fn read_random(&mut self, sim: &mut Simulation, targets: &[usize]) {
        let rng = &mut sim.streams.clients;
        let Some(topic) = pick(rng, &[0, 1, 2]).map(|at: usize| self.topics[at].clone()) else { return };
        let partition = u16::try_from(rng.below(PARTITIONS.into())).expect("small");
        let offset = rng.below(200);
        let (from, at_least) = match rng.below(4) {
            0 => (StartPosition::Earliest, 0),
            1 => (StartPosition::Latest, 0),
            _ => (StartPosition::Offset(offset), offset),
        };
        let wait_ms = if once_in(rng, 2) { 300 } else { 0 };
        let Some(at) = pick(rng, targets) else { return };
        let id = sim.send_request(at, pull(&topic, partition, from, wait_ms, None), 2_000);
        self.reads.insert(id, PendingRead { topic, partition, at_least });
    }

    /// Sends a poll for every idle subscriber.
    pub fn poll_subscribers(&mut self, sim: &mut Simulation, targets: &[usize]) {
        let busy: Vec<usize> = self.polls.values().map(|(number, _)| *number).collect();
        for number in (0..self.subscribers.len()).filter(|number| !busy.contains(number)) {
            self.poll(sim, number, targets);
        }
    }

    fn poll(&mut self, sim: &mut Simulation, number: usize, targets: &[usize]) {
        if let Some((at, request)) = self.subscribers[number].poll(sim, targets) {
            let id = sim.send_request(at, request, subscriber::TIMEOUT_MS);
            let timeout_at = sim.time_us + 1000 * u64::from(subscriber::TIMEOUT_MS) + 500_000;
            self.polls.insert(id, (number, timeout_at));
        }
    }

    fn handle_poll_result(&mut self, sim: &mut Simulation, number: usize, result: Result<Answer, Error>) {
        match result {
            Ok(Answer::Pulled { from, batches, .. }) => {
                let subscriber = &self.subscribers[number];
                let (topic, partition) = (subscriber.topic.clone(), subscriber.partition);
                self.check_read(sim, &topic, partition, from, &batches);
                self.subscribers[number].handle_batches(from, &batches);
                if !self.subscribers[number].stopped {
                    // The next poll is sent immediately and to the same peer, like a subscription does.
                    let targets = sim.running_members();
                    self.poll(sim, number, &targets);
                }
            }
            Ok(other) => crate::invariants::violated(
                "responses are correct",
                &format!("a poll got the response {other:?}"),
            ),
            Err(error) => self.subscribers[number].handle_error(&error),
        }
    }

    /// The next offset of each subscriber of a partition.
    pub fn subscriber_offsets(&self, topic: &TopicRef, partition: u16) -> Vec<u64> {
        let here = |subscriber: &&SimSubscriber| {
            subscriber.topic.id == topic.id && subscriber.partition == partition
        };
        self.subscribers.iter().filter(here).map(|subscriber| subscriber.next).collect()
    }

    /// Stops the subscribers.
    pub fn stop_subscribers(&mut self) {
        for subscriber in &mut self.subscribers {
            subscriber.stopped = true;
        }
    }

    /// Handles a reply. Returns it if it does not belong to these clients.
    pub fn handle_result(&mut self, sim: &mut Simulation, id: RequestId, reply: Reply) -> Option<Reply> {
        self.check_path(sim, &reply.path);
        if let Some((number, _)) = self.publishes.remove(&id) {
            self.handle_publish_result(sim, number, reply.result);
        } else if let Some(publisher) = self.pipelined.iter_mut().find(|publisher| publisher.sent(id)) {
            publisher.handle_result(sim, id, reply.result);
        } else if let Some(read) = self.reads.remove(&id) {
            if let Ok(Answer::Pulled { from, batches, .. }) = reply.result {
                check!(
                    "reads start at the requested offset",
                    from >= read.at_least,
                    "a read began too early"
                );
                self.check_read(sim, &read.topic, read.partition, from, &batches);
            }
        } else if let Some((number, _)) = self.polls.remove(&id) {
            self.handle_poll_result(sim, number, reply.result);
        } else if let Some((number, _)) = self.lifecycle_requests.remove(&id) {
            self.lifecycles[number].handle_result(reply.result);
        } else if self.access.sent(id) {
            self.access.handle_result(sim, reply.result);
        } else if self.workers.sent(id) {
            self.workers.handle_result(sim, id, reply.result);
        } else if self.kafka_group.sent(id) {
            self.kafka_group.handle_result(sim, id, &reply.result);
        } else if !self.greedy.handle_result(id, reply.result.is_ok()) {
            return Some(reply);
        }
        None
    }

    /// Checks batches that were read. Returns their values.
    pub fn check_read(
        &self,
        sim: &mut Simulation,
        topic: &TopicRef,
        partition: u16,
        from: u64,
        batches: &[StoredBatch],
    ) -> Vec<(u64, Bytes)> {
        let shard = self.shard(&topic.name, partition);
        for stored in batches {
            sim.invariants.check_committed("read", shard, &stored.batch);
            sim.check_timestamp(stored.timestamp_ms);
        }
        let values = values(from, batches);
        sim.invariants.offsets.observe_run((topic.id, partition), from, &values);
        values
    }

    /// Drops requests that have timed out.
    pub fn drop_timed_out(&mut self, now_us: u64) {
        self.publishes.retain(|_, (_, timeout_at)| *timeout_at > now_us);
        self.polls.retain(|_, (_, timeout_at)| *timeout_at > now_us);
        self.lifecycle_requests.retain(|_, (_, timeout_at)| *timeout_at > now_us);
    }

    /// Checks that a request was only forwarded over existing links.
    fn check_path(&mut self, sim: &Simulation, path: &[Vertex]) {
        self.longest_path = self.longest_path.max(path.len() as u64);
        for hop in path.windows(2) {
            let linked = sim
                .machines_at_vertex(hop[0])
                .iter()
                .any(|one| sim.machines_at_vertex(hop[1]).iter().any(|other| sim.were_linked(*one, *other)));
            let (from, to) = (hop[0], hop[1]);
            check!(
                "requests only use existing links",
                linked,
                "a request went from {from} to {to} without a link"
            );
        }
    }

    fn handle_publish_result(&mut self, sim: &mut Simulation, number: usize, result: Result<Answer, Error>) {
        match result {
            Ok(Answer::Published { base_offset, .. }) => {
                self.handle_acknowledgement(sim, number, base_offset)
            }
            // The batch is sent again with the same sequence number. The greedy client may have used up the space
            // needed to open the partition.
            Err(error) if error.is_transient() || error == Error::StateFull => {}
            other => {
                let message = format!("publisher {number} got the response {other:?}");
                crate::invariants::violated("publishes are not rejected", &message)
            }
        }
    }

    fn handle_acknowledgement(&mut self, sim: &mut Simulation, number: usize, base_offset: u64) {
        let publisher = &mut self.publishers[number];
        let (batch, values) = publisher.acknowledged();
        let level = sim.newest_meta().feature_level;
        check!(
            "all peers can read the stored batches",
            !batch.is_kafka() || level >= feature::KAFKA_BATCHES,
            "a batch in Kafka's format was stored at feature level {level}"
        );
        let partition: PartitionId = publisher.partition_id();
        let name = publisher.topic.name.clone();
        let shard = self.shard(&name, partition.1);
        let acked =
            AcknowledgedBatch { shard, partition, base_offset, batch: batch.bytes(), values: &values };
        sim.invariants.acknowledge(&acked);
        if once_in(&mut sim.streams.clients, DURABILITY_SAMPLE) {
            sim.check_durable(&acked);
            self.durability_checks += 1;
        }
    }

    /// Whether all batches are acknowledged.
    pub fn are_done(&self) -> bool {
        self.greedy.is_done()
            && self.access.is_done()
            && self.pipelined.iter().all(PipelinedPublisher::is_done)
            && self.publishers.iter().all(|publisher| publisher.in_flight.is_none())
    }

    /// Number of completed topic life cycles, by client.
    pub fn completed_lifecycles(&self) -> Vec<u64> {
        self.lifecycles.iter().map(|client| client.completed).collect()
    }

    /// Unfinished work, for failure messages.
    pub fn describe(&self) -> String {
        let waiting = self.publishers.iter().filter(|publisher| publisher.in_flight.is_some());
        let waiting: Vec<u64> = waiting.map(|publisher| publisher.number).collect();
        let (lifecycles, access) = (&self.lifecycles, &self.access);
        let connections = self.pipelined.each_ref().map(PipelinedPublisher::is_done);
        format!(
            "publishers without acknowledgement {waiting:?}; connections done {connections:?}; topic life cycles {lifecycles:?}; {access:?}"
        )
    }

    /// Sums up a number of all publishers.
    pub fn sum(&self, of: fn(&SimPublisher) -> u64) -> u64 {
        self.publishers.iter().map(of).sum()
    }
}

/// The feature level that a peer knows.
fn known_level(sim: &Simulation, at: usize) -> u32 {
    sim.machines[at].peer().map_or(feature::OLDEST, |peer| peer.meta().feature_level)
}

/// Reads all records of one replica through random peers.
pub(crate) fn read_replica(
    clients: &Clients,
    sim: &mut Simulation,
    topic: &TopicRef,
    partition: u16,
    node: NodeId,
) -> Vec<Bytes> {
    let mut content: Vec<Bytes> = Vec::new();
    let mut failures = 0;
    loop {
        let targets = sim.running_members();
        let Some(at) = pick(&mut sim.streams.clients, &targets) else { return content };
        let from = StartPosition::Offset(content.len() as u64);
        let id = sim.send_request(at, pull(topic, partition, from, 0, Some(node)), 2_000);
        let until = sim.time_us + 2_500_000;
        while !sim.replies.contains_key(&id) && sim.step(until) {}
        match sim.replies.remove(&id).map(|reply| reply.result) {
            Some(Ok(Answer::Pulled { from, batches, high_watermark, .. })) => {
                let values = clients.check_read(sim, topic, partition, from, &batches);
                let whole = !values.is_empty() || high_watermark == content.len() as u64;
                check!(
                    "replicas are complete",
                    whole,
                    "records end at {} of {high_watermark}",
                    content.len()
                );
                if values.is_empty() {
                    return content;
                }
                content.extend(values.into_iter().map(|(_, value)| value));
            }
            other => {
                failures += 1;
                check!(
                    "replicas are complete",
                    failures < 10,
                    "a replica on {node} cannot be read: {other:?}"
                );
            }
        }
    }
}
