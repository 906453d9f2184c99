//! Measures the publishes that this peer leads.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use hcube_core::ids::ShardId;
use hcube_core::load::Traffic;
use hcube_metadata::load::{LoadReport, PartitionLoad, SlotLoad};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::{Now, PartitionId};

use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Measurements in a report, and between two samples.
pub(crate) const MEASUREMENTS: usize = 6;
/// Limit of the partitions in a report.
const PARTITIONS_MAX: usize = 16;

/// The publishes since a time.
#[derive(Debug)]
struct Measurement {
    since_ms: u64,
    partitions: BTreeMap<(ShardId, PartitionId), Traffic>,
}

#[derive(Debug)]
pub(crate) struct LoadMeter {
    running: Measurement,
    /// Oldest first.
    complete: VecDeque<Measurement>,
}

impl Measurement {
    fn new(now: Now) -> Self {
        Self { since_ms: now.mono_ms, partitions: BTreeMap::new() }
    }
}

impl LoadMeter {
    pub fn new(now: Now) -> Self {
        Self { running: Measurement::new(now), complete: VecDeque::new() }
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

    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match notice {
            PeerNotice::Tick if cx.env.ticks.is_multiple_of(cx.env.config.load_ticks) => {
                self.complete.push_back(std::mem::replace(&mut self.running, Measurement::new(cx.env.now)));
                self.complete.drain(..self.complete.len().saturating_sub(MEASUREMENTS));
            }
            PeerNotice::Applied { shard, command: SlotCommand::Publish { partition, batch, .. }, .. }
                if cx.replicas.slots()[shard].leadership.ready =>
            {
                self.count(*shard, *partition, batch.len())
            }
            _ => {}
        }
    }

    pub fn load_report(&self, cx: &Context<'_>) -> LoadReport {
        let mut slots = BTreeMap::<ShardId, (u64, Traffic)>::new();
        for (shard, replica) in cx.replicas.slots().iter() {
            slots.entry(*shard).or_default().0 = replica.slot.local_and_remote_bytes().0;
        }
        let mut partitions = Vec::new();
        for ((shard, (topic, partition)), traffic) in self.traffic() {
            slots.entry(shard).or_default().1 += traffic;
            partitions.push(PartitionLoad { topic, partition, traffic });
        }
        partitions.sort_by_key(|load| Reverse(load.traffic.load()));
        partitions.truncate(PARTITIONS_MAX);
        let slot =
            |(shard, (bytes, traffic)): (ShardId, _)| Some(SlotLoad { slot: shard.slot()?, bytes, traffic });
        LoadReport {
            disk: cx
                .env
                .disk_space
                .map(|space| (space.total_bytes.saturating_sub(space.free_bytes), space.total_bytes)),
            slots: slots.into_iter().filter_map(slot).collect(),
            partitions,
        }
    }
}
