//! The order of the tests: first those that can run beside others, several at a time, then those that need the cluster alone.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Tests that run beside each other. They mostly wait.
const CONCURRENT: usize = 4;
/// After this time without another test, all of them have run. The next one starts right after the end of the last.
const PAUSE: Duration = Duration::from_secs(2);

static RUNNING: Mutex<RunningTests> = Mutex::new(RunningTests { shared: 0, is_alone: false, last_end: None });
static CHANGED: Condvar = Condvar::new();

struct RunningTests {
    shared: usize,
    is_alone: bool,
    last_end: Option<Instant>,
}

/// The permission to run, until it is dropped.
#[derive(Debug)]
pub struct Turn {
    is_alone: bool,
}

impl Turn {
    /// Waits until another test can begin beside the others.
    pub fn shared() -> Self {
        let is_full = |running: &mut RunningTests| running.is_alone || running.shared == CONCURRENT;
        let mut running = CHANGED.wait_while(lock(), is_full).unwrap_or_else(PoisonError::into_inner);
        running.shared += 1;
        Self { is_alone: false }
    }

    /// Waits until no other test runs.
    pub fn alone() -> Self {
        let mut running = lock();
        loop {
            // At the start, the others have not asked for their turns yet.
            let has_paused = running.last_end.get_or_insert_with(Instant::now).elapsed() >= PAUSE;
            if running.shared == 0 && !running.is_alone && has_paused {
                running.is_alone = true;
                return Self { is_alone: true };
            }
            running = CHANGED.wait_timeout(running, PAUSE).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut running = lock();
        if self.is_alone {
            running.is_alone = false;
        } else {
            running.shared -= 1;
            running.last_end = Some(Instant::now());
        }
        drop(running);
        CHANGED.notify_all();
    }
}

fn lock() -> MutexGuard<'static, RunningTests> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}
