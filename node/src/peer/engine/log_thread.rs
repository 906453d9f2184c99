//! The thread that owns the write-ahead log.
//!
//! It takes all queued writes, writes them as one batch and makes them durable with one sync. Writes that arrive
//! meanwhile form the next batch, so batching needs no timer.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use hcube_consensus::Write;
use hcube_core::ids::ShardId;
use hcube_log::disk::Disk;
use hcube_log::{Log, Op, PreallocatedSegment, Preallocation, WriteError};
use hcube_protocol::Event;
use hcube_protocol::request::DiskSpace;

use super::fatal::fatal;
use super::io_scheduler::IoScheduler;
use crate::peer::inbox::{CoreInput, CoreSender};
use crate::peer::metrics::{Metrics, Queue};

/// After this long without writes, the log marks its end. This distinguishes later damage from a torn write.
const IDLE_AFTER: Duration = Duration::from_millis(50);
/// After this long without writes, the log deletes its recycled files.
const DELETE_RECYCLED_AFTER: Duration = Duration::from_secs(30);
/// Interval of checking the disk and reporting its state.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Interval of reporting the free space.
const SPACE_INTERVAL: Duration = Duration::from_secs(5);

/// The log is write-heavy if it grows by at least this many bytes per second.
const WRITE_HEAVY_BYTES_PER_S: f64 = (5 << 20) as f64;
/// From this many sealed segments on, flushes have fallen behind and are no longer throttled.
const UNTHROTTLED_SEGMENTS: usize = 8;
/// Minimum time to zero-fill 1 MiB of a segment. A segment of 64 MiB takes at least two and a half seconds.
const ZERO_FILL_PER_MIB: Duration = Duration::from_millis(40);

/// A job for the log thread.
#[derive(Debug)]
pub(super) enum LogJob<D: Disk> {
    /// Write a batch and report it to the core.
    Write(Write),
    /// The result of a segment preallocation.
    Preallocated(PreallocatedSegment<D>),
    /// Replace all files of the log.
    Renew,
    /// Stop after all earlier jobs.
    Stop,
}

/// Preallocates segments until the log thread has ended. Has its own thread, because other maintenance may take long.
pub(super) fn preallocate_segments<D: Disk>(
    requests: &Receiver<Preallocation<D>>,
    log: &Sender<LogJob<D>>,
    scheduler: &IoScheduler,
) {
    // The active segment may be almost full at the start, so the first preallocation is not throttled.
    let mut is_throttled = false;
    while let Ok(request) = requests.recv() {
        let segment = request.run(|bytes| {
            if is_throttled {
                thread::sleep(ZERO_FILL_PER_MIB.mul_f64(bytes as f64 / f64::from(1 << 20)));
            }
            if scheduler.is_shut_down() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
        });
        is_throttled = true;
        if scheduler.is_shut_down() {
            return;
        }
        if log.send(LogJob::Preallocated(segment)).is_err() {
            return;
        }
    }
}

pub(super) struct LogThread<D: Disk> {
    log: Log<D>,
    jobs: Receiver<LogJob<D>>,
    preallocations: Sender<Preallocation<D>>,
    core: CoreSender,
    metrics: Arc<Metrics>,
    abandoned: Arc<AtomicBool>,
    scheduler: Arc<IoScheduler>,
    /// Pending writes. Those that remain after a batch wait for disk space.
    pending: VecDeque<Write>,
    idle: bool,
    last_check: Instant,
    /// Bytes written to the log at that time.
    last_check_bytes: u64,
    /// Time of the last write.
    last_write: Instant,
    /// The last report to the core said that the disk is full.
    reported_full: bool,
    next_space_report: Instant,
}

impl<D: Disk> LogThread<D> {
    pub fn new(
        log: Log<D>,
        jobs: Receiver<LogJob<D>>,
        preallocations: Sender<Preallocation<D>>,
        core: CoreSender,
        metrics: Arc<Metrics>,
        abandoned: Arc<AtomicBool>,
        scheduler: Arc<IoScheduler>,
    ) -> Self {
        let last_check = Instant::now();
        let pending = VecDeque::new();
        let last_check_bytes = log.written_bytes();
        Self {
            log,
            jobs,
            preallocations,
            core,
            metrics,
            abandoned,
            scheduler,
            pending,
            idle: false,
            last_check,
            last_check_bytes,
            last_write: last_check,
            reported_full: false,
            next_space_report: last_check,
        }
    }

