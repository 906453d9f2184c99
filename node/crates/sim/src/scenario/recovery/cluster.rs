//! The hypercube of a recovery: its topics, a publisher, and the administrator who accepts losses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::ids::{ConsumerGroupId, NodeId, ShardId, TopicId};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Retention, slot_of};
use hcube_metadata::{Change, Placement};
use hcube_protocol::damage::{DamageReport, RepairOrder};
use hcube_protocol::request::TopicRef;
use hcube_protocol::{Answer, Error, PartitionId, Request};

use crate::convergence::differences;
use crate::faults::is_down;
use crate::invariants::access::set_quotas;
use crate::invariants::{check, violated};
use crate::machine::NEW_LEVEL;
use crate::scenario::single_topic::wait_for_reply;
use crate::scenario::{HEALING_US, Scenario, initial_meta, simulation};
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

pub(super) const SECOND_US: u64 = 1_000_000;
const SLOTS: u16 = 4;

/// A message that was acknowledged.
#[derive(Debug, Clone)]
pub(super) struct AcknowledgedMessage {
    pub partition: PartitionId,
    pub offset: u64,
    pub value: Bytes,
}

#[derive(Debug, Default)]
pub(super) struct GroupPositions {
    /// The group of hcube, and the topic with Kafka's groups.
    pub known: Option<(ConsumerGroupId, TopicRef)>,
    /// The offsets that the group of hcube has received.
    pub delivered: BTreeSet<u64>,
}

pub(super) struct RecoveringCluster {
    pub sim: Simulation,
    /// The first one has two partitions and the groups. The second one has a partition in each slot.
    pub topics: Vec<TopicRef>,
    pub groups: GroupPositions,
    pub acknowledged: Vec<AcknowledgedMessage>,
    /// The indexes of those that no disk has any more, or that the hypercube could not know of in time.
    pub doomed: BTreeSet<usize>,
    /// The same for those whose offsets may have been assigned again.
    pub reassigned: BTreeSet<usize>,
    /// Whether the hypercube may wait for the administrator.
    pub may_be_stuck: bool,
    /// The last report of each peer before the administrator accepted its loss.
    pub previews: Vec<DamageReport>,
    sent: u64,
}

impl RecoveringCluster {
    /// Three peers. With `may_be_larger`, half of the seeds have a fourth one, and read replicas of the first topic.
    pub fn found(scenario: &Scenario, may_be_larger: bool) -> Self {
        let peers = if may_be_larger && scenario.seed % 2 == 1 { 4 } else { 3 };
        let sim = simulation(scenario, |setup| {
            setup.meta = initial_meta(peers, SLOTS, 3, 1);
            setup.meta.feature_level = NEW_LEVEL;
            setup.wrong_clock = None;
            setup.edges_only = false;
        });

        let mut run = Self {
            sim,
            topics: Vec::new(),
            groups: GroupPositions::default(),
            acknowledged: Vec::new(),
            doomed: BTreeSet::new(),
            reassigned: BTreeSet::new(),
            may_be_stuck: false,
            previews: Vec::new(),
            sent: 0,
        };
        run.succeed(&Request::ChangeAccess(set_quotas()));
        run.topics = vec![run.create_topic("orders", 1, 2), run.create_topic("other", 2, SLOTS)];
        if peers > 3 {
            let topic = run.topics[0].name.clone();
            run.succeed(&Request::Change(Change::SetReadReplicas { topic, count: 1 }));
        }
        run.create_groups();
        run.recover();
        let rounds = 1 + run.sim.streams.clients.below(12);
        run.publish_rounds(rounds);
        run
    }

    pub fn create_topic(&mut self, name: &str, id: u128, partitions: u16) -> TopicRef {
        let name = name.parse().expect("a valid name");
        let request = Request::CreateTopic {
            name,
            id: TopicId(id),
            partitions,
            retention: Retention::default(),
            owner: String::new(),
        };
        let Answer::Topic(topic) = self.succeed(&request) else { unreachable!("a topic was created") };
        TopicRef { name: topic.name, id: topic.id, version: topic.version }
    }

