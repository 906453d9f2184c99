//! Tests of the fan-out to subscribers without faults: each subscriber gets every batch, and a peer sends a batch to
//! at most D other peers, once each. With zones, no batch leaves its zone, unless the replica there falls behind.

use std::collections::{BTreeMap, BTreeSet};

use hcube_broker::Config;
use hcube_core::feature;
use hcube_core::ids::{NodeId, TopicId};
use hcube_core::topic::{Retention, slot_of};
use hcube_protocol::request::{StartPosition, TopicRef};
use hcube_protocol::{Answer, Request, RequestId};

use crate::clients::{SimPublisher, pull, values};
use crate::scenario::initial_meta;
use crate::simulation::{Simulation, SimulationConfig};
use crate::streams::RngStreams;

const BATCHES: u64 = 40;

/// Subscribers with their current polls and next offsets.
struct Subscribers {
    topic: TopicRef,
    polls: BTreeMap<RequestId, usize>,
    next: BTreeMap<usize, u64>,
}

impl Subscribers {
    fn poll(&mut self, sim: &mut Simulation, at: usize) {
        let from = StartPosition::Offset(self.next[&at]);
        let id = sim.send_request(at, pull(&self.topic, 0, from, 20_000, None), 25_000);
        self.polls.insert(id, at);
    }

    /// Advances the time and sends the next poll after each response.
    fn run_until(&mut self, sim: &mut Simulation, until_us: u64) {
        while sim.step(until_us) {
            for (id, reply) in std::mem::take(&mut sim.replies) {
                let Some(at) = self.polls.remove(&id) else { continue };
                let Ok(Answer::Pulled { from, batches, .. }) = reply.result else {
                    panic!("a poll got the response {:?}", reply.result)
                };
                let next = self.next.entry(at).or_default();
                assert_eq!(from, *next);
                *next += values(from, &batches).len() as u64;
                self.poll(sim, at);
            }
        }
    }
}

/// Repeats a request until it succeeds.
pub fn request(sim: &mut Simulation, at: usize, request: &Request) -> Answer {
    for _ in 0..50 {
        let id = sim.send_request(at, request.clone(), 2_000);
        let until = sim.time_us + 2_500_000;
        while !sim.replies.contains_key(&id) && sim.step(until) {}
        if let Some(Ok(answer)) = sim.replies.remove(&id).map(|reply| reply.result) {
            return answer;
        }
    }
    panic!("no response to {request:?}");
}

/// Publishes batches at an interval to a cluster with subscribers at the given peers.
fn publish_to_subscribers(peers: u16, pause_us: u64, at: impl Iterator<Item = usize>) -> Simulation {
    publish_in_zones((peers, 1), pause_us, at, |_| {})
}

/// The same with zones, which alternate. `disturb` is called before the first publish.
fn publish_in_zones(
    (peers, zones): (u16, u64),
    pause_us: u64,
    at: impl Iterator<Item = usize>,
    disturb: impl FnOnce(&mut Simulation),
) -> Simulation {
    let setup = SimulationConfig {
        meta: initial_meta(peers, 8, 3, zones),
        config: Config::default(),
        log_config: hcube_log::Config { segment_bytes: 1 << 20, sealed_segments_target: 1 },
        edges_only: false,
        wrong_clock: None,
        bug: None,
    };
    let mut sim = Simulation::new(setup, RngStreams::new(peers.into()));
    let name: hcube_core::topic::Name = "orders".parse().expect("valid");
    let topic = TopicRef { name: name.clone(), id: TopicId(1), version: 2 };
    let retention = Retention::default();
    request(
        &mut sim,
        0,
        &Request::CreateTopic { name, id: topic.id, partitions: 1, retention, owner: String::new() },
    );
    sim.run_until(sim.time_us + 3_000_000);
    let mut subscribers =
        Subscribers { topic: topic.clone(), polls: BTreeMap::new(), next: at.map(|at| (at, 0)).collect() };
    for at in subscribers.next.keys().copied().collect::<Vec<_>>() {
        subscribers.poll(&mut sim, at);
    }
    let start_us = sim.time_us + 1_000_000;
    subscribers.run_until(&mut sim, start_us);
    disturb(&mut sim);
    let mut records = 0;
    for number in 0..BATCHES {
        // Each batch has its own publisher, because frames can overtake each other.
        let mut publisher = SimPublisher::new(number, topic.clone(), 0);
        let request = publisher.next(feature::NEWEST, &mut sim.streams.clients);
        sim.send_request(0, request, 10_000);
        records += publisher.acknowledged().1.len() as u64;
        let until_us = sim.time_us + pause_us;
        subscribers.run_until(&mut sim, until_us);
    }
    let until_us = sim.time_us + 4_000_000;
    subscribers.run_until(&mut sim, until_us);
    assert!(subscribers.next.values().all(|next| *next == records), "{:?} of {records}", subscribers.next);
    sim
}

