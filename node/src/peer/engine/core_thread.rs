//! The core: owns the [`Peer`], passes events to it and executes its actions.
//!
//! Runs as a task on a runtime with a single thread, beside the connections that use the core constantly.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use hcube_broker::{Peer, Status};
use hcube_log::disk::RealDisk;
use hcube_metadata::Meta;
use hcube_protocol::coordinator::CoordinatorInput;
use hcube_protocol::{Action, BatchSource, Event, Frame, LocalRecords, ReadPlan, Reply, RequestId};
use hcube_storage::Storage;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::yield_now;

use super::archive_thread::ArchiveMessage;
use super::clock::Clock;
use super::deadline::DeadlineTimer;
use super::io_scheduler::IoScheduler;
use super::log_thread::LogJob;
use super::maintenance::MaintenanceJob;
use super::readers::ReadJob;
use crate::peer::inbox::{ClientRequest, CoreInput, CoreReceiver};
use crate::peer::links::Links;
use crate::peer::metrics::{Metrics, Queue};

/// Maximum number of inputs per turn. A larger batch would delay the actions of its first inputs.
const BATCH_MAX: usize = 64;
/// Minimum interval between status updates.
const STATUS_EVERY: Duration = Duration::from_millis(50);
/// Ticks between the updates of an idle peer.
const IDLE_STATUS_TICKS: u32 = 5;
/// Log a warning if the clock differs from the other peers' clocks by more than this.
const CLOCK_OFFSET_MS_MAX: u64 = 5_000;
/// Log a warning if the newest message of a slot is further ahead of most clocks than this.
const SLOT_AHEAD_MS_MAX: u64 = 60_000;

/// The receivers of actions.
#[derive(Debug)]
pub(super) struct Outputs {
    pub log: Sender<LogJob<RealDisk>>,
    pub reads: Sender<ReadJob>,
    pub maintenance: Sender<MaintenanceJob>,
    pub compactions: Sender<hcube_protocol::compaction::CompactionStep>,
    pub coordinator: Sender<Vec<CoordinatorInput>>,
    pub repairs: Sender<hcube_protocol::damage::RepairJob>,
    pub archive: Sender<ArchiveMessage>,
    pub links: Links,
    pub storage: Arc<Storage<RealDisk>>,
    pub scheduler: Arc<IoScheduler>,
    pub metrics: Arc<Metrics>,
}

/// Runs the core until it is stopped, along with all other tasks of its runtime.
pub(super) fn run(runtime: &Runtime, core: Core) {
    // Spawned like the other tasks, so that they are scheduled fairly.
    let core = runtime.spawn(core.run());
    if let Err(error) = runtime.block_on(core) {
        std::panic::resume_unwind(error.into_panic());
    }
}

pub(super) struct Core {
    peer: Peer,
    clock: Clock,
    tick: Duration,
    next_tick: Instant,
    inputs: CoreReceiver,
    /// Whether the inputs have run out since the last tick.
    was_idle: bool,
    /// Events from actions that the core executed itself.
    internal_events: VecDeque<Event>,
    outputs: Outputs,
    replies: BTreeMap<RequestId, oneshot::Sender<Reply>>,
    watches: BTreeMap<RequestId, oneshot::Sender<Vec<LocalRecords>>>,
    /// Replies of this turn. They are sent together at its end, because the first one may wake another thread.
    replies_due: Vec<(RequestId, Reply)>,
    watches_due: Vec<(RequestId, Vec<LocalRecords>)>,
    /// Likewise for the coordinator.
    coordinator_due: Vec<CoordinatorInput>,
    status: watch::Sender<Arc<Status>>,
    /// Time of the last status update.
    status_updated: Instant,
    /// The peer was active since.
    status_is_stale: bool,
    /// The next status update does not wait for its interval.
    status_is_urgent: bool,
    meta: watch::Sender<Arc<Meta>>,
    /// The last status had a large clock offset.
    clock_is_off: bool,
    /// In the last status, a slot was far ahead of the clocks.
    slots_are_ahead: bool,
}

