//! A run: load with random faults, then recovery without faults, then a check of all acknowledged records.

mod absence;
mod archived;
mod background;
mod compacted;
mod damaged;
mod ill_peer;
mod recovery;
mod single_topic;
mod timed_publisher;
mod transactional;

use bytes::Bytes;
use hcube_broker::Config;
use hcube_core::feature;
use hcube_core::ids::ClusterId;
use hcube_core::topic::kafka_groups_topic;
use hcube_metadata::{Meta, genesis};
use hcube_protocol::MergePolicy;
use hcube_protocol::request::{StartPosition, TopicRef};

use crate::admin::Administrator;
use crate::clients::{Clients, PARTITIONS, pull, read_replica};
use crate::convergence::differences;
use crate::faults;
use crate::injected_bug::InjectedBug;
use crate::invariants::check;
use crate::invariants::states::SLOT_STATE_BYTES_MAX;
use crate::machine::{NEW_LEVEL, founders};
use crate::report::RunReport;
use crate::simulation::{Simulation, SimulationConfig};
use crate::streams::{RngStreams, once_in, pick};

pub use archived::{ArchiveDisaster, TieringDisaster, run_archived, run_tiered};
pub use background::run_with_background_work;
pub use compacted::run_compacted;
pub use damaged::run_damaged;
pub use ill_peer::run_with_ill_peer;
pub use recovery::{RecoveryDisaster, run_recovery, run_with_erased_tombstone};
pub use transactional::run_transactional;

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Seed of all random decisions.
    pub seed: u64,
    /// Initial number of peers.
    pub peers: u16,
    /// Number of slots, a power of two.
    pub slots: u16,
    /// Number of publishers. Each has one partition; some partitions have several publishers.
    pub publishers: u64,
    /// Duration of the faults in simulated milliseconds.
    pub chaos_ms: u64,
    /// A deliberate bug to inject.
    pub bug: Option<InjectedBug>,
}

impl Scenario {
    /// The scenario of a seed, with 1 to 6 initial peers.
    pub fn from_seed(seed: u64) -> Self {
        let peers = [3, 4, 5, 3, 1, 6, 2, 3][usize::try_from(seed % 8).expect("below 8")];
        Self { seed, peers, slots: 8, publishers: 12, chaos_ms: 20_000, bug: None }
    }
}

/// Time limit for the recovery after the faults, in microseconds.
const HEALING_US: u64 = 240_000_000;

/// Runs a scenario.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run(scenario: &Scenario) -> RunReport {
    let mut run = Run::new(scenario);
    run.clients.create_topics(&mut run.sim);
    run.clients.create_groups(&mut run.sim);
    run.chaos();
    run.heal();
    run.check_kafka_group();
    run.check();
    run.check_cancellation();
    run.report()
}

struct Run {
    scenario: Scenario,
    sim: Simulation,
    admin: Administrator,
    clients: Clients,
}

/// Initial metadata. Machines are numbered by their vertices.
pub(crate) fn initial_meta(peers: u16, slots: u16, replication: u8, zones: u64) -> Meta {
    genesis(ClusterId(1), founders(peers, zones), slots, replication).expect("valid arguments")
}

/// The cluster of a scenario, with a shape that its seed chooses.
fn simulation(scenario: &Scenario, adjust: impl FnOnce(&mut SimulationConfig)) -> Simulation {
    let mut streams = RngStreams::new(scenario.seed);
    let shape = &mut streams.shape;
    let replication = pick(shape, &[3, 3, 3, 5, 1]).unwrap_or(3);
    let zones = pick(shape, &[1, 1, 3]).unwrap_or(1);
    let edges_only = once_in(shape, 3);
    let (loss, duplication, delay_us) = (shape.below(30), shape.below(30), 1_000 + shape.below(60_000));
    // Half of the clusters are upgraded to a newer feature level.
    let mut meta = initial_meta(scenario.peers, scenario.slots, replication, zones);
    meta.feature_level = if once_in(shape, 2) { feature::OLDEST } else { NEW_LEVEL };
    // One clock may be wrong if every shard has a majority with correct clocks.
    let most_are_right = scenario.peers >= 3 && replication >= 3;
    let wrong_clock =
        most_are_right.then(|| usize::try_from(shape.below(scenario.peers.into())).expect("small"));
    let consensus = hcube_consensus::Config { cache_bytes: 4 << 10, ..Default::default() };
    let merge = MergePolicy { bytes_max: 64 << 10, fan_in: 3, dead_bytes_min: 4 << 10 };
    let mut setup = SimulationConfig {
        meta,
        config: Config {
            consensus,
            merge,
            slot_state_bytes_max: SLOT_STATE_BYTES_MAX,
            fetch_bytes: 4 << 10,
            retention_ticks: 10,
            check_ticks: 40,
            scrub_interval_ms: 6_000,
            full_disk_publish_bytes: 16 << 10,
            ..Config::default()
        },
        log_config: hcube_log::Config { segment_bytes: 64 << 10, sealed_segments_target: 1 },
        edges_only,
        wrong_clock,
        bug: scenario.bug,
    };
    adjust(&mut setup);
    let mut sim = Simulation::new(setup, streams);
    sim.network.loss = loss;
    sim.network.duplication = duplication;
    sim.network.delay_us = delay_us;
    sim
}