#[test]
fn every_subscriber_gets_each_batch_and_a_peer_sends_it_to_at_most_d_others() {
    for peers in 2..=17 {
        // One batch at a time, and a new batch before the previous one has reached all subscribers.
        for pause_us in [20_000, 300] {
            let sim = publish_to_subscribers(peers, pause_us, 0..usize::from(peers));
            let dimension = u64::from(sim.newest_meta().cube().dimension());
            let mut receivers: BTreeMap<(usize, u64), u64> = BTreeMap::new();
            for ((from, to, offset), times) in &sim.sent_batches {
                assert_eq!(*times, 1, "{peers} peers: {from} sent offset {offset} to {to} twice");
                *receivers.entry((*from, *offset)).or_default() += 1;
            }
            let most = receivers.values().copied().max().unwrap_or(0);
            assert!(most <= dimension, "{peers} peers: one peer sent a batch to {most} others");
        }
    }
}

#[test]
fn peers_without_subscribers_get_no_batches() {
    let meta = initial_meta(16, 8, 3, 1);
    let shard = slot_of(&"orders".parse().expect("valid"), 0, meta.slots).into();
    let placement = meta.placement_of(shard).expect("a slot has a placement");
    let outside = meta.members.values().rfind(|member| placement.replica_on(member.node).is_none());
    let at = usize::from(outside.expect("three peers have a replica").vertex.0);
    let sim = publish_to_subscribers(16, 20_000, [at].into_iter());
    let senders: BTreeSet<usize> = sim.sent_batches.keys().map(|(from, ..)| *from).collect();
    // The path from the serving peer is a chain of at most D edges.
    assert!((1..=4).contains(&senders.len()), "{senders:?}");
    let mut receivers: BTreeMap<usize, BTreeSet<NodeId>> = BTreeMap::new();
    for (from, to, _) in sim.sent_batches.keys() {
        receivers.entry(*from).or_default().insert(*to);
    }
    assert!(receivers.values().all(|to| to.len() == 1), "{receivers:?}");
}

/// The number of batches that were sent between three alternating zones.
fn crossings(sim: &Simulation) -> usize {
    let meta = sim.newest_meta();
    let crosses =
        |(from, to, _): &&(usize, NodeId, u64)| from % 3 != usize::from(meta.members[to].vertex.0) % 3;
    sim.sent_batches.keys().filter(crosses).count()
}

#[test]
fn subscribers_cause_no_traffic_between_zones() {
    for peers in [3, 4, 7, 9, 16] {
        for pause_us in [20_000, 300] {
            let sim = publish_in_zones((peers, 3), pause_us, 0..usize::from(peers), |_| {});
            assert_eq!(crossings(&sim), 0, "{peers} peers");
            assert!(sim.sent_batches.values().all(|times| *times == 1), "{peers} peers");
        }
    }
}

#[test]
fn subscribers_leave_a_replica_whose_disk_hangs() {
    let hang = |sim: &mut Simulation| {
        let meta = sim.newest_meta();
        let shard = slot_of(&"orders".parse().expect("valid"), 0, meta.slots).into();
        let placement = meta.placement_of(shard).expect("a slot has a placement");
        let follower =
            placement.replicas().find(|replica| replica.node != placement.leader).expect("three replicas");
        let at = usize::from(meta.members[&follower.node].vertex.0);
        sim.machines[at].disk_latency_us = 1 << 40;
    };
    assert!(crossings(&publish_in_zones((7, 3), 20_000, 0..7, hang)) > 0);
}
