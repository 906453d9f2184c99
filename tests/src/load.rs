//! Publishes continuously while a test changes the hypercube.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::history::{Acked, value};
use crate::publisher::HttpPublisher;
use crate::wait::eventually;

/// Pause between two messages of a publisher. It limits the number of messages that have to be read back.
const PAUSE: Duration = Duration::from_millis(4);

/// Acknowledgements of each publisher, and the latency of each message.
#[derive(Debug)]
pub struct LoadProgress {
    counts: Vec<AtomicU64>,
    latencies: Mutex<Vec<Duration>>,
}

impl LoadProgress {
    /// Waits until each publisher has this many more acknowledgements.
    #[track_caller]
    pub fn wait_for_acks(&self, by: u64, timeout: Duration) {
        let now = || self.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect::<Vec<_>>();
        let before = now();
        eventually(&format!("{by} more acknowledgements for every publisher"), timeout, || {
            now().iter().zip(&before).all(|(now, before)| *now >= before + by).then_some(())
        });
    }

    /// Waits until each publisher has enough new acknowledgements to prove that publishing works.
    #[track_caller]
    pub fn wait_for_progress(&self) {
        self.wait_for_acks(15, Duration::from_secs(60));
    }

    /// Sorted latencies of all messages acknowledged since the last call.
    pub fn latencies(&self) -> Vec<Duration> {
        let mut times = std::mem::take(&mut *self.latencies.lock().unwrap_or_else(PoisonError::into_inner));
        times.sort_unstable();
        times
    }

    fn record(&self, publisher: u16, latency: Duration) {
        self.counts[usize::from(publisher)].fetch_add(1, Ordering::Relaxed);
        self.latencies.lock().unwrap_or_else(PoisonError::into_inner).push(latency);
    }
}

/// Stops the publishers when the scenario returns or panics. Otherwise joining them would never end.
struct StopOnDrop<'a> {
    done: &'a AtomicBool,
    failed: &'a AtomicBool,
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        self.failed.store(std::thread::panicking(), Ordering::Relaxed);
    }
}

/// Runs `scenario` while publishers work. Publisher i writes to partition `i % partitions` and uses all endpoints in
/// turn. Returns the scenario's result and all acknowledged messages.
pub fn during<T>(
    endpoints: &[String],
    topic: &str,
    partitions: u16,
    publishers: u16,
    scenario: impl FnOnce(&LoadProgress) -> T,
) -> (T, Vec<Acked>) {
    let progress = LoadProgress {
        counts: (0..publishers).map(|_| AtomicU64::new(0)).collect(),
        latencies: Mutex::default(),
    };
    let (done, failed) = (AtomicBool::new(false), Arc::new(AtomicBool::new(false)));
    std::thread::scope(|scope| {
        let guard = StopOnDrop { done: &done, failed: &failed };
        let workers: Vec<_> = (0..publishers)
            .map(|number| {
                let mut publisher = HttpPublisher::register(endpoints, None, topic, number % partitions);
                publisher.test_failed = Arc::clone(&failed);
                let (progress, done) = (&progress, &done);
                scope.spawn(move || work(publisher, number, number % partitions, progress, done))
            })
            .collect();
        let result = scenario(&progress);
        drop(guard);
        let mut acked = Vec::new();
        for worker in workers {
            match worker.join() {
                Ok(all) => acked.extend(all),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        (result, acked)
    })
}

fn work(
    mut publisher: HttpPublisher,
    number: u16,
    partition: u16,
    progress: &LoadProgress,
    done: &AtomicBool,
) -> Vec<Acked> {
    let mut acked = Vec::new();
    while !done.load(Ordering::Relaxed) {
        let value = value(&format!("http-{number}"), publisher.sequence);
        let ack = publisher.publish(&value);
        acked.push(Acked { partition, offset: ack.offset, value });
        progress.record(number, ack.latency);
        std::thread::sleep(PAUSE);
    }
    acked
}
