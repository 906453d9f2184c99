//! Shares the disk between the log and all other work, without a clock of its own.
//!
//! Every publish waits for a sync, which waits for the queue of the disk. So other work runs in small pieces while the log is in
//! use, and pauses after each. The pauses grow with the delay that the syncs have had recently.

use std::time::Duration;

use hcube_core::failpoints::{Failpoint, is_enabled};

use crate::disk::DiskPiece;

const PIECE_BYTES_MIN: u64 = 256 << 10;
/// A piece waits behind the writes of the log. So it has at least what the log writes in this part of a second.
const PIECES_PER_S: u64 = 10;
/// No pause slows a thread below this many bytes a second, plus a multiple of the log's rate. So it always catches up.
const RATE_MIN: u64 = 4 << 20;
const LOG_RATE_FACTOR: u64 = 2;
/// The log is idle after this long without a sync.
const IDLE_AFTER: Duration = Duration::from_millis(200);
/// A piece can still delay a sync that begins this much later.
const AFTEREFFECT: Duration = Duration::from_millis(50);
/// A sync is delayed if it takes this much more than twice its usual time.
const DELAY_TOLERATED: Duration = Duration::from_millis(1);
/// A delay lengthens the pauses for this many times as long, so that few publishes meet another one.
const PENALTY_FACTOR: u32 = 200;
const PENALTY_MAX: Duration = Duration::from_secs(10);
/// Pauses, as multiples of the time of their piece. Most of the cost of a write only shows in the next sync.
const WRITE_PAUSE: f64 = 2.0;
const PENALTY_PAUSE: f64 = 3.0;
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How much a job may take of a disk whose log is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskShare {
    /// All that does not delay the syncs.
    Spare,
    /// It writes just fast enough to keep up with the log.
    Steady,
}

/// All times count from the same instant.
#[derive(Debug, Default)]
pub struct DiskSchedule {
    /// Bytes that the log writes in a second.
    pub log_rate: u64,
    sync_began: Option<Duration>,
    log_idle_at: Duration,
    /// The mean time of recent syncs without other work.
    usual_sync: Duration,
    running_pieces: usize,
    disturbed_until: Duration,
    penalty_until: Duration,
    /// The end of the pauses of all threads.
    paused_until: Duration,
}

impl DiskSchedule {
    pub fn sync_began(&mut self, now: Duration) {
        self.sync_began = Some(now);
    }

    pub fn sync_ended(&mut self, now: Duration) {
        let began = self.sync_began.take().unwrap_or(now);
        let took = now.saturating_sub(began);
        self.log_idle_at = now + IDLE_AFTER;
        if self.running_pieces == 0 && began >= self.disturbed_until {
            self.usual_sync = (15 * self.usual_sync + took) / 16;
        } else if !is_enabled(Failpoint::SlowSyncsIgnored) {
            let delay = took.saturating_sub(2 * self.usual_sync + DELAY_TOLERATED);
            self.penalty_until =
                (self.penalty_until.max(now) + PENALTY_FACTOR * delay).min(now + PENALTY_MAX);
        }
    }

    /// `None` while the log is idle.
    pub fn piece_bytes(&self, now: Duration) -> Option<usize> {
        let bytes = PIECE_BYTES_MIN.max(self.log_rate / PIECES_PER_S);
        usize::try_from(bytes)
            .ok()
            .filter(|_| self.is_log_busy(now) && !is_enabled(Failpoint::PiecesNotSplit))
    }

    fn is_log_busy(&self, now: Duration) -> bool {
        self.sync_began.is_some() || now < self.log_idle_at || is_enabled(Failpoint::IdleLogIgnored)
    }

    pub fn piece_began(&mut self) {
        self.running_pieces += 1;
    }

    /// Returns the pause of its thread.
    pub fn piece_ended(
        &mut self,
        now: Duration,
        piece: DiskPiece,
        took: Duration,
        share: DiskShare,
    ) -> Duration {
        self.running_pieces -= 1;
        self.disturbed_until = now + AFTEREFFECT;
        if !self.is_log_busy(now) {
            return Duration::ZERO;
        }
        let penalty = PENALTY_PAUSE * self.penalty_until.saturating_sub(now).div_duration_f64(PENALTY_MAX);
        let (bytes, ratio) = match piece {
            DiskPiece::Read(bytes) => (bytes, penalty),
            DiskPiece::Write(bytes) => (bytes, penalty + WRITE_PAUSE),
        };
        self.paused_until = (self.paused_until.max(now) + took.mul_f64(ratio)).min(now + PAUSE_MAX);
        let rate = RATE_MIN + LOG_RATE_FACTOR * self.log_rate;
        let longest = Duration::from_secs_f64(bytes as f64 / rate as f64).saturating_sub(took);
        match (share, piece) {
            (DiskShare::Steady, DiskPiece::Write(_)) => longest,
            _ if is_enabled(Failpoint::PausesUnbounded) => self.paused_until - now,
            _ => longest.min(self.paused_until - now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const WRITE: DiskPiece = DiskPiece::Write(256 << 10);

    #[test]
    fn a_flush_writes_at_the_minimum_rate_plus_twice_that_of_the_log() {
        for (log_rate, pieces_per_s) in [(0, 16), (98 << 20, 800)] {
            let mut schedule = DiskSchedule { log_rate, ..DiskSchedule::default() };
            schedule.sync_began(Duration::ZERO);
            schedule.piece_began();
            let pause = schedule.piece_ended(MS, WRITE, MS, DiskShare::Steady);
            assert_eq!(pieces_per_s * (MS + pause), 1000 * MS);
        }
    }

    #[test]
    fn an_idle_log_limits_nothing_but_a_slow_sync_does() {
        let mut schedule = DiskSchedule::default();
        schedule.piece_began();
        assert_eq!(schedule.piece_ended(MS, WRITE, MS, DiskShare::Steady), Duration::ZERO);
        schedule.sync_began(MS);
        assert_eq!(schedule.piece_bytes(5 * IDLE_AFTER), Some(256 << 10));
        schedule.sync_ended(5 * IDLE_AFTER);
        assert_eq!(schedule.piece_bytes(6 * IDLE_AFTER), None);
    }
}
