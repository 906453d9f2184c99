//! The run of a compacted topic. Beside the usual faults, peers are away for longer than tombstones stay.

use hcube_core::consumer_group::{GroupOrder, GroupSettings};
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::setting_names::{CLEANUP_POLICY, COMPACTED, LAG_MAX, TOMBSTONE_RETENTION};
use hcube_core::topic::slot_of;
use hcube_protocol::request::{StartPosition, TopicRef};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::{Answer, Error, Request};

use super::single_topic::{
    ClientRequests, FaultPhase, SLOTS, cluster, create_topic, round_us, wait_for_reply,
};
use super::{HEALING_US, Scenario, restart_machines};
use crate::admin::Administrator;
use crate::clients::keyed::{HoleConsumer, KeyReader, KeyWriter, KeyedClient, KeyedContext};
use crate::clients::watcher::TableWatcher;
use crate::clients::{pull, send_until_ok};
use crate::convergence::differences;
use crate::invariants::tables::{self, Records, TOMBSTONE_MS, TableHistory};
use crate::invariants::{check, erased, violated};
use crate::report::CompactionReport;
use crate::simulation::Simulation;
use crate::streams::pick;

const PARTITIONS: u16 = 3;
const TIMEOUT_MS: u32 = 700;
const ERASURE_INTERVAL_MS: u64 = 6_000;

/// Runs a scenario with a compacted topic.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_compacted(scenario: &Scenario) -> CompactionReport {
    let mut run = CompactedRun::new(scenario);
    run.chaos(scenario);
    run.heal();
    run.check()
}

struct CompactedRun {
    sim: Simulation,
    admin: Administrator,
    topic: TopicRef,
    /// With their partitions.
    clients: Vec<(u16, KeyedClient)>,
    requests: ClientRequests,
    watcher: TableWatcher,
    histories: Vec<TableHistory>,
}

impl CompactedRun {
    fn new(scenario: &Scenario) -> Self {
        let mut sim = cluster(scenario, |config| {
            config.retention_ticks = 3;
            config.erasure_interval_ms = ERASURE_INTERVAL_MS;
        });
        sim.keeps_pinned_segments = scenario.seed % 3 == 1;
        let lag_ms = pick(&mut sim.streams.shape, &["100", "1000", "4000"]).unwrap_or_default();
        let tombstone_ms = TOMBSTONE_MS.to_string();
        let annotations = [
            (CLEANUP_POLICY, "compact"),
            (COMPACTED, "true"),
            (LAG_MAX, lag_ms),
            (TOMBSTONE_RETENTION, &tombstone_ms),
        ];
        let topic = create_topic(&mut sim, "table", PARTITIONS, &annotations);
        let mut clients = Vec::new();
        for (number, order) in [GroupOrder::Partition, GroupOrder::None].into_iter().enumerate() {
            let settings =
                Some(GroupSettings { order, lease_ms: 1_500, attempts: 1_000, backoff_ms: vec![100] });
            let name = format!("group-{number}").parse().expect("a valid name");
            let put = Request::PutGroup { topic: topic.name.clone(), id: topic.id, name, settings };
            let Answer::Topic(changed) = send_until_ok(&mut sim, &put) else {
                violated("responses are correct", "no group")
            };
            for partition in 0..PARTITIONS {
                clients.push((partition, KeyedClient::Writer(KeyWriter::new(number as u64))));
                clients.push((partition, KeyedClient::Reader(KeyReader::default())));
                clients
                    .push((partition, KeyedClient::Consumer(HoleConsumer::new(changed.groups[number].id))));
            }
        }
        let histories = (0..PARTITIONS).map(|_| TableHistory::default()).collect();
        Self {
            sim,
            admin: Administrator::default(),
            topic,
            clients,
            requests: ClientRequests::new(TIMEOUT_MS),
            watcher: TableWatcher::default(),
            histories,
        }
    }

    fn shard(&self, partition: u16) -> ShardId {
        slot_of(&self.topic.name, partition, SLOTS).into()
    }

    /// The state of a partition on each running peer that has it.
    fn states(&self, partition: u16) -> impl Iterator<Item = &PartitionState> {
        let (shard, id) = (self.shard(partition), (self.topic.id, partition));
        self.sim.machines.iter().filter_map(move |machine| machine.peer()?.slot(shard)?.partition(id))
    }

    fn client(&mut self, number: usize) -> (&mut KeyedClient, KeyedContext<'_>) {
        let (partition, client) = &mut self.clients[number];
        let history = &mut self.histories[usize::from(*partition)];
        let (rng, now_us) = (&mut self.sim.streams.clients, self.sim.time_us);
        (client, KeyedContext { topic: &self.topic, partition: *partition, history, rng, now_us })
    }

