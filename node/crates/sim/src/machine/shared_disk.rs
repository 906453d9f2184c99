//! A disk with one queue, in which the syncs of the log wait behind background work. The real [`DiskSchedule`] paces that work.
//!
//! The files of a simulation are too small to keep a disk busy. So the background threads take the time of their bytes, but have no data.

use std::time::Duration;

use hcube_log::disk::DiskPiece;
use hcube_log::schedule::{DiskSchedule, DiskShare};

/// What a thread reads or writes at once if the schedule sets no limit.
const BUFFER_BYTES: usize = 8 << 20;
const QUOTA_PERIOD_US: u64 = 100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackgroundWork {
    /// Also a check of the files.
    ColdRead,
    /// Reads and writes in turns.
    Compaction,
    Flush,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskSpeed {
    pub bytes_per_s: u64,
    /// As on a volume in a cloud: when the share of a period is used up, all operations wait for the next one.
    pub quota_bytes_per_s: Option<u64>,
}

#[derive(Debug)]
struct BackgroundThread {
    work: BackgroundWork,
    pieces: u64,
    bytes: u64,
    /// The current piece, and when it began.
    running: Option<(DiskPiece, u64)>,
}

#[derive(Debug)]
pub(crate) struct SharedDisk {
    schedule: DiskSchedule,
    speed: DiskSpeed,
    /// When the queue is empty.
    free_at_us: u64,
    /// The time at which the quota has paid for all operations so far.
    paid_at_us: u64,
    last_sync_us: u64,
    threads: Vec<BackgroundThread>,
}

impl SharedDisk {
    /// While it has syncs, the log writes `log_rate` bytes a second.
    pub fn new(speed: DiskSpeed, log_rate: u64, now_us: u64) -> Self {
        let mut schedule = DiskSchedule::default();
        schedule.log_rate = log_rate;
        Self { schedule, speed, free_at_us: 0, paid_at_us: 0, last_sync_us: now_us, threads: Vec::new() }
    }

    /// Returns the duration of a sync that takes `latency_us` on an idle disk.
    pub fn begin_sync(&mut self, now_us: u64, latency_us: u64) -> u64 {
        self.schedule.sync_began(Duration::from_micros(now_us));
        let since_us = now_us - std::mem::replace(&mut self.last_sync_us, now_us);
        self.enqueue(now_us, self.schedule.log_rate * since_us / 1_000_000) + latency_us
    }

    pub fn end_sync(&mut self, now_us: u64) {
        self.schedule.sync_ended(Duration::from_micros(now_us));
    }

    /// Returns the number of the thread.
    pub fn add_thread(&mut self, work: BackgroundWork) -> usize {
        self.threads.push(BackgroundThread { work, pieces: 0, bytes: 0, running: None });
        self.threads.len() - 1
    }

    /// Begins or ends a piece, and returns the time until the next step of the thread.
    pub fn advance_thread(&mut self, now_us: u64, thread: usize) -> u64 {
        let now = Duration::from_micros(now_us);
        let thread = &mut self.threads[thread];
        if let Some((piece, began_us)) = thread.running.take() {
            let (DiskPiece::Read(bytes) | DiskPiece::Write(bytes)) = piece;
            thread.pieces += 1;
            thread.bytes += bytes as u64;
            let share =
                if thread.work == BackgroundWork::Flush { DiskShare::Steady } else { DiskShare::Spare };
            let took = Duration::from_micros(now_us - began_us);
            return self.schedule.piece_ended(now, piece, took, share).as_micros() as u64;
        }
        let bytes = self.schedule.piece_bytes(now).unwrap_or(usize::MAX).min(BUFFER_BYTES);
        let piece = match thread.work {
            BackgroundWork::ColdRead => DiskPiece::Read(bytes),
            BackgroundWork::Compaction if thread.pieces.is_multiple_of(2) => DiskPiece::Read(bytes),
            BackgroundWork::Compaction | BackgroundWork::Flush => DiskPiece::Write(bytes),
        };
        thread.running = Some((piece, now_us));
        self.schedule.piece_began();
        self.enqueue(now_us, bytes as u64)
    }

    /// The bytes that each thread has read and written since the last call.
    pub fn take_progress(&mut self) -> Vec<(BackgroundWork, u64)> {
        self.threads.iter_mut().map(|thread| (thread.work, std::mem::take(&mut thread.bytes))).collect()
    }

    /// Returns the time until the operation is complete.
    fn enqueue(&mut self, now_us: u64, bytes: u64) -> u64 {
        let period_of = |time_us: u64| time_us - time_us % QUOTA_PERIOD_US;
        let begin_us = self.free_at_us.max(now_us).max(period_of(self.paid_at_us));
        if let Some(quota) = self.speed.quota_bytes_per_s {
            self.paid_at_us = self.paid_at_us.max(period_of(begin_us)) + bytes * 1_000_000 / quota;
        }
        self.free_at_us = begin_us + bytes * 1_000_000 / self.speed.bytes_per_s;
        self.free_at_us - now_us
    }
}