    /// Runs until [`LogJob::Stop`].
    pub fn run(mut self) {
        self.log.mark_end();
        self.request_allocation();
        let mut running = true;
        while running {
            let received = self.jobs.recv_timeout(if self.idle { CHECK_INTERVAL } else { IDLE_AFTER });
            let began = Instant::now();
            match received {
                Ok(job) => running = self.handle_job(job),
                Err(RecvTimeoutError::Timeout) => self.mark_idle(),
                Err(RecvTimeoutError::Disconnected) => running = false,
            }
            while let Ok(job) = self.jobs.try_recv() {
                running &= self.handle_job(job);
            }
            if self.abandoned.load(Ordering::Acquire) {
                return;
            }
            self.write();
            self.check_disk();
            self.metrics.threads.log.inc_by(began.elapsed().as_secs_f64());
        }
        self.mark_idle();
        self.log.mark_end();
    }

    /// Handles one job. Returns whether to continue.
    fn handle_job(&mut self, job: LogJob<D>) -> bool {
        match job {
            LogJob::Write(write) => {
                self.metrics.dequeued(Queue::Log);
                self.pending.push_back(write);
            }
            LogJob::Preallocated(segment) => {
                if let Err(error) = self.log.finish_preallocation(segment) {
                    self.failed("cannot preallocate a log segment", &error);
                }
            }
            LogJob::Renew => {
                self.metrics.dequeued(Queue::Log);
                self.log.renew();
            }
            LogJob::Stop => {
                self.metrics.dequeued(Queue::Log);
                return false;
            }
        }
        true
    }

    /// Writes all pending writes, syncs the log if any of them requires it, and reports them in order.
    fn write(&mut self) {
        let mut done = Vec::new();
        let mut sync = false;
        while let Some(write) = self.pending.front() {
            match self.log.write(&write.ops) {
                Ok(positions) => {
                    sync |= write.sync;
                    self.metrics.wal_written_bytes.inc_by(write.ops.iter().map(payload_bytes).sum());
                    done.push(Event::Written { number: write.number, positions });
                    self.pending.pop_front();
                }
                // The write stays first in the queue until there is space again, to preserve the order.
                Err(WriteError::Full) => break,
                Err(error) => return self.failed("the write-ahead log failed", &error),
            }
        }
        if done.is_empty() {
            return;
        }
        self.idle = false;
        self.last_write = Instant::now();
        if sync {
            let began = self.last_write;
            if let Err(error) = self.scheduler.sync(|| self.log.sync()) {
                return self.failed("the write-ahead log failed", &error);
            }
            self.metrics.wal_fsync_seconds.observe(began.elapsed().as_secs_f64());
            self.metrics.wal_fsync_writes.observe(f64::from(u32::try_from(done.len()).unwrap_or(u32::MAX)));
        }
        self.core.send(CoreInput::Events(done));
        if !self.log.is_full()
            && let Some(request) = self.log.begin_preallocation()
        {
            self.send_preallocation(request);
        }
    }

    /// Requests the next segment or the reserve, whichever is missing.
    fn request_allocation(&mut self) {
        if let Some(request) = self.log.begin_allocation() {
            self.send_preallocation(request);
        }
    }

    fn send_preallocation(&self, request: Preallocation<D>) {
        // If that thread has ended, the log allocates its segments itself.
        let _without = self.preallocations.send(request);
    }

    fn mark_idle(&mut self) {
        if self.idle {
            return;
        }
        match self.log.mark_idle() {
            Ok(_) | Err(WriteError::Full) => self.idle = true,
            Err(error) => self.failed("the write-ahead log failed", &error),
        }
    }

    /// Aborts the process, unless the log was abandoned: then its directory may be gone, and no caller waits for it.
    fn failed(&self, what: &str, error: &dyn Display) {
        if !self.abandoned.load(Ordering::Acquire) {
            fatal(what, error);
        }
    }

    /// Reclaims segments and reports the state of the disk to the core.
    fn check_disk(&mut self) {
        let now = Instant::now();
        // Report a full disk at once, since the remaining space must serve votes and deletions instead of another 200
        // ms of publishes.
        let full = self.log.is_full() || !self.pending.is_empty();
        if now < self.last_check + CHECK_INTERVAL && full == self.reported_full {
            return;
        }
        if let Err(error) = self.log.check_files() {
            return self.failed("the write-ahead log is gone", &error);
        }
        self.log.mark_end();
        let elapsed = now - std::mem::replace(&mut self.last_check, now);
        let written = self.log.written_bytes();
        let grown = written - std::mem::replace(&mut self.last_check_bytes, written);
        self.scheduler.set_log_rate((grown as f64 / elapsed.max(CHECK_INTERVAL).as_secs_f64()) as u64);
        self.log.set_write_heavy(grown as f64 >= WRITE_HEAVY_BYTES_PER_S * elapsed.as_secs_f64());
        let stats = self.log.stats();
        if stats.reclaimable_segments > 0 {
            match self.log.reclaim() {
                Ok(segments) => tracing::debug!(segments, "log segments reclaimed"),
                // Reclaiming copies data to the head of the log, and there is no space for it yet.
                Err(WriteError::Full) => {}
                Err(error) => return self.failed("the write-ahead log failed", &error),
            }
        }
        self.advance_renewal();
        // Also on a full disk: a successful preallocation shows that there is space again.
        self.request_allocation();
        if now > self.last_write + DELETE_RECYCLED_AFTER
            && let Err(error) = self.log.delete_recycled()
        {
            tracing::warn!(%error, "cannot delete a recycled log file");
        }
        let full = self.log.is_full() || !self.pending.is_empty();
        let pressure: Vec<ShardId> = self.log.pressure();
        if full != self.reported_full || !pressure.is_empty() {
            if full != self.reported_full {
                report_disk_state(full);
            }
            self.reported_full = full;
            self.core.event(Event::Disk { pressure, full });
        }
        let stats = self.log.stats();
        self.scheduler.set_disabled(full || stats.sealed_segments >= UNTHROTTLED_SEGMENTS);
        self.metrics.update_log(&stats);
        self.report_space(now);
    }

