//! Polls for conditions instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// Time limit for anything that a test waits for.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Repeats an attempt until it returns a value. Panics after [`TIMEOUT`].
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(done) = attempt().await {
            return done;
        }
        assert!(began.elapsed() < TIMEOUT, "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
