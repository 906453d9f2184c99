//! Measures the publishes that this peer leads. The leader of the metadata shard collects the reports of all members, and proposes
//! the moves that [`LoadBalancer`] decides.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::load::{LoadBalancer, LoadReport, PartitionLoad, SlotLoad, Traffic};
use hcube_core::meta::Change;

use super::Peer;
use super::calls::{Call, Origin};
use crate::Now;
use crate::command::PartitionId;
use crate::request::{Answer, Error, Request};

/// Measurements in a report, and between two samples.
const MEASUREMENTS: usize = 6;
/// Limit of the partitions in a report.
const PARTITIONS_MAX: usize = 16;
/// Timeout of a request for a report, in milliseconds.
const TIMEOUT_MS: u64 = 5_000;

/// The publishes since a time.
#[derive(Debug)]
struct Measurement {
    since_ms: u64,
    partitions: BTreeMap<(ShardId, PartitionId), Traffic>,
}

#[derive(Debug)]
pub(super) struct LoadMeter {
    running: Measurement,
    /// Oldest first.
    complete: VecDeque<Measurement>,
    /// The reports for the next sample.
    reports: BTreeMap<NodeId, LoadReport>,
    balancer: LoadBalancer,
}

impl Measurement {
    fn new(now: Now) -> Self {
        Self { since_ms: now.mono_ms, partitions: BTreeMap::new() }
    }
}

impl LoadMeter {
    pub fn new(now: Now) -> Self {
        Self {
            running: Measurement::new(now),
            complete: VecDeque::new(),
            reports: BTreeMap::new(),
            balancer: LoadBalancer::default(),
        }
    }

    /// Counts a batch.
    pub fn count(&mut self, shard: ShardId, partition: PartitionId, bytes: usize) {
        *self.running.partitions.entry((shard, partition)).or_default() +=
            Traffic { batches: 1, bytes: bytes as u64 };
    }

    /// The complete measurements, converted to a minute.
    fn traffic(&self) -> BTreeMap<(ShardId, PartitionId), Traffic> {
        let mut sums = BTreeMap::<_, Traffic>::new();
        for (key, traffic) in self.complete.iter().flat_map(|measurement| &measurement.partitions) {
            *sums.entry(*key).or_default() += *traffic;
        }
        let took_ms =
            self.complete.front().map_or(0, |first| self.running.since_ms.saturating_sub(first.since_ms));
        for Traffic { batches, bytes } in sums.values_mut() {
            [*batches, *bytes] =
                [*batches, *bytes].map(|count| count.saturating_mul(60_000) / took_ms.max(1));
        }
        sums
    }
}

impl Peer {
    pub(super) fn tick_load(&mut self) {
        if !self.ticks.is_multiple_of(self.config.load_ticks) {
            return;
        }
        let load = &mut self.load;
        load.complete.push_back(std::mem::replace(&mut load.running, Measurement::new(self.now)));
        load.complete.drain(..load.complete.len().saturating_sub(MEASUREMENTS));
        if !self.is_ready_leader(ShardId::META)
            || self.meta.feature_level < feature::BALANCING
            || self.meta.balancing.is_off
        {
            self.load.reports.clear();
            self.load.balancer = LoadBalancer::default();
            return;
        }
        // The reports have the time of one measurement to arrive.
        match self.ticks / self.config.load_ticks % MEASUREMENTS as u64 {
            0 => self.request_loads(),
            1 => self.balance_by_load(),
            _ => {}
        }
    }

    fn request_loads(&mut self) {
        self.load.reports.clear();
        for node in self.meta.members.keys().copied().collect::<Vec<_>>() {
            self.cancel(Origin::Load(node));
            let deadline_ms = self.now.mono_ms + TIMEOUT_MS;
            self.start_call(Call::new(
                Origin::Load(node),
                Request::NodeLoad { node },
                deadline_ms,
                vec![self.vertex],
            ));
        }
    }

    pub(super) fn load_reported(&mut self, node: NodeId, result: Result<Answer, Error>) {
        if let Ok(Answer::NodeLoad(report)) = result {
            self.load.reports.insert(node, report);
        }
    }

    fn balance_by_load(&mut self) {
        self.load.balancer.observe(&self.meta, &std::mem::take(&mut self.load.reports));
        // The goals of the planner come first.
        if self.membership.rebalancer.is_idle(&self.meta)
            && let Some(change) = self.load.balancer.next(&self.meta, self.config.busy_load, self.now.wall_ms)
        {
            self.report(ShardId::META, Change::MoveByLoad { epoch: self.meta.epoch, change });
        }
    }

    pub(super) fn load_report(&self) -> LoadReport {
        let mut slots = BTreeMap::<ShardId, (u64, Traffic)>::new();
        for (shard, replica) in &self.slots {
            slots.entry(*shard).or_default().0 =
                replica.slot.partitions().map(|(_, state)| state.remaining_bytes()).sum();
        }
        let mut partitions = Vec::new();
        for ((shard, (topic, partition)), traffic) in self.load.traffic() {
            slots.entry(shard).or_default().1 += traffic;
            partitions.push(PartitionLoad { topic, partition, traffic });
        }
        partitions.sort_by_key(|load| Reverse(load.traffic.load()));
        partitions.truncate(PARTITIONS_MAX);
        let slot =
            |(shard, (bytes, traffic)): (ShardId, _)| Some(SlotLoad { slot: shard.slot()?, bytes, traffic });
        LoadReport {
            disk: self
                .disk_space
                .map(|space| (space.total_bytes.saturating_sub(space.free_bytes), space.total_bytes)),
            slots: slots.into_iter().filter_map(slot).collect(),
            partitions,
        }
    }
}
