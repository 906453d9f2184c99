//! Metrics of this peer's disk: space, damage and repairs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use hcube_protocol::request::NodeReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::series::{GaugeSeries, OptionalGauge};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct PartitionLabels {
    topic: String,
    partition: u16,
}

#[derive(Debug, Default)]
pub(crate) struct DiskMetrics {
    free: OptionalGauge,
    size: OptionalGauge,
    found: Counter,
    repaired: Counter,
    fetched: Counter,
    waiting: Gauge,
    differing: Gauge,
    old_disks: Counter,
    lost: GaugeSeries<PartitionLabels>,
    scrubbed: OptionalGauge,
}

impl DiskMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register_with_unit("disk_free", "Free space of the file system with the data directory; missing while it is unknown", Unit::Bytes, self.free.clone());
        r.register_with_unit("disk_size", "Used and free space of the file system with the data directory", Unit::Bytes, self.size.clone());
        r.register("damage_found", "Damaged files that this peer has found; its log counts as one file", self.found.clone());
        r.register("damage_repaired", "Damaged files that this peer has repaired", self.repaired.clone());
        r.register_with_unit("damage_fetched", "Data fetched from other replicas for repairs", Unit::Bytes, self.fetched.clone());
        r.register("damaged_files", "Damaged files that wait for their repair", self.waiting.clone());
        r.register("differing_replicas", "Replicas of this peer that differ from those of other peers", self.differing.clone());
        r.register("old_disks", "Times that this peer has noticed that its disk went back in time", self.old_disks.clone());
        r.register("lost_offsets", "Offsets of which no replica has a good copy, in the first 16 ranges of this peer", self.lost.clone());
        r.register_with_unit("scrub_completion_time", "When this peer last completed a check of all its files, since 1970", Unit::Seconds, self.scrubbed.clone());
    }

    pub fn update(&self, report: &NodeReport) {
        let space = report.disk.and_then(|disk| disk.space);
        self.free.replace(space.map(|space| ([], space.free_bytes)));
        self.size.replace(space.map(|space| ([], space.total_bytes)));
        let damage = &report.damage;
        for (counter, value) in [
            (&self.found, damage.found),
            (&self.repaired, damage.repaired),
            (&self.fetched, damage.fetched_bytes),
            (&self.old_disks, damage.recovery.old_disks),
        ] {
            counter.inner().fetch_max(value, Ordering::Relaxed);
        }
        self.waiting.set(damage.waiting.cast_signed());
        self.differing.set(damage.recovery.differing_replicas.cast_signed());
        self.scrubbed.replace(damage.scrub.completed_ms.map(|ms| ([], ms / 1000)));
        let mut lost = BTreeMap::<PartitionLabels, u64>::new();
        for records in &damage.lost {
            let labels = PartitionLabels { topic: records.topic.clone(), partition: records.partition };
            *lost.entry(labels).or_default() += records.end - records.first;
        }
        self.lost.replace(lost);
    }
}
