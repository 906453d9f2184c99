//! Throttles the writes of background maintenance.
//!
//! Nothing waits for sorted files, but every client waits for a sync of the log. Such a sync takes long if the disk's queue
//! is full of maintenance writes. While the log is busy, maintenance therefore writes only a little faster than the log
//! grows. Its reads are not throttled: a short burst meets fewer publishes.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes per second that maintenance may always write, however slowly the log grows.
const FLOOR_PER_S: u64 = 4 << 20;
/// Additional allowance, in percent of the bytes written to the log. Above 100, so that maintenance can catch up.
const SHARE_PERCENT: u64 = 125;
/// Bytes that maintenance may write ahead of its allowance.
const BURST: u64 = 256 << 10;
/// Bytes between two checks of the allowance.
const CHECK_EVERY: u64 = 64 << 10;
const SLEEP: Duration = Duration::from_millis(4);
/// The log is idle after this long without writes.
const IDLE_AFTER: Duration = Duration::from_millis(100);
/// The pause after an operation on the disk, as a multiple of its duration.
const PAUSE_RATIO: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// A shorter operation has not reached the disk.
const BUFFERED_MAX: Duration = Duration::from_micros(100);

/// I/O load, shared by the log and maintenance threads.
#[derive(Debug, Default)]
pub(super) struct IoThrottle {
    /// Total bytes written to the log.
    log_bytes: AtomicU64,
    /// A sync of the log is in progress.
    syncing: AtomicBool,
    disabled: AtomicBool,
    shutdown: AtomicBool,
    /// Jobs with a waiting client that are queued behind the current one.
    urgent_jobs: AtomicUsize,
}

impl IoThrottle {
    /// Sets the total number of bytes written to the log.
    pub fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Relaxed);
    }

    pub fn set_syncing(&self, syncing: bool) {
        self.syncing.store(syncing, Relaxed);
    }

    /// Disables throttling, because maintenance must free disk space.
    pub fn set_disabled(&self, disabled: bool) {
        self.disabled.store(disabled, Relaxed);
    }

    /// Counts a queued job that cannot wait. Running jobs are not throttled until [`IoThrottle::end_urgent`].
    pub fn begin_urgent(&self) {
        self.urgent_jobs.fetch_add(1, Relaxed);
    }

    pub fn end_urgent(&self) {
        self.urgent_jobs.fetch_sub(1, Relaxed);
    }

    /// Disables throttling for good: the process waits for running jobs.
    pub fn shut_down(&self) {
        self.shutdown.store(true, Relaxed);
    }

    pub fn is_shut_down(&self) -> bool {
        self.shutdown.load(Relaxed)
    }

    pub fn is_disabled(&self) -> bool {
        self.disabled.load(Relaxed) || self.is_shut_down()
    }

    /// Starts the budget of a job.
    pub fn begin(&self) -> WriteBudget<'_> {
        let start = (Instant::now(), self.log_bytes.load(Relaxed));
        WriteBudget { throttle: self, start, last_busy: start, written: 0, checked: 0 }
    }
}

/// The write budget of one maintenance job.
#[derive(Debug)]
pub(super) struct WriteBudget<'p> {
    throttle: &'p IoThrottle,
    /// Time and log size at the start of the budget.
    start: (Instant, u64),
    /// Time and log size when the log was last seen busy.
    last_busy: (Instant, u64),
    /// Bytes since the start of the budget.
    written: u64,
    /// Value of `written` at the last check.
    checked: u64,
}