impl Core {
    pub fn new(
        peer: Peer,
        clock: Clock,
        tick_ms: u64,
        inputs: CoreReceiver,
        outputs: Outputs,
        status: watch::Sender<Arc<Status>>,
        meta: watch::Sender<Arc<Meta>>,
    ) -> Self {
        let tick = Duration::from_millis(tick_ms);
        let status_updated = Instant::now();
        Self {
            peer,
            clock,
            tick,
            next_tick: status_updated + tick,
            inputs,
            was_idle: true,
            internal_events: VecDeque::new(),
            outputs,
            replies: BTreeMap::new(),
            watches: BTreeMap::new(),
            replies_due: Vec::new(),
            watches_due: Vec::new(),
            coordinator_due: Vec::new(),
            status,
            status_updated,
            status_is_stale: true,
            status_is_urgent: false,
            meta,
            clock_is_off: false,
            slots_are_ahead: false,
        }
    }

    /// Runs until [`CoreInput::Stop`]. Pending requests then end with an unknown outcome.
    async fn run(mut self) {
        let mut timer = DeadlineTimer::new();
        // The runtime also counts the links and publish streams on this thread.
        let runtime = tokio::runtime::Handle::current().metrics();
        let mut counted = Duration::ZERO;
        while self.run_once(&mut timer).await {
            let busy = runtime.worker_total_busy_duration(0);
            self.outputs.metrics.threads.core.inc_by(busy.saturating_sub(counted).as_secs_f64());
            counted = busy;
        }
        let _ended = self.outputs.archive.send(ArchiveMessage::Stop);
        // Queued after all writes, so that they complete before the log thread ends.
        self.outputs.log_job(LogJob::Stop);
    }

    /// Waits for inputs or a deadline, and processes everything that is due. Returns whether to continue.
    async fn run_once(&mut self, timer: &mut DeadlineTimer) -> bool {
        let mut due = if self.status_is_stale {
            self.next_tick.min(self.status_updated + STATUS_EVERY)
        } else {
            self.next_tick
        };
        if let Some(at_ms) = self.peer.next_deadline_ms() {
            due = due.min(self.clock.instant(at_ms));
        }
        timer.expire_by(due);
        let input = tokio::select! {
            biased;
            input = self.inputs.recv() => Some(input),
            () = timer.wait() => None,
        };
        if let Some(input) = input {
            let Some(input) = input else { return false };
            let mut running = self.handle_input(input);
            let mut taken = 1;
            // Stop in time for the next tick, so that a burst of large reads does not delay heartbeats.
            while running && taken < BATCH_MAX && Instant::now() < self.next_tick {
                let Ok(input) = self.inputs.try_recv() else { break };
                running = self.handle_input(input);
                taken += 1;
            }
            self.process_actions();
            if !running {
                return false;
            }
            if taken == BATCH_MAX {
                // Let the connections on this thread run, even under constant load.
                yield_now().await;
            }
        }
        let now = Instant::now();
        self.was_idle = self.was_idle || self.inputs.is_empty();
        if now >= self.next_tick {
            self.status_is_stale |= now >= self.status_updated + IDLE_STATUS_TICKS * self.tick;
            if !std::mem::take(&mut self.was_idle) {
                self.handle_event(Event::Busy);
            }
            // After a suspension, run one tick instead of all that were missed.
            self.next_tick = (self.next_tick + self.tick).max(now);
            for failed in self.outputs.storage.take_failed_reads() {
                self.handle_event(Event::Repair(failed));
            }
            self.handle_event(Event::Tick);
            self.process_actions();
        }
        if self.peer.next_deadline_ms().is_some_and(|at_ms| self.clock.instant(at_ms) <= now) {
            self.handle_event(Event::Deadline);
            self.process_actions();
        }
        if self.peer.take_activity() {
            self.status_is_stale = true;
            timer.mark_busy();
        }
        self.publish_status(now);
        true
    }

