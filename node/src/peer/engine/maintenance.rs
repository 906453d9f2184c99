//! The thread that writes, receives and removes sorted files.
//!
//! A failed sync of a sorted file is not fatal, unlike one of the log. The file is deleted: nothing refers to it yet,
//! and its records still exist in their old place.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use hcube_log::SortedFileId;
use hcube_log::buffers::BUFFERS;
use hcube_log::disk::RealDisk;
use hcube_log::schedule::DiskShare;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{Event, Flush, Flushed, PartitionId};
use hcube_storage::Storage;

use super::io_scheduler::IoScheduler;
use crate::peer::inbox::CoreSender;
use crate::peer::metrics::{Metrics, Queue};

/// After this long without jobs, the thread frees buffers, and looks for pinned log segments that are mostly unused.
const IDLE_AFTER: Duration = Duration::from_millis(500);

/// A job, executed in order.
#[derive(Debug)]
pub(super) enum MaintenanceJob {
    /// Write a sorted file.
    Flush(Flush),
    /// Append records from another replica to a sorted file.
    Receive { file: SortedFileId, partition: PartitionId, batches: Vec<StoredBatch>, is_last: bool },
    /// Remove sorted files.
    Remove(Vec<SortedFileId>),
}

pub(super) struct MaintenanceThread {
    pub jobs: Receiver<MaintenanceJob>,
    pub storage: Arc<Storage<RealDisk>>,
    pub core: CoreSender,
    pub metrics: Arc<Metrics>,
    pub scheduler: Arc<IoScheduler>,
}

impl MaintenanceThread {
    /// Executes jobs until the core has ended.
    pub fn run(self) {
        loop {
            match self.jobs.recv_timeout(IDLE_AFTER) {
                Ok(job) => self.execute(job),
                Err(RecvTimeoutError::Timeout) => {
                    BUFFERS.trim();
                    self.report_underused_segment();
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn execute(&self, job: MaintenanceJob) {
        self.metrics.dequeued(Queue::Maintenance);
        if !matches!(job, MaintenanceJob::Flush(_)) {
            self.scheduler.end_urgent();
        }
        match job {
            MaintenanceJob::Flush(flush) => self.flush(flush),
            MaintenanceJob::Receive { file, partition, batches, is_last } => {
                let result = self.storage.receive(file, partition, batches, is_last);
                if let Err(error) = &result {
                    tracing::warn!(shard = %file.shard, %error, "cannot store records received from another replica");
                    // The retries would keep this thread from ever being idle.
                    self.report_underused_segment();
                }
                self.core.event(Event::Received { file, result });
            }
            MaintenanceJob::Remove(files) => {
                if let Err(error) = self.storage.remove(&files) {
                    tracing::warn!(%error, "cannot remove sorted files; the next start will retry");
                }
            }
        }
    }

    fn flush(&self, flush: Flush) {
        let (shard, merged) = (flush.shard, flush.merged.len());
        // A compaction waits for the merges of its slot.
        self.scheduler.enter(if merged == 0 { DiskShare::Steady } else { DiskShare::Spare });
        let result = self.storage.flush(flush);
        self.scheduler.enter(DiskShare::Spare);
        match &result {
            Ok(Flushed { file, state, .. }) => {
                let (bytes, state_bytes) = (file.map_or(0, |file| file.bytes), state.len());
                tracing::debug!(%shard, bytes, merged, state_bytes, "flush finished");
            }
            Err(error) => {
                tracing::warn!(%shard, merged, %error, "flush failed");
                self.report_underused_segment();
            }
        }
        self.core.event(Event::Flushed { shard, result });
    }

    fn report_underused_segment(&self) {
        match self.storage.take_underused_segment() {
            Ok(None) => {}
            Ok(Some(file)) => self.core.event(Event::UnderusedSegment(file)),
            Err(error) => tracing::warn!(%error, "cannot list the sorted files"),
        }
    }
}