    fn advance_renewal(&mut self) {
        // Writes that wait for space may be older than the renewal.
        if !self.pending.is_empty() {
            return;
        }
        match self.log.advance_renewal() {
            Ok(Some(pinning)) => self.core.event(Event::LogRenewed(pinning)),
            Ok(None) | Err(WriteError::Full) => {}
            // If the log itself has failed, the next step reports that.
            Err(WriteError::Io(error)) => tracing::warn!(%error, "cannot erase old log files"),
            Err(error) => self.failed("the write-ahead log failed", &error),
        }
    }

    fn report_space(&mut self, now: Instant) {
        if now < self.next_space_report {
            return;
        }
        self.next_space_report = now + SPACE_INTERVAL;
        let disk = self.log.disk();
        if let Some(total_bytes) = disk.total_bytes()
            && let Ok(free_bytes) = disk.free_bytes()
        {
            self.core.event(Event::DiskSpace(DiskSpace { free_bytes, total_bytes }));
        }
    }
}

fn report_disk_state(full: bool) {
    if full {
        tracing::warn!("disk full: publishes are refused; free space, or wait until old messages expire");
    } else {
        tracing::info!("disk has space again: publishes are accepted");
    }
}

fn payload_bytes(op: &Op) -> u64 {
    match op {
        Op::Append { entries, .. } => entries.iter().map(|entry| entry.data.len() as u64).sum(),
        Op::Base { base, .. } | Op::Reset { base, .. } => base.state.len() as u64,
        Op::Note(note) => note.len() as u64,
        Op::HardState { .. } | Op::Destroy { .. } | Op::DropSalvage(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use hcube_core::ids::ReplicaId;
    use hcube_log::disk::faulty::FaultyDisk;
    use hcube_log::{Base, Config, Entry};
    use tokio::time::timeout;

    use super::*;
    use crate::peer::inbox::CoreReceiver;

    const SHARD: ShardId = ShardId(1);
    const SEGMENT: u64 = 64 << 10;

    struct Fixture {
        disk: FaultyDisk,
        jobs: Sender<LogJob<FaultyDisk>>,
        core: std::cell::RefCell<CoreReceiver>,
        events: std::cell::RefCell<VecDeque<Event>>,
        threads: Vec<thread::JoinHandle<()>>,
        abandoned: Arc<AtomicBool>,
        index: u64,
    }

    /// Starts a log thread with queued jobs.
    fn fixture(queued: impl FnOnce(&mut Fixture)) -> Fixture {
        let disk = FaultyDisk::new();
        let config = Config { segment_bytes: SEGMENT, sealed_segments_target: 1 };
        let (mut log, _) = Log::open(disk.clone(), config).unwrap();
        log.write(&[Op::Base { shard: SHARD, replica: ReplicaId(1), base: Base::default() }]).unwrap();
        log.sync().unwrap();
        let (jobs, queue) = mpsc::channel();
        let (preallocations, requests) = mpsc::channel();
        let metrics = Arc::new(Metrics::new());
        let (inputs, core) = CoreSender::new(Arc::clone(&metrics));
        let abandoned = Arc::new(AtomicBool::new(false));
        let results = jobs.clone();
        let log_thread = LogThread::new(
            log,
            queue,
            preallocations,
            inputs,
            metrics,
            Arc::clone(&abandoned),
            Arc::default(),
        );
        let (events, threads) = (VecDeque::new().into(), Vec::new());
        let mut fixture = Fixture { disk, jobs, core: core.into(), events, threads, abandoned, index: 0 };
        queued(&mut fixture);
        fixture
            .threads
            .push(thread::spawn(move || preallocate_segments(&requests, &results, &IoScheduler::default())));
        fixture.threads.push(thread::spawn(move || log_thread.run()));
        fixture
    }

    impl Fixture {
        fn append(&mut self, bytes: usize, sync: bool) {
            self.index += 1;
            let entry = Entry { index: self.index, term: 1, kind: 0, data: vec![7; bytes].into() };
            let ops = vec![Op::Append { shard: SHARD, entries: vec![entry] }];
            self.jobs.send(LogJob::Write(Write { number: self.index, ops, sync })).unwrap();
        }

        fn next(&self) -> CoreInput {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let mut core = self.core.borrow_mut();
            let next = async { timeout(Duration::from_secs(10), core.recv()).await };
            runtime.block_on(next).unwrap().unwrap()
        }

        fn event(&self) -> Event {
            let mut events = self.events.borrow_mut();
            while events.is_empty() {
                match self.next() {
                    CoreInput::Event(event) => events.push_back(event),
                    CoreInput::Events(all) => events.extend(all),
                    other => panic!("{other:?}"),
                }
            }
            events.pop_front().unwrap()
        }

        /// The number of the next completed write. Skips other events.
        fn written(&self) -> u64 {
            loop {
                if let Event::Written { number, positions } = self.event() {
                    assert_eq!(positions.len(), 1);
                    return number;
                }
            }
        }

        fn full(&self) -> bool {
            loop {
                if let Event::Disk { full, .. } = self.event() {
                    return full;
                }
            }
        }

        fn stop(self) -> FaultyDisk {
            // An abandoned thread may have ended already.
            let _ended = self.jobs.send(LogJob::Stop);
            self.threads.into_iter().for_each(|thread| thread.join().unwrap());
            self.disk
        }
    }

    fn entries(disk: FaultyDisk) -> usize {
        let config = Config { segment_bytes: SEGMENT, sealed_segments_target: 1 };
        Log::open(disk, config).unwrap().1.shards[&SHARD].entries.len()
    }

    #[test]
    fn pending_writes_share_one_sync_and_are_reported_in_order() {
        let mut before = 0;
        let fixture = fixture(|fixture| {
            before = fixture.disk.counters().syncs;
            (0..20).for_each(|count| fixture.append(100, count != 19));
        });
        assert_eq!((0..20).map(|_| fixture.written()).collect::<Vec<_>>(), (1..=20).collect::<Vec<_>>());
        // One sync for the batch. The preallocation and the idle mark may add others.
        let syncs = fixture.disk.counters().syncs - before;
        assert!(syncs <= 4, "{syncs} syncs for one batch");
        let disk = fixture.stop();
        disk.crash(1);
        assert_eq!(entries(disk), 20);
    }

    #[test]
    fn full_disk_is_reported_and_pending_writes_complete_once_there_is_space() {
        let mut fixture = fixture(|_| {});
        fixture.append(10, true);
        assert_eq!(fixture.written(), 1);
        fixture.disk.set_capacity(Some(2 * SEGMENT));
        (0..4).for_each(|_| fixture.append(50_000, true));
        while !fixture.full() {}
        fixture.disk.set_capacity(None);
        while fixture.written() < 5 {}
        while fixture.full() {}
        assert_eq!(entries(fixture.stop()), 5);
    }

    #[test]
    fn a_deletion_is_written_behind_publishes_that_filled_the_disk() {
        let mut fixture = fixture(|_| {});
        fixture.append(10, true);
        assert_eq!(fixture.written(), 1);
        while fixture.disk.files().iter().all(|(path, _)| path != "log/reserve.tmp") {
            thread::sleep(Duration::from_millis(1));
        }
        let used = fixture.disk.files().iter().map(|(_, bytes)| bytes).sum();
        fixture.disk.set_capacity(Some(used));
        // One for each of the active segment, the preallocated one and the reserve.
        (0..3).for_each(|_| fixture.append(50_000, true));
        fixture.append(30, true);
        while fixture.written() < 5 {}
        assert_eq!(entries(fixture.stop()), 5);
    }

    #[test]
    fn abandoned_writes_are_dropped() {
        let mut fixture = fixture(|_| {});
        fixture.append(10, true);
        assert_eq!(fixture.written(), 1);
        fixture.abandoned.store(true, Ordering::Release);
        fixture.append(10, true);
        assert_eq!(entries(fixture.stop()), 1);
    }

    #[test]
    fn pressure_is_reported_until_segments_are_flushed() {
        let mut fixture = fixture(|_| {});
        (0..6).for_each(|_| fixture.append(40_000, true));
        loop {
            if let Event::Disk { pressure, full } = fixture.event() {
                assert!(!full);
                assert_eq!(pressure, [SHARD]);
                break;
            }
        }
        fixture.stop();
    }
}
