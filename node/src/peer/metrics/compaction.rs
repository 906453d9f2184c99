//! Metrics of the compaction by key.

use std::sync::atomic::Ordering::Relaxed;

use hcube_broker::Status;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Default)]
pub(super) struct CompactionMetrics {
    passes: Counter,
    failures: Counter,
    removed_messages: Counter,
    removed_bytes: Counter,
    behind_seconds: Gauge,
}

impl CompactionMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register("compaction_passes", "Completed passes over a partition, to compact it or to clear aborted messages", self.passes.clone());
        r.register("compaction_failures", "Passes that failed; the log of the peer has the cause", self.failures.clone());
        r.register("compaction_removed_messages", "Replaced messages, expired tombstones and aborted messages that were removed", self.removed_messages.clone());
        r.register_with_unit("compaction_removed", "Size of the removed messages", Unit::Bytes, self.removed_bytes.clone());
        r.register_with_unit("compaction_behind", "How long a compaction or an erasure has been due on this peer; the longest of them", Unit::Seconds, self.behind_seconds.clone());
    }

    pub fn update(&self, Status { compactions, compaction_behind_ms, .. }: &Status) {
        self.passes.inner().store(compactions.passes, Relaxed);
        self.failures.inner().store(compactions.failures, Relaxed);
        self.removed_messages.inner().store(compactions.removed_records, Relaxed);
        self.removed_bytes.inner().store(compactions.removed_bytes, Relaxed);
        self.behind_seconds.set((compaction_behind_ms / 1000).cast_signed());
    }
}
