//! Measures how long the writes of the log take.

use std::collections::VecDeque;

/// Beats whose writes are remembered.
const WINDOW_BEATS: usize = 25;
/// With writes in fewer beats, the typical time is unknown.
const SAMPLES_MIN: usize = 10;

#[derive(Debug)]
struct StartedWrite {
    number: u64,
    at_ms: u64,
    beat: u64,
    is_synced: bool,
}

#[derive(Debug, Clone, Copy)]
struct DiskSample {
    slowest_ms: u64,
    /// This part of it may have been spent waiting for the processor.
    lag_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct DiskMeter {
    beat: u64,
    unfinished: VecDeque<StartedWrite>,
    /// The slowest write that has ended since the last beat.
    finished_ms: Option<u64>,
    /// One for each beat, newest first. `None` without a write.
    samples: VecDeque<Option<DiskSample>>,
}

impl DiskMeter {
    pub fn started(&mut self, now_ms: u64, number: u64, is_synced: bool) {
        self.unfinished.push_back(StartedWrite { number, at_ms: now_ms, beat: self.beat, is_synced });
    }

    pub fn finished(&mut self, now_ms: u64, number: u64) {
        while let Some(write) = self.unfinished.front().filter(|write| write.number <= number) {
            self.finished_ms =
                self.finished_ms.max(write.is_synced.then(|| now_ms.saturating_sub(write.at_ms)));
            self.unfinished.pop_front();
        }
    }

    pub(super) fn beat(&mut self, now_ms: u64, lag_ms: u64, is_full: bool) {
        self.beat += 1;
        if is_full {
            // These writes wait for space.
            self.unfinished.clear();
        }
        let waiting_ms = (self.wait_beats() > 1).then(|| self.wait_ms(now_ms));
        let slowest_ms = self.finished_ms.take().max(waiting_ms);
        self.samples.push_front(slowest_ms.map(|slowest_ms| DiskSample { slowest_ms, lag_ms }));
        self.samples.truncate(WINDOW_BEATS);
    }

    /// The age of the oldest unfinished write.
    pub fn wait_beats(&self) -> u64 {
        self.unfinished.front().map_or(0, |write| self.beat - write.beat)
    }

    pub(super) fn wait_ms(&self, now_ms: u64) -> u64 {
        self.unfinished.front().map_or(0, |write| now_ms.saturating_sub(write.at_ms))
    }

    pub(super) fn slowest_ms(&self) -> Option<u64> {
        self.samples.iter().flatten().map(|sample| sample.slowest_ms).max()
    }

    /// The median of the slowest write of each beat.
    pub(super) fn typical_ms(&self) -> Option<u64> {
        let samples = self.samples.iter().flatten();
        let mut times: Vec<u64> =
            samples.map(|sample| sample.slowest_ms.saturating_sub(sample.lag_ms)).collect();
        times.sort_unstable();
        (times.len() >= SAMPLES_MIN).then(|| times[times.len() / 2])
    }
}
