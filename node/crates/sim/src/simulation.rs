//! The simulated cluster: machines, network and the event queue.

mod actions;
mod addresses;
mod archive;
mod disk;
mod links;
mod oracle;
mod reset_founder;

use std::collections::{BTreeMap, BTreeSet};

use hcube_archive::{StoreRequest, StoreResult};
use hcube_broker::Config;
use hcube_core::ids::Incarnation;
use hcube_metadata::Meta;
use hcube_protocol::coordinator::CoordinatorOutput;
use hcube_protocol::{Event, LocalRecords, Now, PublishConnection, Reply, Request, RequestId, WatchRequest};

use crate::counters::EventCounters;
use crate::injected_bug::InjectedBug;
use crate::invariants::{Invariants, clocks};
use crate::machine::{Machine, NEW_LEVEL, StartResult};
use crate::network::SimNetwork;
use crate::store::StoreLink;
use crate::streams::{RngStreams, once_in};
use disk::Job;

/// Tick interval of a peer in microseconds of its own clock.
const TICK_US: u64 = 100_000;
/// Wall-clock time at the start of the simulation.
const EPOCH_MS: u64 = 1_800_000_000_000;

/// A scheduled event of a machine.
#[derive(Debug)]
pub(crate) enum ScheduledEvent {
    Tick,
    /// A frame from another machine's process arrives.
    Deliver {
        from: usize,
        bytes: Vec<u8>,
    },
    /// An invitation to the cluster arrives.
    Invitation(Vec<u8>),
    /// The disk starts the waiting writes.
    StartWrites,
    /// The disk has completed its current writes.
    CompleteWrites,
    /// A full disk is checked again.
    CheckFullDisk,
    /// A read, flush or similar job is executed.
    Storage(Job),
    /// The background thread with this number begins a piece, or has completed one.
    Background(usize),
    Event(Event),
    /// The coordinator handles its inputs.
    Coordinate,
    /// Its outputs arrive at the peer, in their order.
    Coordinated(Vec<CoordinatorOutput>),
    Archive(ArchiveEvent),
    /// The process is started again.
    Start,
}

#[derive(Debug)]
pub(crate) enum ArchiveEvent {
    /// The archiver handles its inputs.
    Inputs,
    /// The peer handles the archiver's outputs.
    Outputs,
    Execute(StoreRequest),
    Answer(u64, StoreResult),
}

/// Initial state and parameters.
pub(crate) struct SimulationConfig {
    pub meta: Meta,
    pub config: Config,
    pub log_config: hcube_log::Config,
    /// Requests are only sent over edges of the hypercube. Replication is not affected.
    pub edges_only: bool,
    /// The machine whose clock may be wrong by days. All others are correct.
    pub wrong_clock: Option<usize>,
    pub bug: Option<InjectedBug>,
}

/// The simulated cluster.
pub(crate) struct Simulation {
    pub time_us: u64,
    pub machines: Vec<Machine>,
    pub network: SimNetwork,
    pub invariants: Invariants,
    pub counters: EventCounters,
    pub streams: RngStreams,
    pub log_config: hcube_log::Config,
    /// Requests are only sent over edges of the hypercube.
    pub edges_only: bool,
    /// The machine whose clock may be wrong by days. All others are correct.
    pub wrong_clock: Option<usize>,
    bug: Option<InjectedBug>,
    config: Config,
    queue: BTreeMap<(u64, u64), (usize, u64, ScheduledEvent)>,
    order: u64,
    trace: u64,
    next_request: u64,
    next_incarnation: u128,
    genesis: Meta,
    /// No disk may be lost before this time, because slots may be moving to a single replica.
    pub no_losses_before_us: u64,
    /// Pairs of machines that were ever linked.
    ever_linked: BTreeSet<(usize, usize)>,
    pub replies: BTreeMap<RequestId, Reply>,
    /// Whether pinned segments count as well used. With the small batches of a simulation, they hardly ever are.
    pub keeps_pinned_segments: bool,
    /// Whether peers are sometimes busy, and execute their actions only after further events.
    pub defers_actions: bool,
    /// The machine whose writes do not complete.
    pub hung_disk: Option<usize>,
    /// Whether all copies of some records were damaged on purpose.
    pub expects_loss: bool,
    pub store: StoreLink,
    /// The machine whose Raft messages are lost in both directions, while its requests and responses arrive.
    pub muted: Option<usize>,
    /// The responses to watches.
    pub watched: Vec<(RequestId, Vec<LocalRecords>)>,
    /// How often each machine sent each batch to each node.
    #[cfg(test)]
    pub sent_batches: BTreeMap<(usize, hcube_core::ids::NodeId, u64), u64>,
}