    /// The partitions of both topics.
    pub fn partitions(&self) -> Vec<(TopicRef, u16)> {
        let of =
            |(topic, count): (&TopicRef, u16)| (0..count).map(|at| (topic.clone(), at)).collect::<Vec<_>>();
        self.topics.iter().zip([2, SLOTS]).flat_map(of).collect()
    }

    pub fn shard(&self, (topic, partition): PartitionId) -> ShardId {
        let topic = self.topics.iter().find(|known| known.id == topic).expect("one of both topics");
        slot_of(&topic.name, partition, SLOTS).into()
    }

    pub fn placement(&self, shard: ShardId) -> Placement {
        self.sim.newest_meta().placement_of(shard).expect("each slot is placed").clone()
    }

    /// The machines of the voters of the first partition, in a random order.
    pub fn voters(&mut self) -> Vec<usize> {
        let placement = self.placement(self.shard((self.topics[0].id, 0)));
        let mut voters: Vec<_> = placement.voting_nodes().map(|node| self.machine(node)).collect();
        voters.rotate_left(self.sim.streams.faults.below(3) as usize);
        voters
    }

    pub fn machine(&self, node: NodeId) -> usize {
        self.sim.machine_of_node(node).expect("a member has a machine")
    }

    pub fn wait(&mut self, us: u64) {
        self.sim.run_until(self.sim.time_us + us);
    }

    /// Waits for a random time up to this one.
    pub fn pause(&mut self, us_max: u64) {
        let us = self.sim.streams.faults.below(us_max);
        self.wait(us);
    }

    /// Sends a request once, to a random peer. `None` without a response.
    pub fn attempt(&mut self, request: &Request) -> Option<Result<Answer, Error>> {
        let running = self.sim.running_members();
        let at = pick(&mut self.sim.streams.clients, &running)?;
        let id = self.sim.send_request(at, request.clone(), 2_000);
        wait_for_reply(&mut self.sim, id, 3 * SECOND_US)
    }

    /// Repeats a request until its result is final.
    pub fn request(&mut self, request: &Request) -> Result<Answer, Error> {
        let end_us = self.sim.time_us + HEALING_US;
        while self.sim.time_us < end_us {
            match self.attempt(request) {
                Some(result) if !result.as_ref().is_err_and(Error::is_transient) => return result,
                _ => self.wait(SECOND_US / 10),
            }
        }
        violated("requests succeed", &format!("{request:?}; {}", differences(&self.sim).join("; ")))
    }

    pub fn succeed(&mut self, request: &Request) -> Answer {
        let result = self.request(request);
        result.unwrap_or_else(|error| violated("requests succeed", &format!("{request:?}: {error}")))
    }

    /// A publish of one message with a value that no other one has.
    pub fn message(&mut self, topic: &TopicRef, partition: u16, bytes: usize) -> (Request, Bytes) {
        self.sent += 1;
        let value = Bytes::from(format!("{:-<bytes$}", format!("message {}.", self.sent)));
        let record = Record { value: value.clone(), ..Record::default() };
        let batch = Batch::build(BatchProducer::default(), &[record]).expect("a small batch");
        (Request::Publish { topic: topic.clone(), partition, batch }, value)
    }

    /// Returns the index of the message, or describes the response.
    pub fn try_publish(&mut self, topic: &TopicRef, partition: u16, bytes: usize) -> Result<usize, String> {
        let (request, value) = self.message(topic, partition, bytes);
        let result = self.attempt(&request);
        let Some(Ok(Answer::Published { base_offset, .. })) = result else {
            return Err(format!("{result:?}"));
        };
        self.acknowledged.push(AcknowledgedMessage {
            partition: (topic.id, partition),
            offset: base_offset,
            value,
        });
        Ok(self.acknowledged.len() - 1)
    }

