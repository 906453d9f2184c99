//! Polls for conditions instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// Pause between two attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Repeats `attempt` until it returns a value. Panics with `what` on timeout.
#[track_caller]
pub fn eventually<T>(what: &str, timeout: Duration, mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(done) = attempt() {
            return done;
        }
        assert!(began.elapsed() < timeout, "not within {timeout:?}: {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
