//! The cluster and the publishers of the runs that check delays.

use bytes::Bytes;
use hcube_broker::Config;
use hcube_core::ids::ProducerId;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::slot_of;
use hcube_protocol::request::TopicRef;
use hcube_protocol::{Answer, Request, RequestId};

use super::single_topic::create_topic;
use super::{Scenario, initial_meta};
use crate::invariants::check;
use crate::machine::{AcknowledgedBatch, NEW_LEVEL};
use crate::simulation::{Simulation, SimulationConfig};
use crate::streams::RngStreams;

pub(super) const SLOTS: u16 = 8;
/// After this time, hcube's client leaves a peer that responds to nothing.
const PROBE_US: u64 = 3_000_000;

/// A running cluster with the timeouts of the product, and its topic with a partition in each slot.
pub(super) fn timed_cluster(
    scenario: &Scenario,
    peers: usize,
    streams: RngStreams,
) -> (Simulation, TopicRef) {
    let mut meta = initial_meta(peers as u16, SLOTS, 3, 1);
    meta.feature_level = NEW_LEVEL;
    let log_config = hcube_log::Config { segment_bytes: 1 << 20, sealed_segments_target: 1 };
    let setup = SimulationConfig {
        meta,
        config: Config::default(),
        log_config,
        edges_only: false,
        wrong_clock: None,
        bug: scenario.bug,
    };
    let mut sim = Simulation::new(setup, streams);
    sim.network.has_real_timeout = true;
    sim.run_until(5_000_000);
    let topic = create_topic(&mut sim, "timed", SLOTS, &[]);
    (sim, topic)
}

/// Publishes to one partition. After an error, it tries the next peer.
pub(super) struct TimedPublisher {
    partition: u16,
    at: usize,
    /// Otherwise it stays with a peer that forwards.
    follows_leader: bool,
    sequence: u64,
    /// When the current batch was first sent.
    pub since_us: u64,
    attempt: Option<(RequestId, u64)>,
}

impl TimedPublisher {
    pub fn new(partition: u16, at: usize, follows_leader: bool, now_us: u64) -> Self {
        Self { partition, at, follows_leader, sequence: 0, since_us: now_us, attempt: None }
    }

    /// The current batch and its value, which is larger than a packet.
    fn batch(&self) -> (Batch, Bytes) {
        let value = Bytes::from(format!("{:08}{:08}{:1500}", self.partition, self.sequence, ""));
        let producer = BatchProducer { id: ProducerId(1), epoch: 0, sequence: self.sequence };
        let batch = Batch::build(producer, &[Record { value: value.clone(), ..Record::default() }]);
        (batch.expect("small batches are valid"), value)
    }

    pub fn run(&mut self, sim: &mut Simulation, topic: &TopicRef, gone: Option<usize>) {
        if let Some((id, sent_us)) = self.attempt {
            match sim.replies.remove(&id).map(|reply| (reply.result, reply.path)) {
                Some((Ok(Answer::Published { base_offset, .. }), path)) => {
                    check!(
                        "no duplicate records",
                        base_offset == self.sequence,
                        "{} is at {base_offset}",
                        self.sequence
                    );
                    let (batch, value) = self.batch();
                    sim.invariants.acknowledge(&AcknowledgedBatch {
                        shard: slot_of(&topic.name, self.partition, SLOTS).into(),
                        partition: (topic.id, self.partition),
                        base_offset,
                        batch: batch.bytes(),
                        values: &[value],
                    });
                    self.sequence += 1;
                    self.since_us = sim.time_us;
                    self.at =
                        path.last().filter(|_| self.follows_leader).map_or(self.at, |leader| leader.0.into());
                }
                None if gone != Some(self.at) || sim.time_us < sent_us + PROBE_US => return,
                _ if self.follows_leader => self.at = (self.at + 1) % sim.machines.len(),
                _ => {}
            }
        }
        let request =
            Request::Publish { topic: topic.clone(), partition: self.partition, batch: self.batch().0 };
        self.attempt = Some((sim.send_request(self.at, request, 10_000), sim.time_us));
    }
}
