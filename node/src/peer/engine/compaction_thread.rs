//! The thread that compacts by key. Nothing waits for it, so it yields the processor and the disk to all others.

use std::sync::mpsc::Receiver;

use hcube_log::disk::RealDisk;
use hcube_protocol::Event;
use hcube_protocol::compaction::CompactionStep;
use hcube_storage::Storage;

use super::io_scheduler::{IoScheduler, lower_priority};
use crate::peer::inbox::CoreSender;

/// Executes steps until the core has ended.
pub(super) fn run(
    steps: &Receiver<CompactionStep>,
    storage: &Storage<RealDisk>,
    core: &CoreSender,
    scheduler: &IoScheduler,
) {
    lower_priority();
    for step in steps {
        let result = storage.compact(&step, || !scheduler.is_shut_down());
        let (topic, partition) = step.partition;
        match &result {
            Ok(done) => {
                tracing::debug!(%topic, partition, chunks = done.replaced.len(), "compaction step finished")
            }
            Err(_) if scheduler.is_shut_down() => {}
            Err(error) => tracing::warn!(%topic, partition, %error, "compaction failed"),
        }
        core.event(Event::Compacted(result));
    }
}
