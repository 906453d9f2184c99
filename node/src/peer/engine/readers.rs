//! The threads that read from the disk.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hcube_consensus::Fetch;
use hcube_log::disk::RealDisk;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{Event, ReadError, ReadPlan, ReadToken};
use hcube_storage::Storage;
use parking_lot::{Condvar, Mutex};

use crate::peer::inbox::CoreSender;
use crate::peer::metrics::{Metrics, Queue};

/// A read is refused if it has waited for this long. Otherwise, an overloaded peer would only execute reads whose clients have
/// given up and sent another one. Subscriptions wait for two seconds.
const WAIT_MAX: Duration = Duration::from_millis(1_500);

/// How long a read waits at most until earlier results are no longer in use.
const MEMORY_WAIT: Duration = Duration::from_millis(500);
/// Smaller batches are not counted.
const COUNTED_BYTES_MIN: usize = 4 << 10;

#[derive(Debug)]
pub(super) enum ReadJob {
    /// Batches for a pull request.
    Read { token: ReadToken, plan: ReadPlan, queued_at: Instant },
    /// Entries for a follower that is far behind.
    Fetch(Fetch),
}

/// The job queue, shared by all reader threads.
#[derive(Debug, Clone)]
pub(super) struct ReadQueue {
    jobs: Arc<Mutex<Receiver<ReadJob>>>,
    metrics: Arc<Metrics>,
    results: Arc<ReadResults>,
    /// Memory for results that are in use.
    bytes_max: usize,
}

/// The batches that were read and are still in use.
#[derive(Debug, Default)]
struct ReadResults {
    bytes: Mutex<usize>,
    freed: Condvar,
}

/// A batch that is counted until the last reader has dropped it.
struct CountedBatch {
    batch: Bytes,
    results: Arc<ReadResults>,
}

impl AsRef<[u8]> for CountedBatch {
    fn as_ref(&self) -> &[u8] {
        &self.batch
    }
}

impl Drop for CountedBatch {
    fn drop(&mut self) {
        *self.results.bytes.lock() -= self.batch.len();
        self.results.freed.notify_all();
    }
}

impl ReadResults {
    /// Waits until there is memory, but not for long: its users may themselves wait for another read.
    fn wait(&self, bytes_max: usize) {
        self.freed.wait_while_for(&mut self.bytes.lock(), |bytes| *bytes > bytes_max, MEMORY_WAIT);
    }

    fn count(self: &Arc<Self>, batch: Bytes) -> Bytes {
        if batch.len() < COUNTED_BYTES_MIN {
            return batch;
        }
        *self.bytes.lock() += batch.len();
        Bytes::from_owner(CountedBatch { batch, results: Arc::clone(self) })
    }
}

impl ReadQueue {
    pub fn new(jobs: Receiver<ReadJob>, metrics: Arc<Metrics>, bytes_max: usize) -> Self {
        Self { jobs: Arc::new(Mutex::new(jobs)), metrics, results: Arc::default(), bytes_max }
    }

    fn read(&self, storage: &Storage<RealDisk>, plan: &ReadPlan) -> Result<Vec<StoredBatch>, ReadError> {
        self.results.wait(self.bytes_max);
        let mut batches = storage.read(plan)?;
        for stored in &mut batches {
            stored.batch = self.results.count(std::mem::take(&mut stored.batch));
        }
        Ok(batches)
    }

    /// Waits for the next job. Returns `None` once the core has ended.
    fn next(&self) -> Option<ReadJob> {
        // One thread waits for the channel, the others for the lock. Each job therefore wakes exactly one thread.
        let job = self.jobs.lock().recv().ok()?;
        self.metrics.dequeued(Queue::Reads);
        Some(job)
    }
}

/// Executes jobs until the core has ended.
pub(super) fn run(queue: &ReadQueue, storage: &Storage<RealDisk>, core: &CoreSender) {
    while let Some(job) = queue.next() {
        core.event(match job {
            ReadJob::Read { token, queued_at, .. } if queued_at.elapsed() > WAIT_MAX => {
                Event::ReadDone { token, result: Err(ReadError::Late) }
            }
            ReadJob::Read { token, plan, .. } => {
                Event::ReadDone { token, result: queue.read(storage, &plan) }
            }
            ReadJob::Fetch(fetch) => {
                let entries = storage.fetch(&fetch);
                Event::Fetched { shard: fetch.shard, token: fetch.token, entries }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use hcube_core::ids::TopicId;
    use hcube_log::{Config, Log};

    use super::*;
    use crate::peer::inbox::CoreInput;

    #[test]
    fn results_are_counted_until_the_last_reader_has_dropped_them() {
        let results = Arc::new(ReadResults::default());
        let batch = results.count(vec![7; COUNTED_BYTES_MIN].into());
        let part = batch.slice(1..3);
        drop(batch);
        assert_eq!((&part[..], *results.bytes.lock()), (&[7, 7][..], COUNTED_BYTES_MIN));
        drop(part);
        assert_eq!(*results.bytes.lock(), 0);
    }

    #[test]
    fn reads_whose_clients_have_probably_given_up_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(dir.path()).unwrap();
        let config = Config { segment_bytes: 64 << 10, sealed_segments_target: 1 };
        let storage = Storage::new(disk.clone(), Log::open(disk, config).unwrap().0.reader());
        let metrics = Arc::new(Metrics::new());
        let (core, mut events) = CoreSender::new(Arc::clone(&metrics));
        let (jobs, queue) = mpsc::channel();
        for (token, waited) in [(1, 2 * WAIT_MAX), (2, Duration::ZERO)] {
            let plan = ReadPlan {
                partition: (TopicId(1), 0),
                from: 0,
                log_start: 0,
                timestamp_ms: 0,
                max_bytes: 1,
                max_records: 1,
                keeps_holes: false,
                sources: Vec::new(),
                filter: Default::default(),
            };
            let queued_at = Instant::now().checked_sub(waited).unwrap();
            jobs.send(ReadJob::Read { token: ReadToken::Call(token), plan, queued_at }).unwrap();
        }
        drop(jobs);
        run(&ReadQueue::new(queue, metrics, 1 << 20), &storage, &core);
        let mut is_refused = || match events.try_recv().unwrap() {
            CoreInput::Event(Event::ReadDone { result, .. }) => result == Err(ReadError::Late),
            other => panic!("{other:?}"),
        };
        assert!(is_refused() && !is_refused());
    }
}