    /// Handles one input. Returns whether to continue.
    fn handle_input(&mut self, input: CoreInput) -> bool {
        self.outputs.metrics.dequeued(Queue::Core);
        match input {
            CoreInput::Event(Event::Cancel(id)) => {
                self.replies.remove(&id);
                self.handle_event(Event::Cancel(id));
            }
            CoreInput::Event(event) => self.handle_event(event),
            CoreInput::Frame { from, frame, permit } => {
                self.handle_event(Event::Frame { from, frame });
                drop(permit);
            }
            CoreInput::Events(events) => events.into_iter().for_each(|event| self.handle_event(event)),
            CoreInput::Request(ClientRequest { id, request, timeout_ms, connection, reply }) => {
                self.replies.insert(id, reply);
                self.handle_event(Event::Request { id, request, timeout_ms, connection });
            }
            CoreInput::Watch { id, request, reply } => {
                self.watches.insert(id, reply);
                self.handle_event(Event::Watch { id, request });
            }
            CoreInput::EndWatch(id) => self.handle_event(Event::EndWatch(id)),
            CoreInput::Invitation { incarnation, reply } => {
                // The receiver may be gone if the connection has just closed.
                let _gone = reply.send(self.peer.invitation(incarnation));
            }
            CoreInput::Stop => return false,
        }
        true
    }

    fn handle_event(&mut self, event: Event) {
        // Kafka's clients ask for another leader as soon as they lose one, and then not for a second.
        self.status_is_urgent |= matches!(event, Event::LinkDown(_));
        self.peer.handle_event(self.clock.now(), event);
    }

    /// Executes the resulting actions, until there are none left.
    fn process_actions(&mut self) {
        loop {
            let mut actions = self.peer.take_actions().into_iter();
            while let Some(action) = actions.next() {
                self.execute(action, actions.as_slice());
            }
            if self.internal_events.is_empty() {
                break;
            }
            for event in std::mem::take(&mut self.internal_events) {
                self.handle_event(event);
            }
        }
        // Publish the metadata before the replies to the changes.
        if !Arc::ptr_eq(&self.meta.borrow(), self.peer.meta()) {
            self.meta.send_replace(Arc::clone(self.peer.meta()));
        }
        if !self.coordinator_due.is_empty() {
            // That thread ends after the core.
            let _ended = self.outputs.coordinator.send(std::mem::take(&mut self.coordinator_due));
        }
        for (id, reply) in self.replies_due.drain(..) {
            if let Some(sender) = self.replies.remove(&id) {
                // The receiver may be gone if the client has just disconnected.
                let _gone = sender.send(reply);
            }
        }
        for (id, found) in self.watches_due.drain(..) {
            let _gone = self.watches.remove(&id).expect("a watch has one response").send(found);
        }
    }

    fn execute(&mut self, action: Action, later: &[Action]) {
        let outputs = &self.outputs;
        match action {
            Action::Write(write) => outputs.log_job(LogJob::Write(write)),
            Action::RenewLog => outputs.log_job(LogJob::Renew),
            Action::Send { to, frame: frame @ (Frame::Pulse(_) | Frame::Clock { .. }) }
                if later
                    .iter()
                    .any(|action| matches!(action, Action::Send { to: next, .. } if *next == to)) =>
            {
                outputs.links.send_with_next(to, frame);
            }
            Action::Send { to, frame } => outputs.links.send(to, frame),
            Action::Reply { id, reply } => self.replies_due.push((id, reply)),
            Action::Watched { id, found } => self.watches_due.push((id, found)),
            Action::Coordinator(input) => self.coordinator_due.push(input),
            // Data in memory needs no reader thread, whose wake-up would cost more than the read.
            Action::Read { token, plan } if in_memory(&plan) => {
                self.internal_events
                    .push_back(Event::ReadDone { token, result: outputs.storage.read(&plan) });
            }
            Action::Read { token, plan } => {
                outputs.read_job(ReadJob::Read { token, plan, queued_at: Instant::now() });
            }
            Action::Fetch(fetch) => outputs.read_job(ReadJob::Fetch(fetch)),
            Action::Flush(flush) => outputs.maintenance_job(MaintenanceJob::Flush(flush)),
            Action::Receive { file, partition, batches, is_last } => {
                outputs.maintenance_job(MaintenanceJob::Receive { file, partition, batches, is_last });
            }
            // The thread only ends with the process.
            Action::Compact(step) => _ = outputs.compactions.send(step),
            Action::Repair(job) => _ = outputs.repairs.send(job),
            Action::Archive(input) => _ = outputs.archive.send(ArchiveMessage::Peer(Box::new(input))),
            Action::RemoveFiles(files) => outputs.maintenance_job(MaintenanceJob::Remove(files)),
        }
    }