/// The machines that clients send requests to during the faults: those of all current and former members.
fn known_machines(sim: &Simulation) -> Vec<usize> {
    (0..sim.machines.len()).filter(|at| sim.machines[*at].node.is_some()).collect()
}

/// Starts all machines that are off. Disks of replaced peers are started too and must be refused.
fn restart_machines(sim: &mut Simulation, admin: &mut Administrator) {
    faults::reconnect_replaced(sim);
    for at in 0..sim.machines.len() {
        let member = sim.is_member(at);
        let machine = &sim.machines[at];
        let Some(node) = machine.node else {
            if machine.is_off() {
                sim.start(at);
            }
            continue;
        };
        let (off, refused, gone) = (machine.is_off(), machine.refused, machine.wiped);
        if member && (refused || gone) {
            admin.replace(sim, node);
            continue;
        }
        let lost = member && sim.machines[at].lost;
        if off && !refused && !gone && !lost {
            sim.start(at);
        }
    }
}

impl Run {
    fn new(scenario: &Scenario) -> Self {
        let sim = simulation(scenario, |_| ());
        let clients = Clients::new(scenario.slots, scenario.publishers);
        Self { scenario: scenario.clone(), sim, admin: Administrator::default(), clients }
    }

    fn run_for(&mut self, us: u64) {
        let until = self.sim.time_us + us;
        while self.sim.step(until) {
            if !self.sim.replies.is_empty() {
                self.handle_replies();
            }
        }
        self.clients.drop_timed_out(self.sim.time_us);
    }

    /// Handles all replies.
    fn handle_replies(&mut self) {
        for (id, reply) in std::mem::take(&mut self.sim.replies) {
            if let Some(reply) = self.clients.handle_result(&mut self.sim, id, reply) {
                // Replies that belong to no client have arrived after the timeout.
                self.admin.handle_result(&mut self.sim, id, reply.result);
            }
        }
    }

    fn chaos(&mut self) {
        let end = self.sim.time_us + 1000 * self.scenario.chaos_ms;
        let names = self.clients.names();
        while self.sim.time_us < end {
            let targets = known_machines(&self.sim);
            self.clients.publish(&mut self.sim, &targets, true);
            self.clients.run_lifecycles(&mut self.sim, &targets);
            self.clients.read_random(&mut self.sim, &targets);
            self.clients.poll_subscribers(&mut self.sim, &targets);
            self.clients.greedy.register(&mut self.sim, &targets);
            self.clients.access.run(&mut self.sim, &targets, true);
            self.clients.workers.run(&mut self.sim, &targets, true);
            self.clients.kafka_group.run(&mut self.sim, &targets, true);
            if once_in(&mut self.sim.streams.admin, 10) {
                self.admin.start_random_operation(&mut self.sim, &names);
            }
            self.admin.run(&mut self.sim, &targets);
            if once_in(&mut self.sim.streams.faults, 4) {
                faults::inject(&mut self.sim, &mut self.admin);
            }
            let pause = 10_000 + self.sim.streams.clients.below(150_000);
            self.run_for(pause);
        }
    }

    /// Ends the faults and waits until all clients are done and the cluster has converged.
    fn heal(&mut self) {
        self.sim.heal();
        self.admin.finish(&self.sim);
        let end = self.sim.time_us + HEALING_US;
        let before = self.clients.completed_lifecycles();
        loop {
            restart_machines(&mut self.sim, &mut self.admin);
            let stuck =
                self.clients.completed_lifecycles().iter().zip(&before).any(|(now, before)| now == before);
            let done = self.clients.are_done() && !stuck && self.admin.unfinished().is_empty();
            if done && differences(&self.sim).is_empty() {
                return;
            }
            if self.sim.time_us >= end {
                self.fail_timed_out();
            }
            let targets = self.sim.running_members();
            self.clients.run_lifecycles(&mut self.sim, &targets);
            self.clients.greedy.remove(&mut self.sim, &targets);
            self.clients.access.run(&mut self.sim, &targets, false);
            self.clients.publish(&mut self.sim, &targets, false);
            self.admin.run(&mut self.sim, &targets);
            self.run_for(200_000);
        }
    }

