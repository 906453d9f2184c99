//! Busy time of the two threads that all messages of a peer pass through.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

type SecondsCounter = Counter<f64, AtomicU64>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ThreadLabel {
    /// `core` or `log`.
    thread: &'static str,
}

#[derive(Debug)]
pub(crate) struct ThreadMetrics {
    all: Family<ThreadLabel, SecondsCounter>,
    pub core: SecondsCounter,
    pub log: SecondsCounter,
}

impl Default for ThreadMetrics {
    fn default() -> Self {
        let all = Family::<ThreadLabel, SecondsCounter>::default();
        let core = all.get_or_create_owned(&ThreadLabel { thread: "core" });
        let log = all.get_or_create_owned(&ThreadLabel { thread: "log" });
        Self { all, core, log }
    }
}

impl ThreadMetrics {
    #[rustfmt::skip] // One metric a line.
    pub(super) fn register(&self, r: &mut Registry) {
        r.register_with_unit("thread_busy", "Time in which the core thread or the log thread did not wait for work, by thread; that of the log includes its syncs", Unit::Seconds, self.all.clone());
    }
}