    /// Sends a request for each idle client.
    fn send_all(&mut self, targets: &[usize], writes: bool) {
        for number in self.requests.idle_clients(self.clients.len(), self.sim.time_us) {
            self.send(number, targets, writes);
        }
        if let Some(at) = pick(&mut self.sim.streams.clients, targets) {
            self.watch(at);
        }
    }

    /// Watches as a consumer that has read all that this machine has.
    fn watch(&mut self, at: usize) {
        let state = |partition| {
            self.sim.machines[at].peer()?.slot(self.shard(partition))?.partition((self.topic.id, partition))
        };
        let offsets = (0..PARTITIONS)
            .map(|partition| state(partition).map_or(0, PartitionState::next_offset))
            .collect();
        self.watcher.observe_ends(self.sim.time_us, self.histories.iter().map(TableHistory::end).collect());
        self.watcher.send(&mut self.sim, at, &self.topic, offsets);
    }

    fn send(&mut self, number: usize, targets: &[usize], writes: bool) {
        let (client, mut context) = self.client(number);
        let Some((request, at)) = client.request(&mut context, writes).zip(pick(context.rng, targets)) else {
            return;
        };
        self.requests.send(&mut self.sim, number, at, request);
    }

    fn run_for(&mut self, us: u64) {
        let until = self.sim.time_us + us;
        while self.sim.step(until) {
            for partition in 0..PARTITIONS {
                for decision in
                    self.states(partition).map(|state| state.compaction().decision).collect::<Vec<_>>()
                {
                    self.histories[usize::from(partition)].observe_decision(decision, self.sim.time_us);
                }
            }
            self.watcher.check_responses(&mut self.sim);
            for (id, reply) in std::mem::take(&mut self.sim.replies) {
                match (self.requests.remove(id), reply.result) {
                    (Some((number, sent_us)), Ok(answer)) => {
                        let (client, mut context) = self.client(number);
                        client.handle_answer(&mut context, sent_us, answer);
                    }
                    (Some(_), Err(error)) => check!(
                        "responses are correct",
                        error.is_transient() || error == Error::StateFull,
                        "a request failed: {error}"
                    ),
                    (None, result) => _ = self.admin.handle_result(&mut self.sim, id, result),
                }
            }
        }
    }

    fn chaos(&mut self, scenario: &Scenario) {
        let mut phase = FaultPhase::new(&self.sim, scenario, 5_000 * TOMBSTONE_MS);
        while let Some(targets) = phase.next_round(&mut self.sim, &mut self.admin, &self.topic) {
            self.send_all(&targets, true);
            let us = round_us(&mut self.sim);
            self.run_for(us);
        }
    }

    /// Ends the faults, and waits until all is compacted and consumed.
    fn heal(&mut self) {
        self.sim.heal();
        self.admin.finish(&self.sim);
        let end = self.sim.time_us + HEALING_US;
        loop {
            restart_machines(&mut self.sim, &mut self.admin);
            let mut open = differences(&self.sim);
            open.extend((0..PARTITIONS).filter_map(|partition| self.unfinished(partition)));
            if open.is_empty() && self.admin.unfinished().is_empty() {
                return;
            }
            check!("the cluster recovers", self.sim.time_us < end, "{open:?}; {:?}", self.admin.unfinished());
            let targets = self.sim.running_members();
            self.send_all(&targets, false);
            self.admin.run(&mut self.sim, &targets);
            self.run_for(100_000);
        }
    }

    fn unfinished(&self, partition: u16) -> Option<String> {
        let clients = || self.clients.iter().filter(|(of, _)| *of == partition).map(|(_, client)| client);
        if clients().any(KeyedClient::is_writing) {
            return Some(format!("a publish to partition {partition} is not acknowledged"));
        }
        let (shard, end) = (self.shard(partition), self.histories[usize::from(partition)].end());
        // After a jump of the clocks, nothing counts as old for a day.
        let may_wait = self.sim.counters.wrong_clocks > 0;
        let is_done = |state: &PartitionState| {
            let decision = state.compaction().decision;
            let is_decided = may_wait || (decision.below, decision.horizon) == (end, end.saturating_sub(1));
            let is_consumed = |client: &KeyedClient| match client {
                KeyedClient::Consumer(consumer) => {
                    state.group(consumer.group).map_or(0, |group| group.oldest_unfinished()) == end
                }
                _ => true,
            };
            is_decided && !state.has_compaction_work() && clients().all(is_consumed)
        };
        let peers = self.sim.running_members().into_iter().filter_map(|at| self.sim.machines[at].peer());
        let mut states = peers.filter_map(|peer| peer.slot(shard)?.partition((self.topic.id, partition)));
        let behind = states.find(|state| !is_done(state))?;
        Some(format!(
            "partition {partition} ends at {end}: {:?}, {:?}",
            behind.compaction(),
            behind.groups().collect::<Vec<_>>()
        ))
    }

