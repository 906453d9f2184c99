//! Shares the disk between the log and all other work, without a clock of its own.
//!
//! Every publish waits for a sync, which waits for the queue of the disk. So other work runs in small pieces while the log is in
//! use, and pauses after each. The pauses grow with the delay that the syncs have had recently.

use std::time::Duration;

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
        } else {
            let delay = took.saturating_sub(2 * self.usual_sync + DELAY_TOLERATED);
            self.penalty_until =
                (self.penalty_until.max(now) + PENALTY_FACTOR * delay).min(now + PENALTY_MAX);
        }
    }

    /// `None` while the log is idle.
    pub fn piece_bytes(&self, now: Duration) -> Option<usize> {
        let bytes = PIECE_BYTES_MIN.max(self.log_rate / PIECES_PER_S);
        usize::try_from(bytes).ok().filter(|_| self.sync_began.is_some() || now < self.log_idle_at)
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
        if self.piece_bytes(now).is_none() {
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
            _ => longest.min(self.paused_until - now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const READ: DiskPiece = DiskPiece::Read(256 << 10);
    const WRITE: DiskPiece = DiskPiece::Write(256 << 10);

    /// Runs a job for a minute, with a sync after every four pieces of 1 ms. The disk has a quota of pieces for each 100 ms, like a
    /// volume in a cloud. Returns the pieces in a second, and the percentage of the time in which syncs wait for the quota.
    fn simulate(quota: u32, log_rate: u64, piece: DiskPiece, share: Option<DiskShare>) -> (u32, u128) {
        let mut schedule = DiskSchedule { log_rate, ..DiskSchedule::default() };
        let [mut now, mut stalled, mut refill] = [Duration::ZERO; 3];
        let (mut pieces, mut used) = (0, 0);
        while now < 60_000 * MS {
            if now >= refill {
                (refill, used) = (now + 100 * MS, 0);
            }
            schedule.piece_began();
            if pieces % 4 == 0 {
                schedule.sync_began(now);
                if used >= quota {
                    stalled += refill - now;
                    now = refill;
                }
                schedule.sync_ended(now + MS);
            }
            (now, pieces, used) = (now + MS, pieces + 1, used + 1);
            let pause = schedule.piece_ended(now, piece, MS, share.unwrap_or(DiskShare::Spare));
            now += share.map_or(Duration::ZERO, |_| pause);
        }
        (pieces / 60, stalled.as_millis() / 600)
    }

    #[test]
    fn a_job_takes_what_the_disk_has_to_spare() {
        assert_eq!(simulate(1000, 0, READ, Some(DiskShare::Spare)), (1000, 0));
        let (pieces, stalled) = simulate(40, 0, READ, Some(DiskShare::Spare));
        assert!(pieces > 350 && stalled == 0, "{pieces} pieces, {stalled} %");
        assert!(simulate(40, 0, READ, None).1 > 50, "without the pauses");
    }

    #[test]
    fn a_job_always_outpaces_the_log() {
        assert_eq!(simulate(1000, 0, WRITE, Some(DiskShare::Steady)).0, 16);
        for share in [DiskShare::Spare, DiskShare::Steady] {
            assert_eq!(simulate(1000, 98 << 20, WRITE, Some(share)).0, 800);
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
