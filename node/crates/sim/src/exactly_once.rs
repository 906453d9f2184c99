//! Without faults, the consumers of a group receive each record exactly once.

use std::collections::BTreeMap;

use hcube_broker::Config;
use hcube_core::consumer_group::{GroupOrder, GroupSettings};
use hcube_core::feature;
use hcube_core::ids::{ConsumerGroupId, TopicId};
use hcube_core::topic::Retention;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::request::{Consume, LeasedRun, Take, TopicRef};
use hcube_protocol::{Answer, Request, RequestId};

use crate::clients::SimPublisher;
use crate::fanout::request;
use crate::scenario::initial_meta;
use crate::simulation::{Simulation, SimulationConfig};
use crate::streams::RngStreams;

const BATCHES: u64 = 60;
const CONSUMERS: usize = 4;

/// The consumers of one group, each at another peer.
struct Consumers {
    topic: TopicRef,
    group: ConsumerGroupId,
    /// The consumer that waits for a response.
    requests: BTreeMap<RequestId, usize>,
    /// Number of deliveries by offset.
    deliveries: BTreeMap<u64, u32>,
    holder: u64,
}

impl Consumers {
    /// Acknowledges the records of a consumer, and requests the next ones.
    fn pull(&mut self, sim: &mut Simulation, at: usize, run: Option<LeasedRun>) {
        let done = |LeasedRun { lease, first, end, .. }: LeasedRun| GroupChange::Settle {
            outcome: DeliveryOutcome::Done,
            lease,
            first,
            end,
        };
        self.holder += 1;
        let wait_ms = if run.is_none() { 1_000 } else { 0 };
        let take = Some(Take { holder: self.holder, max_records: 7, max_bytes: u32::MAX, wait_ms });
        let changes = run.map(done).into_iter().collect();
        let request = Request::Consume(Consume {
            topic: self.topic.clone(),
            partition: 0,
            group: self.group,
            changes,
            take,
        });
        let id = sim.send_request(at, request, 10_000);
        self.requests.insert(id, at);
    }
}

fn deliver(order: GroupOrder, seed: u64) {
    let setup = SimulationConfig {
        meta: initial_meta(5, 8, 3, 1),
        config: Config::default(),
        log_config: hcube_log::Config { segment_bytes: 1 << 20, sealed_segments_target: 1 },
        edges_only: false,
        wrong_clock: None,
        bug: None,
    };
    let mut sim = Simulation::new(setup, RngStreams::new(seed));
    let name: hcube_core::topic::Name = "jobs".parse().expect("valid");
    let topic = TopicRef { name: name.clone(), id: TopicId(1), version: 2 };
    let (id, retention, owner) = (topic.id, Retention::default(), String::new());
    request(&mut sim, 0, &Request::CreateTopic { name: name.clone(), id, partitions: 1, retention, owner });
    let settings = Some(GroupSettings { order, ..GroupSettings::default() });
    let put = Request::PutGroup { topic: name.clone(), id, name, settings };
    let Answer::Topic(created) = request(&mut sim, 0, &put) else { panic!("no group") };
    let group = created.groups[0].id;
    let (requests, deliveries) = (BTreeMap::new(), BTreeMap::new());
    let mut consumers = Consumers { topic: topic.clone(), group, requests, deliveries, holder: 0 };
    (0..CONSUMERS).for_each(|at| consumers.pull(&mut sim, at, None));
    let mut records = 0;
    for number in 0..BATCHES {
        let mut publisher = SimPublisher::new(number, topic.clone(), 0);
        let request = publisher.next(feature::NEWEST, &mut sim.streams.clients);
        sim.send_request(0, request, 10_000);
        records += publisher.acknowledged().1.len() as u64;
        // The last records need time to be finished.
        let pause_us = if number + 1 == BATCHES { 20_000_000 } else { 5_000 };
        let until_us = sim.time_us + pause_us;
        while sim.step(until_us) {
            for (id, reply) in std::mem::take(&mut sim.replies) {
                let Some(at) = consumers.requests.remove(&id) else { continue };
                let Ok(Answer::Consumed { lost, run, .. }) = reply.result else {
                    panic!("a consumer got the response {:?}", reply.result)
                };
                assert!(lost.is_empty(), "an acknowledgement did not count");
                for offset in run.iter().flat_map(|run| run.first..run.end) {
                    *consumers.deliveries.entry(offset).or_default() += 1;
                }
                consumers.pull(&mut sim, at, run);
            }
        }
    }
    assert_eq!(consumers.deliveries.len() as u64, records, "{order:?}, seed {seed}");
    assert!(consumers.deliveries.values().all(|count| *count == 1), "{:?}", consumers.deliveries);
}

#[test]
fn each_record_is_delivered_exactly_once_without_faults() {
    for seed in 0..10 {
        deliver(GroupOrder::Partition, seed);
        deliver(GroupOrder::None, seed);
    }
}
