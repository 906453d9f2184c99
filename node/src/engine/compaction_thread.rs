//! The thread that compacts by key. Nothing waits for it, so it yields the processor and the disk to all others.

use std::sync::mpsc::Receiver;
use std::time::Instant;

use hcube_broker::Event;
use hcube_broker::compaction::CompactionStep;
use hcube_log::disk::RealDisk;
use hcube_storage::Storage;

use super::io_throttle::IoThrottle;
use crate::inbox::CoreSender;

/// Executes steps until the core has ended.
pub(super) fn run(
    steps: &Receiver<CompactionStep>,
    storage: &Storage<RealDisk>,
    core: &CoreSender,
    throttle: &IoThrottle,
) {
    // On Linux, this applies to the thread only.
    #[cfg(target_os = "linux")]
    let _optional = rustix::process::setpriority_process(None, 10);
    for step in steps {
        let mut budget = throttle.begin();
        let mut write_began: Option<Instant> = None;
        let result = storage.compact(&step, |bytes| {
            if let Some(began) = write_began {
                budget.pause_after(began.elapsed());
            }
            write_began = (bytes > 0).then(Instant::now);
            !throttle.is_shut_down()
        });
        let (topic, partition) = step.partition;
        match &result {
            Ok(done) => {
                tracing::debug!(%topic, partition, chunks = done.replaced.len(), "compaction step finished")
            }
            Err(_) if throttle.is_shut_down() => {}
            Err(error) => tracing::warn!(%topic, partition, %error, "compaction failed"),
        }
        core.event(Event::Compacted(result));
    }
}