    /// Publishes until a message is acknowledged. Returns its index. Each value is stored at most once.
    pub fn publish(&mut self, topic: &TopicRef, partition: u16, bytes: usize) -> usize {
        let end_us = self.sim.time_us + HEALING_US;
        loop {
            match self.try_publish(topic, partition, bytes) {
                Ok(index) => return index,
                Err(result) => check!(
                    "publishes are not rejected",
                    self.sim.time_us < end_us,
                    "{result}; {}",
                    self.sim.describe(self.shard((topic.id, partition)))
                ),
            }
            self.wait(SECOND_US / 10);
        }
    }

    /// Publishes to each partition, and lets the groups read to the end.
    pub fn publish_rounds(&mut self, rounds: u64) {
        for _ in 0..rounds {
            for (topic, partition) in self.partitions() {
                let bytes = 20 + self.sim.streams.clients.below(2_000) as usize;
                self.publish(&topic, partition, bytes);
            }
        }
        self.advance_groups();
    }

    /// Waits until all running replicas have applied the same entries, and their disks are idle.
    pub fn settle(&mut self) {
        let end_us = self.sim.time_us + HEALING_US;
        loop {
            self.wait(2 * SECOND_US);
            let mut indexes: BTreeMap<ShardId, BTreeSet<u64>> = BTreeMap::new();
            for peer in self.sim.machines.iter().filter_map(|machine| machine.peer()) {
                for (shard, status) in peer.status().shards {
                    indexes.entry(shard).or_default().extend([status.indexes.applied, status.indexes.last]);
                }
            }
            if indexes.values().all(|all| all.len() == 1) {
                return self.wait(2 * SECOND_US);
            }
            check!("the cluster recovers", self.sim.time_us < end_us, "{indexes:?}");
        }
    }

    pub fn crash_all(&mut self) {
        (0..self.sim.machines.len()).for_each(|at| self.sim.switch_off(at));
    }

    /// Starts the machines that are off, in a random order and with pauses.
    pub fn start_all(&mut self, pause_us_max: u64) {
        let mut off: Vec<_> = (0..self.sim.machines.len()).filter(|at| is_down(&self.sim, *at)).collect();
        while let Some(at) = pick(&mut self.sim.streams.faults, &off) {
            off.retain(|other| *other != at);
            // A start that has failed is repeated by itself.
            if self.sim.machines[at].is_off() {
                self.sim.start(at);
            }
            self.pause(pause_us_max);
        }
    }

    /// Sometimes restarts a peer.
    pub fn interrupt(&mut self) {
        let running = self.sim.running_members();
        let faults = &mut self.sim.streams.faults;
        if let Some(at) = pick(faults, &running).filter(|_| once_in(faults, 2)) {
            self.pause(SECOND_US / 2);
            self.sim.crash(at);
            self.sim.start(at);
        }
    }

    /// Waits until the hypercube is whole. Meanwhile the administrator accepts what cannot be repaired.
    pub fn recover(&mut self) {
        let end_us = self.sim.time_us + HEALING_US;
        let mut interruptions = 0..3;
        loop {
            self.start_all(SECOND_US);
            let reports = self.reports();
            let mut open = differences(&self.sim);
            let untrusted = reports.iter().filter(|(_, report)| report.untrusted_replicas > 0);
            open.extend(untrusted.map(|(node, report)| format!("node {node} has {report:?}")));
            if open.is_empty() {
                return;
            }
            check!("the cluster recovers", self.sim.time_us < end_us, "{open:?}");
            if reports.values().any(|report| report.stuck_replicas > 0) {
                check!("only a loss needs the administrator", self.may_be_stuck, "{reports:?}");
                for (node, report) in reports {
                    self.previews.push(report);
                    self.attempt(&Request::Repair { node, order: RepairOrder::AcceptLoss });
                }
                if interruptions.next().is_some() {
                    self.interrupt();
                }
            }
            self.wait(SECOND_US);
        }
    }

    pub fn reports(&self) -> BTreeMap<NodeId, DamageReport> {
        let peers = self.sim.running_members().into_iter().filter_map(|at| self.sim.machines[at].peer());
        peers.map(|peer| peer.status()).map(|status| (status.node, status.damage)).collect()
    }
}