impl Simulation {
    /// A cluster without machines.
    fn empty(setup: SimulationConfig, mut streams: RngStreams) -> Self {
        let SimulationConfig { meta, config, log_config, edges_only, wrong_clock, bug } = setup;
        Self {
            time_us: 0,
            machines: Vec::new(),
            network: SimNetwork::new(streams.network.split()),
            invariants: Invariants::new(&meta),
            counters: EventCounters::default(),
            streams,
            log_config,
            edges_only,
            wrong_clock,
            bug,
            config,
            queue: BTreeMap::new(),
            order: 0,
            trace: 0,
            next_request: 0,
            next_incarnation: 0,
            genesis: meta,
            no_losses_before_us: 0,
            ever_linked: BTreeSet::new(),
            replies: BTreeMap::new(),
            keeps_pinned_segments: false,
            defers_actions: true,
            hung_disk: None,
            expects_loss: false,
            store: StoreLink::default(),
            muted: None,
            watched: Vec::new(),
            #[cfg(test)]
            sent_batches: BTreeMap::new(),
        }
    }

    /// Another cluster without machines, with the same time, settings and store.
    pub fn beside(&mut self, meta: Meta) -> Self {
        let setup = SimulationConfig {
            meta,
            config: self.config.clone(),
            log_config: self.log_config.clone(),
            edges_only: false,
            wrong_clock: None,
            bug: self.bug,
        };
        let store = StoreLink { store: self.store.store.clone(), ..StoreLink::default() };
        Self {
            time_us: self.time_us,
            trace: self.trace,
            store,
            ..Self::empty(setup, RngStreams::new(self.streams.archive.next_u64()))
        }
    }

    pub fn new(setup: SimulationConfig, streams: RngStreams) -> Self {
        let meta = setup.meta.clone();
        let mut sim = Self::empty(setup, streams);
        for member in meta.members.values() {
            let at = sim.add_machine();
            assert_eq!(sim.machines[at].incarnation, member.incarnation, "founders are numbered from 1");
            sim.machines[at].feature_level = meta.feature_level;
            sim.machines[at].write_genesis(member.node, &meta, &sim.log_config);
        }
        if let Some(at) = sim.wrong_clock.filter(|_| once_in(&mut sim.streams.faults, 2)) {
            sim.set_random_clock(at);
        }
        for at in 0..sim.machines.len() {
            sim.start(at);
        }
        sim
    }

    /// Hash of all events so far.
    pub fn trace(&self) -> u64 {
        self.trace
    }

    /// Sets a clock to a wrong time, between two hours and ten days off.
    pub fn set_random_clock(&mut self, at: usize) {
        const HOUR_MS: i64 = 3_600_000;
        self.counters.wrong_clocks += 1;
        let rng = &mut self.streams.faults;
        let off_ms = 2 * HOUR_MS + rng.below(238 * 3_600_000).cast_signed();
        self.machines[at].clock_offset_ms = if once_in(rng, 2) { off_ms } else { -off_ms };
    }

    /// Whether this bug is injected.
    pub fn has_bug(&self, bug: InjectedBug) -> bool {
        self.bug == Some(bug)
    }

    /// Adds a machine with an empty disk. It is off.
    pub fn add_machine(&mut self) -> usize {
        self.next_incarnation += 1;
        let rng = &mut self.streams.machines;
        let (ahead, speed) = (rng.below(500).cast_signed(), 990 + rng.below(21));
        let machine = Machine::new(Incarnation(self.next_incarnation), ahead, speed);
        self.machines.push(machine);
        self.machines.len() - 1
    }

    /// Whether the feature level was raised since the start.
    pub fn level_was_raised(&self) -> bool {
        self.newest_meta().feature_level > self.genesis.feature_level
    }

    pub fn now(&self, at: usize) -> Now {
        let machine = &self.machines[at];
        let mono_ms = self.time_us * machine.clock_speed / 1_000_000;
        Now { mono_ms, wall_ms: (EPOCH_MS + mono_ms).saturating_add_signed(machine.clock_offset_ms) }
    }

    /// A batch was read.
    pub fn check_timestamp(&self, timestamp_ms: u64) {
        if self.wrong_clock.is_some() {
            clocks::check_timestamp(timestamp_ms, EPOCH_MS, EPOCH_MS + self.time_us / 1000);
        }
    }

