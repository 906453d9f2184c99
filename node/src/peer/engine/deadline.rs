//! The timer of the core.

use std::pin::Pin;
use std::time::{Duration, Instant};

use tokio::time::{Sleep, sleep_until};

/// Maximum interval between wake-ups while the core is busy.
const BUSY_INTERVAL: Duration = Duration::from_millis(4);

/// Wakes the core at its next deadline, and at least every 4 ms while it is busy. That avoids re-arming the timer for
/// near deadlines, which costs a system call and a turn of the event loop.
pub(super) struct DeadlineTimer {
    sleep: Pin<Box<Sleep>>,
    at: Instant,
    /// The timer has expired and must be re-armed.
    expired: bool,
    /// The core was active since the timer was armed.
    busy: bool,
}

impl DeadlineTimer {
    /// Creates a timer that expires at once. Must be called within a runtime.
    pub fn new() -> Self {
        let at = Instant::now();
        Self { sleep: Box::pin(sleep_until(at.into())), at, expired: false, busy: false }
    }

    /// Makes the timer expire no later than `deadline`.
    pub fn expire_by(&mut self, deadline: Instant) {
        if !self.expired && deadline >= self.at {
            return;
        }
        self.at = if self.busy { deadline.min(Instant::now() + BUSY_INTERVAL) } else { deadline };
        self.sleep.as_mut().reset(self.at.into());
        (self.expired, self.busy) = (false, false);
    }

    /// Waits until the timer expires.
    pub async fn wait(&mut self) {
        self.sleep.as_mut().await;
        self.expired = true;
    }

    /// Records activity of the core.
    pub fn mark_busy(&mut self) {
        self.busy = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timer_is_never_late_and_expires_regularly_while_busy() {
        let mut timer = DeadlineTimer::new();
        timer.wait().await;
        let begun = Instant::now();
        let (soon, late) = (begun + BUSY_INTERVAL / 2, begun + Duration::from_secs(3600));
        timer.expire_by(late);
        assert_eq!(timer.at, late, "idle");
        timer.expire_by(soon);
        timer.expire_by(late);
        assert_eq!(timer.at, soon, "the earlier deadline counts");
        timer.mark_busy();
        timer.wait().await;
        assert!(Instant::now() >= soon);
        timer.expire_by(late);
        assert!(timer.at < late && timer.at > soon, "busy");
        timer.wait().await;
        timer.expire_by(late);
        assert_eq!(timer.at, late, "idle again");
    }
}