impl WriteBudget<'_> {
    /// Blocks until `bytes` more bytes may be written.
    pub fn acquire(&mut self, bytes: u64) {
        self.written += bytes;
        if self.written < self.checked + CHECK_EVERY {
            return;
        }
        self.checked = self.written;
        while !self.may_write(Instant::now()) {
            thread::sleep(SLEEP);
        }
    }

    /// Leaves the disk to a busy log after an operation of this duration. For jobs whose size does not follow that of the log.
    pub fn pause_after(&mut self, took: Duration) {
        thread::sleep(self.pause(Instant::now(), took));
    }

    fn pause(&mut self, now: Instant, took: Duration) -> Duration {
        let is_idle = self.is_log_idle(now, self.throttle.log_bytes.load(Relaxed));
        if is_idle || took < BUFFERED_MAX || self.throttle.is_disabled() {
            Duration::ZERO
        } else {
            PAUSE_MAX.min(took * PAUSE_RATIO)
        }
    }

    fn is_log_idle(&mut self, now: Instant, log_bytes: u64) -> bool {
        if log_bytes > self.last_busy.1 || self.throttle.syncing.load(Relaxed) {
            self.last_busy = (now, log_bytes);
        }
        now - self.last_busy.0 >= IDLE_AFTER
    }

    fn may_write(&mut self, now: Instant) -> bool {
        let log_bytes = self.throttle.log_bytes.load(Relaxed);
        if self.is_log_idle(now, log_bytes) || self.is_unthrottled() {
            // Unthrottled writes do not count against the budget.
            (self.start, self.written, self.checked) = ((now, log_bytes), 0, 0);
            return true;
        }
        self.written <= allowance(now - self.start.0, log_bytes.saturating_sub(self.start.1))
    }

    fn is_unthrottled(&self) -> bool {
        self.throttle.is_disabled() || self.throttle.urgent_jobs.load(Relaxed) > 0
    }
}

/// Bytes that may be written in a period in which the log grew by `log_bytes`.
fn allowance(elapsed: Duration, log_bytes: u64) -> u64 {
    let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    let floor = FLOOR_PER_S.saturating_mul(millis) / 1000;
    floor.saturating_add(log_bytes.saturating_mul(SHARE_PERCENT) / 100).saturating_add(BURST)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MUCH: u64 = 1 << 40;

    #[test]
    fn pauses_follow_the_speed_of_the_disk_while_the_log_is_busy() {
        let throttle = IoThrottle::default();
        let mut budget = throttle.begin();
        let now = Instant::now() + IDLE_AFTER;
        let micros = Duration::from_micros;
        assert_eq!(budget.pause(now, micros(1_000)), Duration::ZERO);
        throttle.set_syncing(true);
        let pauses = [10, 1_000, 1_000_000].map(|took| budget.pause(now, micros(took)));
        assert_eq!(pauses, [Duration::ZERO, micros(2_000), PAUSE_MAX]);
    }

    #[test]
    fn maintenance_is_slightly_faster_than_a_busy_log() {
        assert_eq!(allowance(Duration::ZERO, 0), BURST);
        assert_eq!(allowance(Duration::from_secs(2), 0), BURST + 2 * FLOOR_PER_S);
        assert_eq!(allowance(Duration::from_secs(1), 200 << 20), BURST + FLOOR_PER_S + (250 << 20));

        let throttle = IoThrottle::default();
        let mut budget = throttle.begin();
        let now = budget.start.0;
        throttle.set_log_bytes(100 << 20);
        budget.written = 120 << 20;
        assert!(budget.may_write(now));
        budget.written = 130 << 20;
        assert!(!budget.may_write(now));
        throttle.set_log_bytes(110 << 20);
        assert!(budget.may_write(now));
    }

    #[test]
    fn writes_beside_an_idle_log_are_free_and_do_not_count_later() {
        let throttle = IoThrottle::default();
        let mut budget = throttle.begin();
        budget.written = MUCH;
        let now = budget.start.0;
        assert!(!budget.may_write(now + IDLE_AFTER / 2));
        throttle.set_log_bytes(1);
        assert!(!budget.may_write(now + IDLE_AFTER));
        throttle.set_syncing(true);
        assert!(!budget.may_write(now + 3 * IDLE_AFTER), "a log with a slow sync is busy");
        throttle.set_syncing(false);
        assert!(budget.may_write(now + 4 * IDLE_AFTER));
        throttle.set_log_bytes(2);
        assert!(budget.may_write(now + 4 * IDLE_AFTER));
        budget.written = 2 * BURST;
        assert!(!budget.may_write(now + 4 * IDLE_AFTER));
    }

    #[test]
    fn urgent_jobs_full_disks_and_shutdowns_disable_throttling() {
        let throttle = IoThrottle::default();
        let may_write = || {
            let mut budget = throttle.begin();
            budget.written = MUCH;
            budget.may_write(budget.start.0)
        };
        throttle.set_disabled(true);
        assert!(may_write());
        throttle.set_disabled(false);
        assert!(!may_write());
        throttle.begin_urgent();
        assert!(may_write());
        throttle.end_urgent();
        assert!(!may_write());
        throttle.shut_down();
        assert!(may_write());
    }
}
