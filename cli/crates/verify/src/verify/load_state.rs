//! What the producers of a run have published, and the settings that they share.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::history::{AckedRecord, PlainAcks};
use super::outage::Acks;

/// Interval between two groups of records.
pub const TICK: Duration = Duration::from_millis(20);
/// Delivery timeout; longer than any fault.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// Size of a message value.
pub const VALUE_BYTES: usize = 100;
/// Maximum number of recorded error messages.
const FAILURES_MAX: usize = 20;

/// Outcome of publishing.
#[derive(Debug, Clone, Default)]
pub struct LoadResult {
    /// Number of records that were passed to a producer.
    pub sent: u64,
    pub acked: Vec<AckedRecord>,
    pub plain: PlainAcks,
    /// Times of the acknowledgements.
    pub acks: Acks,
    /// Number of records that were not acknowledged.
    pub unacknowledged: u64,
    /// The first errors.
    pub failures: Vec<String>,
    /// Why producers ended before the run.
    pub deaths: Vec<String>,
    /// When the producers were stopped, in milliseconds since the start.
    pub ended_ms: u64,
}

/// State that all producers of a run share.
#[derive(Debug)]
pub struct LoadState {
    begun: Instant,
    published: Mutex<LoadResult>,
    /// The number of the next producer.
    producers: AtomicU32,
}

impl LoadState {
    pub fn new(begun: Instant) -> Self {
        Self { begun, published: Mutex::default(), producers: AtomicU32::new(0) }
    }

    pub fn published(&self) -> MutexGuard<'_, LoadResult> {
        self.published.lock()
    }

    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The number of a new producer.
    pub fn new_producer(&self) -> u32 {
        self.producers.fetch_add(1, Ordering::Relaxed)
    }

    pub fn count_sent(&self) {
        self.published().sent += 1;
    }

    pub fn acknowledge(&self, acked: AckedRecord) {
        let mut published = self.published();
        // Read the clock under the lock, so that the times are ordered.
        let now = self.now_ms();
        published.acked.push(acked);
        published.acks.entry(acked.key).or_default().push(now);
    }

    pub fn fail(&self, why: String, records: u64) {
        let mut published = self.published();
        published.unacknowledged += records;
        if published.failures.len() < FAILURES_MAX {
            published.failures.push(why);
        }
    }
}