    fn publish_status(&mut self, now: Instant) {
        let is_urgent = std::mem::take(&mut self.status_is_urgent);
        if !is_urgent && (!self.status_is_stale || now < self.status_updated + STATUS_EVERY) {
            return;
        }
        let status = Arc::new(self.peer.status());
        self.outputs.metrics.update(&status);
        self.warn_about_clock(status.clock_offset_ms);
        self.warn_about_slot_times(status.slots_ahead_ms);
        match status.observations.illness {
            illness if illness == self.status.borrow().observations.illness => {}
            Some(cause) => {
                tracing::warn!(?cause, "this peer is ill and leaves its work to others; run `hcube doctor`")
            }
            None => tracing::info!("this peer has recovered"),
        }
        super::scrub_thread::log_changes(&self.status.borrow().damage, &status.damage);
        self.status.send_replace(status);
        self.status_updated = now;
        self.status_is_stale = false;
    }

    /// Logs when the clock offset becomes large, or normal again.
    fn warn_about_clock(&mut self, offset_ms: i64) {
        let is_off = offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX;
        if is_off && !self.clock_is_off {
            tracing::warn!(
                offset_ms,
                "the clock of this peer differs from the other peers' clocks; check its NTP service"
            );
        } else if !is_off && self.clock_is_off {
            tracing::info!(offset_ms, "the clock of this peer agrees with the other peers' clocks again");
        }
        self.clock_is_off = is_off;
    }

    /// Logs when messages have times in the future, because clocks were ahead.
    fn warn_about_slot_times(&mut self, ahead_ms: u64) {
        let are_ahead = ahead_ms > SLOT_AHEAD_MS_MAX;
        if are_ahead && !self.slots_are_ahead {
            tracing::warn!(
                ahead_ms,
                "the newest messages have a time in the future, because the clocks of most peers were ahead or are behind \
                 now; check their NTP services"
            );
        } else if !are_ahead && self.slots_are_ahead {
            tracing::info!("new messages have the right time again");
        }
        self.slots_are_ahead = are_ahead;
    }
}

impl Outputs {
    // These threads end after the core, or abort the process. Errors of `send` can therefore be ignored.

    fn log_job(&self, job: LogJob<RealDisk>) {
        if self.log.send(job).is_ok() {
            self.metrics.enqueued(Queue::Log);
        }
    }

    fn read_job(&self, job: ReadJob) {
        if self.reads.send(job).is_ok() {
            self.metrics.enqueued(Queue::Reads);
        }
    }

    fn maintenance_job(&self, job: MaintenanceJob) {
        if !matches!(job, MaintenanceJob::Flush(_)) {
            self.scheduler.begin_urgent();
        }
        if self.maintenance.send(job).is_ok() {
            self.metrics.enqueued(Queue::Maintenance);
        }
    }
}

/// Whether a read needs neither the disk nor the time to cut deleted records from a batch.
fn in_memory(plan: &ReadPlan) -> bool {
    let is_ready =
        |source: &_| matches!(source, BatchSource::Memory(stored) if stored.base_offset >= plan.log_start);
    plan.sources.iter().all(is_ready)
}
