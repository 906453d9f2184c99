//! Applies one [`DiskSchedule`] to all threads that use the disk beside the log.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Instant;

use hcube_log::disk::{DiskPace, DiskPiece, set_pace};
use hcube_log::schedule::{DiskSchedule, DiskShare};
use parking_lot::Mutex;

#[derive(Debug)]
pub(super) struct IoScheduler {
    began: Instant,
    schedule: Mutex<DiskSchedule>,
    disabled: AtomicBool,
    shutdown: AtomicBool,
    /// Jobs with a waiting client that are queued behind a flush.
    urgent_jobs: AtomicUsize,
}

impl Default for IoScheduler {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            schedule: Mutex::default(),
            disabled: false.into(),
            shutdown: false.into(),
            urgent_jobs: 0.into(),
        }
    }
}

impl IoScheduler {
    /// Schedules the following operations of the current thread.
    pub fn enter(self: &Arc<Self>, share: DiskShare) {
        set_pace(ThreadPace { scheduler: Arc::clone(self), share });
    }

    /// Measures a sync of the log.
    pub fn sync<T>(&self, sync: impl FnOnce() -> T) -> T {
        self.schedule.lock().sync_began(self.began.elapsed());
        let result = sync();
        self.schedule.lock().sync_ended(self.began.elapsed());
        result
    }

    /// In bytes a second.
    pub fn set_log_rate(&self, rate: u64) {
        self.schedule.lock().log_rate = rate;
    }

    /// Ends all pauses, because maintenance must free disk space.
    pub fn set_disabled(&self, disabled: bool) {
        self.disabled.store(disabled, Relaxed);
    }

    /// Counts a queued job that cannot wait. Flushes have [`DiskShare::Spare`] until [`Self::end_urgent`].
    pub fn begin_urgent(&self) {
        self.urgent_jobs.fetch_add(1, Relaxed);
    }

    pub fn end_urgent(&self) {
        self.urgent_jobs.fetch_sub(1, Relaxed);
    }

    /// Ends all pauses for good: the process waits for running jobs.
    pub fn shut_down(&self) {
        self.shutdown.store(true, Relaxed);
    }

    pub fn is_shut_down(&self) -> bool {
        self.shutdown.load(Relaxed)
    }

    pub fn is_disabled(&self) -> bool {
        self.disabled.load(Relaxed) || self.is_shut_down()
    }
}

/// Lets all other threads have the processor first.
pub(super) fn lower_priority() {
    // Elsewhere, this would apply to the whole process.
    #[cfg(target_os = "linux")]
    let _optional = rustix::process::setpriority_process(None, 10);
}

struct ThreadPace {
    scheduler: Arc<IoScheduler>,
    share: DiskShare,
}

impl DiskPace for ThreadPace {
    fn piece_bytes(&self) -> Option<usize> {
        let scheduler = &self.scheduler;
        scheduler.schedule.lock().piece_bytes(scheduler.began.elapsed()).filter(|_| !scheduler.is_disabled())
    }

    fn run(&self, piece: DiskPiece, operation: &mut dyn FnMut() -> io::Result<usize>) -> io::Result<usize> {
        let scheduler = &self.scheduler;
        scheduler.schedule.lock().piece_began();
        let began = Instant::now();
        let result = operation();
        let share = if scheduler.urgent_jobs.load(Relaxed) > 0 { DiskShare::Spare } else { self.share };
        let pause =
            scheduler.schedule.lock().piece_ended(scheduler.began.elapsed(), piece, began.elapsed(), share);
        if !scheduler.is_disabled() {
            std::thread::sleep(pause);
        }
        result
    }
}