    /// Starts a machine, possibly with a newer version.
    pub fn start(&mut self, at: usize) {
        if once_in(&mut self.streams.machines, 3) {
            self.machines[at].feature_level = NEW_LEVEL;
        }
        let (now, seed) = (self.now(at), self.streams.machines.next_u64());
        self.inject_disk_bugs(&self.machines[at].disk);
        match self.machines[at].start(&self.config, &self.log_config, now, seed) {
            StartResult::Unbound => {}
            StartResult::Peer(recovery) => {
                self.counters.torn_bytes += recovery.torn_bytes;
                self.invariants.on_start(at, &self.machines[at], &recovery);
                let actions = self.machines[at].process_mut().map(|process| process.peer.take_actions());
                self.execute_actions(at, actions.unwrap_or_default());
            }
            StartResult::Refused(reason) => return self.handle_refused_start(at, &reason),
            StartResult::SyncFailed => return self.schedule(at, 1_000_000, ScheduledEvent::Start),
        }
        let first_tick = self.streams.machines.below(TICK_US);
        self.schedule(at, first_tick, ScheduledEvent::Tick);
    }

    /// Handles a refused start. It is correct if the disk is damaged or the peer was replaced.
    fn handle_refused_start(&mut self, at: usize, reason: &str) {
        self.invariants.on_refused_start(&self.machines[at], reason);
        self.machines[at].refused = true;
        self.counters.refused_starts += 1;
    }

    /// Simulates a power failure of a machine.
    pub fn crash(&mut self, at: usize) {
        let seed = self.streams.disk.next_u64();
        self.machines[at].crash(seed);
        self.invariants.on_end(at);
        self.counters.crashes += 1;
        self.inject_restart_bugs(at);
    }

    /// Ends a process. The operating system still has its writes.
    pub fn kill(&mut self, at: usize) {
        self.machines[at].end();
        self.invariants.on_end(at);
    }

    /// Replaces the disk of a machine that is off with an earlier copy.
    pub fn restore_disk(&mut self, at: usize, snapshot: hcube_log::disk::faulty::FaultyDisk) {
        let machine = &mut self.machines[at];
        assert!(machine.is_off(), "the disk is in use");
        machine.disk = snapshot;
        machine.was_injured = true;
        machine.was_restored = true;
    }

    /// The process exits and is restarted later.
    fn exit_process(&mut self, at: usize) {
        self.kill(at);
        let pause = 200_000 + self.streams.machines.below(2_000_000);
        self.schedule(at, pause, ScheduledEvent::Start);
    }

    /// Turns a machine off permanently.
    pub fn switch_off(&mut self, at: usize) {
        if !self.machines[at].is_off() {
            self.crash(at);
        }
    }