    fn check(mut self) -> CompactionReport {
        let mut report = CompactionReport::default();
        for partition in 0..PARTITIONS {
            self.histories[usize::from(partition)].check();
            let survivors = self.check_replicas(partition);
            for (_, client) in self.clients.iter().filter(|(of, _)| *of == partition) {
                let KeyedClient::Consumer(consumer) = client else { continue };
                let missed = survivors
                    .iter()
                    .map(|(offset, _)| offset)
                    .find(|offset| !consumer.delivered.contains(offset));
                check!(
                    "consumer groups finish every record",
                    missed.is_none(),
                    "record {missed:?} was never delivered"
                );
            }
            let history = &self.histories[usize::from(partition)];
            report.records += history.end();
            report.removed += history.end() - survivors.len() as u64;
            report.tables += history.tables() as u64;
        }
        self.check_erased();
        CompactionReport {
            trace: self.sim.trace(),
            events: self.sim.counters,
            caught_up: self.watcher.caught_up,
            ..report
        }
    }

    /// Waits until no member has a removed value in any file.
    fn check_erased(&mut self) {
        let removed = self.histories.iter().flat_map(TableHistory::removed);
        let removed = removed.flat_map(|record| erased::names(&record.value)).collect();
        let end = self.sim.time_us + 3_000 * ERASURE_INTERVAL_MS;
        loop {
            let mut members = self.sim.running_members().into_iter();
            let found =
                members.find_map(|at| Some((at, erased::find(&self.sim.machines[at].disk, &removed)?)));
            let Some((at, (path, name))) = found else { return };
            check!(
                "removed values leave all files",
                self.sim.time_us < end,
                "machine {at} has {name} in {path}"
            );
            self.run_for(2_000_000);
        }
    }

    /// Waits until each replica has exactly the records that the decision leaves, and counts them right. Returns those.
    fn check_replicas(&mut self, partition: u16) -> Records {
        let placement =
            self.sim.newest_meta().placement_of(self.shard(partition)).expect("every slot is placed").clone();
        let end = self.sim.time_us + HEALING_US / 8;
        loop {
            let contents: Vec<_> =
                placement.replicas().map(|replica| self.read_replica(partition, replica.node)).collect();
            self.run_for(1_000);
            let survivors = self.histories[usize::from(partition)].survivors();
            let counted = |at: usize| {
                // A repair divides the holes of a chunk by an estimate, and a later pass may count only one part again.
                let machine = Some(&self.sim.machines[at]).filter(|machine| !machine.was_injured)?;
                let slot = machine.peer()?.slot(self.shard(partition))?;
                Some(slot.partition((self.topic.id, partition))?.messages(&(0..u64::MAX)))
            };
            let counts: Vec<u64> = self.sim.running_members().into_iter().filter_map(counted).collect();
            let wrong = contents.iter().find(|content| content.as_ref() != Some(&survivors));
            if wrong.is_none() && counts.iter().all(|count| *count == survivors.len() as u64) {
                return survivors;
            }
            let offsets = |records: &Records| records.iter().map(|(offset, _)| *offset).collect::<Vec<_>>();
            check!(
                if wrong.is_some() { "compacted replicas are equal" } else { "counts of messages are true" },
                self.sim.time_us < end,
                "partition {partition} has {:?} instead of {:?}, and the counts {counts:?}",
                wrong.map(|wrong| wrong.as_ref().map(offsets)),
                offsets(&survivors)
            );
            self.run_for(1_000_000);
        }
    }

    /// All records of one replica. `None` if a read fails.
    fn read_replica(&mut self, partition: u16, node: NodeId) -> Option<Records> {
        let (mut all, mut next) = (Vec::new(), 0);
        loop {
            let request = pull(&self.topic, partition, StartPosition::Offset(next), 0, Some(node));
            let id = self.sim.send_request(self.sim.machine_of_node(node)?, request, TIMEOUT_MS);
            let Ok(Answer::Pulled { batches, .. }) = wait_for_reply(&mut self.sim, id, 1_000_000)? else {
                return None;
            };
            let (records, end) = tables::records(next, &batches);
            if end == next {
                return Some(all);
            }
            all.extend(records);
            next = end;
        }
    }
}