    fn fail_timed_out(&self) -> ! {
        let message = format!(
            "not recovered after {} s without faults: {}; unfinished operations {:?}; {}",
            HEALING_US / 1_000_000,
            self.clients.describe(),
            self.admin.unfinished(),
            differences(&self.sim).join("; "),
        );
        crate::invariants::violated("the cluster recovers", &message)
    }

    /// Checks that the Kafka group settles, and that it survives a crash or a pause of its coordinator.
    fn check_kafka_group(&mut self) {
        self.settle_kafka_group(true);
        let shard = self.clients.shard(&kafka_groups_topic(), 0);
        let leads = |at: &usize| {
            self.sim.machines[*at].peer().and_then(|peer| peer.role(shard)).is_some_and(|role| role.leads)
        };
        let leader = self.sim.running_members().into_iter().find(leads);
        let failing = leader.filter(|_| once_in(&mut self.sim.streams.groups, 3));
        match failing {
            Some(at) if once_in(&mut self.sim.streams.groups, 3) => self.pause_coordinator(at),
            Some(at) => {
                self.sim.crash(at);
                self.settle_kafka_group(false);
            }
            None => {}
        }
        let targets = self.sim.running_members();
        self.clients.kafka_group.stop(&mut self.sim, &targets);
        if failing.is_some() {
            self.heal();
        }
    }

    /// Pauses the coordinator while its successor acknowledges offsets. Then it reads them, before it has learned of its successor.
    fn pause_coordinator(&mut self, at: usize) {
        self.sim.machines[at].paused = true;
        let others: Vec<_> = self.sim.running_members().into_iter().filter(|other| *other != at).collect();
        for _ in 0..40 {
            self.clients.kafka_group.run(&mut self.sim, &others, false);
            self.run_for(100_000);
        }
        self.sim.machines[at].paused = false;
        self.clients.kafka_group.read_offsets(&mut self.sim, at);
        self.run_for(500_000);
    }

    fn settle_kafka_group(&mut self, may_change: bool) {
        let end = self.sim.time_us + HEALING_US;
        self.clients.kafka_group.mark();
        while !self.clients.kafka_group.is_settled() {
            restart_machines(&mut self.sim, &mut self.admin);
            let (group, targets) = (&mut self.clients.kafka_group, self.sim.running_members());
            check!("Kafka groups settle", self.sim.time_us < end, "{}", group.describe());
            group.run(&mut self.sim, &targets, false);
            self.run_for(100_000);
            let group = &mut self.clients.kafka_group;
            if group.has_changed() {
                check!("Kafka groups do not rebalance without a reason", may_change, "{}", group.describe());
                group.mark();
            }
        }
    }

    /// Reads all replicas completely and compares them.
    fn check(&mut self) {
        for topic in self.clients.topics.clone() {
            for partition in 0..self.clients.partitions(&topic) {
                let content = self.read_all_replicas(&topic, partition);
                let invariants = &mut self.sim.invariants;
                let at = (topic.id, partition);
                invariants.acknowledged.check(&mut invariants.offsets, at, &content);
                for publisher in
                    self.clients.pipelined.iter().filter(|publisher| publisher.partition_id() == at)
                {
                    publisher.check(&self.sim, &content);
                }
                self.wait_for_subscribers(&topic, partition, content.len() as u64);
            }
        }
        self.clients.stop_subscribers();
        self.wait_for_workers();
    }

    /// Waits until the consumer groups have finished all records.
    fn wait_for_workers(&mut self) {
        let (end, name) = (self.sim.time_us + HEALING_US, &self.clients.topics[0].name);
        let shard = self.clients.shard(name, 0);
        let partition = (self.clients.topics[0].id, 0);
        loop {
            let state = self.sim.newest_partition(shard, partition);
            if state.is_none_or(|state| self.clients.workers.have_finished(state)) {
                return;
            }
            check!(
                "consumer groups finish every record",
                self.sim.time_us < end,
                "{:?}; {:?}",
                self.clients.workers,
                state.map(|state| state.groups().collect::<Vec<_>>())
            );
            let targets = self.sim.running_members();
            self.clients.workers.run(&mut self.sim, &targets, false);
            self.run_for(200_000);
        }
    }

    /// Waits until all subscribers have received everything.
    fn wait_for_subscribers(&mut self, topic: &TopicRef, partition: u16, records: u64) {
        let end = self.sim.time_us + HEALING_US;
        loop {
            let reached = self.clients.subscriber_offsets(topic, partition);
            if reached.iter().all(|next| *next == records) {
                return;
            }
            let name = &topic.name;
            check!(
                "subscribers receive every record",
                self.sim.time_us < end,
                "subscribers of {name}/{partition} are at {reached:?} of {records} records"
            );
            let targets = self.sim.running_members();
            self.clients.poll_subscribers(&mut self.sim, &targets);
            self.run_for(200_000);
        }
    }