    /// Sends a request to a machine. The reply is added to `replies`, unless the machine fails first.
    pub fn send_request(&mut self, at: usize, request: Request, timeout_ms: u32) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.schedule(
            at,
            0,
            ScheduledEvent::Event(Event::Request { id, request, timeout_ms, connection: None }),
        );
        id
    }

    /// Gives a publish to a running peer at once. In the queue, a pause of the machine could change its order.
    pub fn send_in_order(
        &mut self,
        at: usize,
        request: Request,
        timeout_ms: u32,
        connection: PublishConnection,
    ) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.handle_event(at, Event::Request { id, request, timeout_ms, connection: Some(connection) });
        id
    }

    /// Begins a watch, and ends it after `wait_us`.
    pub fn watch(&mut self, at: usize, request: WatchRequest, wait_us: u64) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.schedule(at, 0, ScheduledEvent::Event(Event::Watch { id, request }));
        self.schedule(at, wait_us, ScheduledEvent::Event(Event::EndWatch(id)));
        id
    }

    /// Cancels a request.
    pub fn cancel(&mut self, at: usize, id: RequestId) {
        self.schedule(at, 0, ScheduledEvent::Event(Event::Cancel(id)));
    }

    fn schedule(&mut self, at: usize, delay_us: u64, event: ScheduledEvent) {
        self.order += 1;
        let boot_id = self.machines[at].boot_id;
        self.queue.insert((self.time_us + delay_us, self.order), (at, boot_id, event));
    }

    /// Processes the next event, if it is scheduled before `until_us`.
    pub fn step(&mut self, until_us: u64) -> bool {
        let Some(entry) = self.queue.first_entry() else {
            self.time_us = until_us;
            return false;
        };
        if entry.key().0 > until_us {
            self.time_us = until_us;
            return false;
        }
        let ((time_us, order), (at, boot_id, event)) = entry.remove_entry();
        self.time_us = time_us;
        let machine = &self.machines[at];
        // Frames in transit reach the current process. All other events belong to the process that scheduled them.
        let current = machine.boot_id == boot_id || matches!(event, ScheduledEvent::Deliver { .. });
        if !current || (machine.is_off() && !matches!(event, ScheduledEvent::Start)) {
            return true;
        }
        if machine.paused && !matches!(event, ScheduledEvent::StartWrites | ScheduledEvent::CompleteWrites) {
            self.queue.insert((time_us + 50_000, order), (at, boot_id, event));
            return true;
        }
        self.update_trace(at, &event);
        self.dispatch(at, event);
        true
    }

    /// Processes all events up to this time.
    pub fn run_until(&mut self, until_us: u64) {
        while self.step(until_us) {}
    }

    fn update_trace(&mut self, at: usize, event: &ScheduledEvent) {
        let text = match event {
            ScheduledEvent::Deliver { from, bytes } => format!("{from} {:x}", crc32c::crc32c(bytes)),
            ScheduledEvent::Invitation(bytes) => format!("{:x}", crc32c::crc32c(bytes)),
            ScheduledEvent::Archive(ArchiveEvent::Execute(request)) => request.id.to_string(),
            ScheduledEvent::Archive(ArchiveEvent::Answer(id, result)) => format!("{id} {}", result.is_ok()),
            other => format!("{other:?}"),
        };
        let line = format!("{} {at} {text}", self.time_us);
        self.trace = self.trace.rotate_left(5) ^ u64::from(crc32c::crc32c(line.as_bytes()));
    }

    fn dispatch(&mut self, at: usize, event: ScheduledEvent) {
        match event {
            ScheduledEvent::Tick => self.tick(at),
            ScheduledEvent::Deliver { from, bytes } => self.receive_frame(at, from, bytes),
            ScheduledEvent::Invitation(bytes) => self.handle_invitation(at, bytes),
            ScheduledEvent::StartWrites => self.start_writes(at),
            ScheduledEvent::CompleteWrites if self.hung_disk == Some(at) => self.schedule(at, TICK_US, event),
            ScheduledEvent::CompleteWrites => self.complete_writes(at),
            ScheduledEvent::CheckFullDisk => self.check_full_disk(at),
            ScheduledEvent::Storage(job) => self.run_job(at, job),
            ScheduledEvent::Background(thread) => self.run_background_thread(at, thread),
            ScheduledEvent::Event(event) => self.handle_event(at, event),
            ScheduledEvent::Archive(event) => self.archive_event(at, event),
            ScheduledEvent::Coordinate => self.run_coordinator(at),
            ScheduledEvent::Coordinated(outputs) => {
                outputs.into_iter().for_each(|output| self.handle_event(at, Event::Coordinator(output)));
            }
            ScheduledEvent::Start if self.machines[at].is_off() => self.start(at),
            ScheduledEvent::Start => {}
        }
    }

    fn tick(&mut self, at: usize) {
        let interval = TICK_US * 1000 / self.machines[at].clock_speed;
        self.schedule(at, interval, ScheduledEvent::Tick);
        if self.machines[at].is_unbound() {
            return;
        }
        self.meet_others(at);
        self.update_links(at);
        self.invite_unbound(at);
        // An idle log has no writes that would advance its renewal.
        if self.machines[at]
            .process()
            .is_some_and(|process| process.log.is_renewing() && !process.reported_full)
        {
            self.check_full_disk(at);
        }
        if let Some(process) = self.machines[at].process_mut().filter(|process| process.writing.is_empty()) {
            process.log.mark_end();
        }
        self.watch_repairs(at);
        self.handle_event(at, Event::Tick);
        let Some(process) = self.machines[at].process_mut() else { return };
        process.ticks += 1;
        // Expensive checks run at every third tick.
        let thorough = process.ticks % 3 == 0;
        self.invariants.check(at, &self.machines[at], thorough);
        if self.machines[at].peer().is_some_and(hcube_broker::Peer::is_removed) {
            // Like a node, a removed peer exits.
            self.counters.left += 1;
            self.kill(at);
        }
    }

    /// Ends all faults of network, disks and clocks.
    pub fn heal(&mut self) {
        self.network.heal();
        self.store.faults = Default::default();
        self.muted = None;
        self.hung_disk = None;
        for at in 0..self.machines.len() {
            self.machines[at].paused = false;
            self.machines[at].clock_offset_ms = 0;
            self.machines[at].disk_latency_us = 2_000;
            self.machines[at].disk.set_capacity(None);
            self.machines[at].disk.clear_sync_failure();
            if self.machines[at].feature_level != NEW_LEVEL {
                // Completes the rolling upgrade.
                self.switch_off(at);
                self.machines[at].feature_level = NEW_LEVEL;
            }
        }
    }
}
