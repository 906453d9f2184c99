//! The clock of the core.

use std::time::{Duration, Instant, SystemTime};

use hcube_protocol::Now;

#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    started: Instant,
}

impl Clock {
    /// Starts a clock. Its monotonic time begins at 0.
    pub fn start() -> Self {
        Self { started: Instant::now() }
    }

    /// Converts monotonic time to an [`Instant`].
    pub fn instant(&self, mono_ms: u64) -> Instant {
        self.started + Duration::from_millis(mono_ms)
    }

    pub fn now(&self) -> Now {
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let whole = |ms: u128| u64::try_from(ms).unwrap_or(u64::MAX);
        Now { mono_ms: whole(self.started.elapsed().as_millis()), wall_ms: whole(wall.as_millis()) }
    }
}