    /// The content of a partition, once all replicas are equal.
    fn read_all_replicas(&mut self, topic: &TopicRef, partition: u16) -> Vec<Bytes> {
        let shard = self.clients.shard(&topic.name, partition);
        let placement = self.sim.newest_meta().placement_of(shard).expect("every slot is placed").clone();
        let end = self.sim.time_us + HEALING_US;
        loop {
            let read = |r: hcube_metadata::Replica| {
                read_replica(&self.clients, &mut self.sim, topic, partition, r.node)
            };
            let mut contents: Vec<Vec<Bytes>> = placement.replicas().map(read).collect();
            if contents.windows(2).all(|pair| pair[0] == pair[1]) {
                return contents.swap_remove(0);
            }
            let lengths: Vec<usize> = contents.iter().map(Vec::len).collect();
            check!(
                "replicas are equal",
                self.sim.time_us < end,
                "{}/{partition} has {lengths:?} records; {}",
                topic.name,
                self.sim.describe(shard)
            );
            self.run_for(1_000_000);
        }
    }

    /// Replicas compare themselves in the background, so a request may be on its way at any instant.
    fn await_comparisons(&mut self) {
        for _ in 0..5 {
            if self.sim.pending_requests() > 0 {
                self.run_for(100_000);
            }
        }
    }

    /// Checks that cancelled polls end on all peers, including those to which they were forwarded.
    fn check_cancellation(&mut self) {
        const NAME: &str = "no request leaks";
        self.run_for(5_000_000);
        self.await_comparisons();
        check!(
            NAME,
            self.sim.pending_requests() == 0,
            "{} requests are still pending",
            self.sim.pending_requests()
        );
        let mut polls = Vec::new();
        let targets = self.sim.running_members();
        for number in 0..20 {
            let topic = self.clients.topics[number % 3].clone();
            let partition = u16::try_from(number / 3 % usize::from(PARTITIONS)).expect("small");
            let Some(at) = pick(&mut self.sim.streams.clients, &targets) else { return };
            let request = pull(&topic, partition, StartPosition::Latest, 20_000, None);
            polls.push((at, self.sim.send_request(at, request, 25_000)));
            // Polls of the same offset are coalesced.
            let followed = &self.clients.topics[0];
            let end = self.clients.subscriber_offsets(followed, 0)[0];
            let request = pull(followed, 0, StartPosition::Offset(end), 20_000, None);
            polls.push((at, self.sim.send_request(at, request, 25_000)));
        }
        self.run_for(500_000);
        check!(NAME, self.sim.pending_requests() > 0, "no poll is pending");
        for (at, id) in polls {
            self.sim.cancel(at, id);
        }
        self.run_for(1_000_000);
        self.await_comparisons();
        check!(
            NAME,
            self.sim.pending_requests() == 0,
            "{} cancelled polls are still pending",
            self.sim.pending_requests()
        );
    }

    fn report(&self) -> RunReport {
        let sim = &self.sim;
        RunReport {
            seed: self.scenario.seed,
            trace: sim.trace(),
            commits: self.clients.sum(|publisher| publisher.acknowledged_batches),
            kafka_batches: self.clients.sum(|publisher| publisher.kafka_batches),
            pipelined: self.clients.pipelined.iter().map(|publisher| publisher.acknowledged()).sum(),
            records: sim.invariants.acknowledged.count() as u64,
            elections: sim.invariants.leaders.elections,
            retries: self.clients.sum(|publisher| publisher.retries),
            lifecycles: self.clients.completed_lifecycles().iter().sum(),
            access_changes: self.clients.access.acknowledged,
            leases: self.clients.workers.leases,
            redeliveries: self.clients.workers.redeliveries,
            kafka_commits: self.clients.kafka_group.commits(),
            mixed_assignments: self.clients.kafka_group.mixed_assignments,
            durability_checks: self.clients.durability_checks,
            longest_path: self.clients.longest_path,
            coalesced_polls: sim.coalesced_polls(),
            moves: sim.invariants.placement.moves,
            configurations: sim.invariants.configurations.changes,
            joint: sim.invariants.configurations.joint,
            raises: u64::from(sim.level_was_raised()),
            peers: sim.newest_meta().members.len() as u64,
            events: sim.counters,
            operations: self.admin.counters,
            frames_lost: sim.network.lost,
            frames_repeated: sim.network.repeated,
            simulated_ms: sim.time_us / 1000,
        }
    }
}
