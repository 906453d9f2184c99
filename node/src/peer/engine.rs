//! The threads of a running peer, around the pure [`Peer`], and the data flow between them.
//!
//! ```text
//! clients, links ──> core (the Peer) ──> log thread ──> core
//!                                   ├──> readers ─────> core
//!                                   ├──> maintenance ─> core
//!                                   ├──> compaction ──> core
//!                                   ├──> scrub ───────> core
//!                                   ├──> coordinator ─> core
//!                                   ├──> archive ─────> core
//!                                   └──> links, clients
//! ```
//!
//! Links and publish streams are read on the core's thread ([`CoreRuntime`]), all other client connections elsewhere.
//!
//! The channels between threads are unbounded, so no thread ever blocks on another one and deadlocks are impossible.
//! Memory is bounded at the sources instead: [`Handle`] limits the requests in flight, each link limits the bytes that it
//! reads ahead, and Raft limits the outstanding work of the core.

mod archive_thread;
mod clock;
mod compaction_thread;
mod coordinator_thread;
mod core_thread;
mod deadline;
mod deletion_thread;
mod fatal;
mod io_scheduler;
mod log_thread;
mod maintenance;
mod readers;
mod scrub_thread;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use hcube_broker::{Peer, start};
use hcube_coordinator::Coordinator;
use hcube_log::buffers::BUFFERS;
use hcube_log::disk::RealDisk;
use hcube_log::identity::MemberIdentity;
use hcube_log::schedule::DiskShare;
use hcube_log::{Log, OpenError};
use hcube_metadata::Meta;
use hcube_objects::ObjectStores;
use hcube_protocol::coordinator::CoordinatorInput;
use hcube_storage::Storage;
use tokio::runtime;
use tokio::sync::watch;

use super::config::Config;
use super::core_runtime::CoreRuntime;
use super::handle::Handle;
use super::inbox::{CoreInput, CoreSender};
use super::links::Links;
use super::metrics::Metrics;
use super::own_addresses;
use archive_thread::ArchiveThread;
use clock::Clock;
use core_thread::{Core, Outputs};
use io_scheduler::IoScheduler;
use log_thread::{LogJob, LogThread};
use maintenance::MaintenanceThread;
use readers::ReadQueue;

/// Space in a base for everything except the state: its configuration and the references to its files.
const BASE_EXTRA_BYTES: usize = 256 << 10;

/// Free space, in segments, that records received for a lagging replica must leave. The log is full when two segments
/// do not fit.
const RESERVED_SEGMENTS: u64 = 3;

/// Number of threads that read from the disk.
const READER_THREADS: usize = 4;
/// Memory for the buffers of finished reads. The largest response to a consumer has this size.
const FREE_BUFFER_BYTES_MAX: usize = 16 << 20;

/// Errors of [`Engine::start`].
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log is damaged, or does not belong to a member.
    #[error(transparent)]
    Start(#[from] start::StartError),
    /// The log belongs to another cluster.
    #[error("the log belongs to another cluster than the identity file names")]
    OtherCluster,
    /// A file or thread failed.
    #[error("{what}: {source}")]
    Io { what: &'static str, source: io::Error },
}

/// The threads of a running peer.
#[derive(Debug)]
pub(crate) struct Engine {
    handle: Handle,
    meta: watch::Receiver<Arc<Meta>>,
    inputs: CoreSender,
    core: CoreRuntime,
    /// Set when the engine is dropped without [`Engine::stop`]: nothing more is written, as after a crash.
    abandoned: Arc<AtomicBool>,
    scheduler: Arc<IoScheduler>,
    threads: Vec<JoinHandle<()>>,
}

impl Engine {
    /// Starts a peer from its disk. Reads the whole log, so it must run where blocking is allowed.
    pub fn start(
        config: &Config,
        disk: &RealDisk,
        member: MemberIdentity,
        links: Links,
        metrics: &Arc<Metrics>,
    ) -> Result<Self, Error> {
        let (deletions, deleted) = mpsc::sync_channel(deletion_thread::QUEUE_FILES);
        let disk = &disk
            .clone()
            .with_deletions(deletions, deletion_thread::FREE_SEGMENTS_MIN * config.segment_bytes);
        let OpenedPeer { mut peer, log, storage, clock } = open_peer(config, disk, member)?;
        let listed = peer.meta().members.get(&member.node);
        let addresses =
            listed.map(|listed| own_addresses::determine(disk, config, links.incarnation(), listed));
        if let Some(addresses) = addresses {
            peer.set_addresses(addresses);
        }
        let storage = Arc::new(storage);
        let abandoned = Arc::new(AtomicBool::new(false));
        let (inputs, input_queue) = CoreSender::new(Arc::clone(metrics));
        let (status_sender, status) = watch::channel(Arc::new(peer.status()));
        let (meta_sender, meta) = watch::channel(Arc::clone(peer.meta()));
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|source| Error::Io { what: "cannot start the core", source })?;
        let core_thread = CoreRuntime::new(runtime.handle().clone());
        let handle = Handle::new(
            member,
            inputs.clone(),
            core_thread.clone(),
            status,
            meta.clone(),
            Arc::clone(metrics),
        );

        let mut threads = Threads::default();
        let scheduler = Arc::new(IoScheduler::default());
        let (reads, read_queue) = mpsc::channel();
        let (maintenance, maintenance_queue) = mpsc::channel();
        let log_jobs = threads.spawn_log(log, &inputs, metrics, &abandoned, &scheduler)?;
        let free_bytes = FREE_BUFFER_BYTES_MAX.min(config.read_bytes_max / 4);
        BUFFERS.set_limit(free_bytes);
        let read_queue = ReadQueue::new(read_queue, Arc::clone(metrics), config.read_bytes_max - free_bytes);
        for _ in 0..READER_THREADS {
            let (queue, storage, inputs) = (read_queue.clone(), Arc::clone(&storage), inputs.clone());
            threads.spawn_scheduled("reader", &scheduler, move || readers::run(&queue, &storage, &inputs))?;
        }
        let maintenance_thread = MaintenanceThread {
            jobs: maintenance_queue,
            storage: Arc::clone(&storage),
            core: inputs.clone(),
            metrics: Arc::clone(metrics),
            scheduler: Arc::clone(&scheduler),
        };
        threads.spawn_scheduled("maintenance", &scheduler, move || maintenance_thread.run())?;
        let pace = Arc::clone(&scheduler);
        threads.spawn_scheduled("deletion", &scheduler, move || deletion_thread::run(&deleted, &pace))?;
        let (compactions, steps) = mpsc::channel();
        let (files, core, pace) = (Arc::clone(&storage), inputs.clone(), Arc::clone(&scheduler));
        threads.spawn_scheduled("compaction", &scheduler, move || {
            compaction_thread::run(&steps, &files, &core, &pace)
        })?;
        let (repairs, jobs) = mpsc::channel();
        let (files, core, pace) = (Arc::clone(&storage), inputs.clone(), Arc::clone(&scheduler));
        threads
            .spawn_scheduled("scrub", &scheduler, move || scrub_thread::run(&jobs, &files, &core, &pace))?;
        let coordinator = threads.spawn_coordinator(config, &meta, &inputs, metrics)?;
        let (archive, messages) = mpsc::channel();
        let archive_thread = ArchiveThread {
            config: config.archive,
            node: member.node,
            clock,
            messages,
            results: archive.clone(),
            stores: ObjectStores::new(config.archive_credentials.clone()),
            core: inputs.clone(),
            metrics: Arc::clone(metrics),
        };
        threads.spawn("archive", move || archive_thread.run())?;
        let outputs = Outputs {
            archive,
            coordinator,
            log: log_jobs,
            reads,
            maintenance,
            repairs,
            compactions,
            links,
            storage,
            scheduler: Arc::clone(&scheduler),
            metrics: Arc::clone(metrics),
        };
        let core = Core::new(peer, clock, config.tick_ms, input_queue, outputs, status_sender, meta_sender);
        threads.spawn("core", move || core_thread::run(&runtime, core))?;
        Ok(Self { handle, meta, inputs, core: core_thread, abandoned, scheduler, threads: threads.0 })
    }

    /// Handles requests of clients.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Accepts all other inputs.
    pub fn inputs(&self) -> &CoreSender {
        &self.inputs
    }

    /// The runtime of the core.
    pub fn core(&self) -> &CoreRuntime {
        &self.core
    }

    /// The applied metadata.
    pub fn meta(&self) -> watch::Receiver<Arc<Meta>> {
        self.meta.clone()
    }

    /// Simulates a crash: queued writes are dropped.
    pub fn abandon(&self) {
        self.abandoned.store(true, Ordering::Release);
    }

    /// Completes all writes and ends every thread. Blocks.
    pub fn stop(mut self) {
        self.inputs.send(CoreInput::Stop);
        self.scheduler.shut_down();
        for thread in std::mem::take(&mut self.threads) {
            // A panic has aborted the process already.
            let _ended = thread.join();
        }
    }
}

impl Drop for Engine {
    /// Simulates a crash: queued writes are dropped.
    fn drop(&mut self) {
        if !self.threads.is_empty() {
            // glibc can crash if a thread ends while it is detached.
            self.threads.clear();
            self.abandon();
            self.scheduler.shut_down();
            self.inputs.send(CoreInput::Stop);
        }
    }
}

/// A peer that was restored from its log.
struct OpenedPeer {
    peer: Peer,
    log: Log<RealDisk>,
    storage: Storage<RealDisk>,
    clock: Clock,
}

fn open_peer(config: &Config, disk: &RealDisk, member: MemberIdentity) -> Result<OpenedPeer, Error> {
    let (log, recovery) = Log::open(disk.clone(), config.log())?;
    let reader = log.reader();
    let clock = Clock::start();
    let peer = Peer::start(
        peer_config(config, &log),
        member.node,
        &recovery,
        |position| reader.read(position),
        clock.now(),
        rand::random(),
    )?;
    if peer.meta().cluster != member.cluster {
        return Err(Error::OtherCluster);
    }
    tracing::info!(
        shards = recovery.shards.len(),
        scanned_bytes = recovery.scanned_bytes,
        torn_bytes = recovery.torn_bytes,
        "log opened"
    );
    if let Some(damage) = recovery.damage.as_ref().filter(|damage| !damage.positions.is_empty()) {
        tracing::warn!(first = ?damage.positions.first(), replicas = damage.shards.len(), "the log is damaged, and is being repaired; check the disk");
    }
    let storage = Storage::new(disk.clone(), reader)
        .with_reserved_bytes(RESERVED_SEGMENTS * config.segment_bytes)
        .with_key_map(hcube_core::key::KeyHasher::new(rand::random()), config.key_map_bytes);
    let orphans = storage.remove_orphans(&recovery);
    for orphan in orphans.map_err(|source| Error::Io { what: "cannot clean up the sorted files", source })? {
        tracing::info!(file = %orphan, "removed an unreferenced sorted file");
    }
    Ok(OpenedPeer { peer, log, storage, clock })
}

#[derive(Default)]
struct Threads(Vec<JoinHandle<()>>);

impl Threads {
    /// Starts the threads that write the log and prepare its segments.
    fn spawn_log(
        &mut self,
        log: Log<RealDisk>,
        inputs: &CoreSender,
        metrics: &Arc<Metrics>,
        abandoned: &Arc<AtomicBool>,
        scheduler: &Arc<IoScheduler>,
    ) -> Result<mpsc::Sender<LogJob<RealDisk>>, Error> {
        let (log_jobs, log_queue) = mpsc::channel();
        let (preallocations, preallocation_queue) = mpsc::channel();
        let preallocated = log_jobs.clone();
        let segments_scheduler = Arc::clone(scheduler);
        self.spawn("segments", move || {
            log_thread::preallocate_segments(&preallocation_queue, &preallocated, &segments_scheduler);
        })?;
        let log_thread = LogThread::new(
            log,
            log_queue,
            preallocations,
            inputs.clone(),
            Arc::clone(metrics),
            Arc::clone(abandoned),
            Arc::clone(scheduler),
        );
        self.spawn("log", move || log_thread.run())?;
        Ok(log_jobs)
    }

    /// Starts the thread that coordinates Kafka's groups.
    fn spawn_coordinator(
        &mut self,
        config: &Config,
        meta: &watch::Receiver<Arc<Meta>>,
        inputs: &CoreSender,
        metrics: &Arc<Metrics>,
    ) -> Result<mpsc::Sender<Vec<CoordinatorInput>>, Error> {
        let (coordinator, coordinator_queue) = mpsc::channel();
        let groups = hcube_coordinator::Config { bytes_max: config.group_bytes_max, ..Default::default() };
        let (applied, core, group_metrics) = (meta.clone(), inputs.clone(), Arc::clone(metrics));
        self.spawn("groups", move || {
            coordinator_thread::run(
                Coordinator::new(groups),
                &coordinator_queue,
                &applied,
                &core,
                &group_metrics,
            );
        })?;
        Ok(coordinator)
    }

    /// Starts a thread that leaves the disk to the log.
    fn spawn_scheduled(
        &mut self,
        name: &'static str,
        scheduler: &Arc<IoScheduler>,
        run: impl FnOnce() + Send + 'static,
    ) -> Result<(), Error> {
        let scheduler = Arc::clone(scheduler);
        self.spawn(name, move || {
            scheduler.enter(DiskShare::Spare);
            run();
        })
    }

    /// Starts a thread. If it panics, the process is aborted, because the other threads depend on it.
    fn spawn(&mut self, name: &'static str, run: impl FnOnce() + Send + 'static) -> Result<(), Error> {
        let guarded = move || {
            let _guard = fatal::AbortOnPanic;
            run();
        };
        let spawned = std::thread::Builder::new().name(format!("hcube-{name}")).spawn(guarded);
        self.0.push(spawned.map_err(|source| Error::Io { what: "cannot start a thread", source })?);
        Ok(())
    }
}

/// The configuration of the peer. Limits the state of a shard to what fits into one log segment.
fn peer_config(node: &Config, log: &Log<RealDisk>) -> hcube_broker::Config {
    let config = hcube_broker::Config { feature_level: node.feature_level, ..Default::default() };
    let room =
        usize::try_from(log.payload_bytes_max()).unwrap_or(usize::MAX).saturating_sub(BASE_EXTRA_BYTES);
    hcube_broker::Config {
        base_bytes_max: config.base_bytes_max.min(room),
        full_disk_publish_bytes: node.segment_bytes / 2,
        requests_bytes_max: node.request_bytes_max,
        scrub_interval_ms: node.scrub_interval_ms,
        ..config
    }
}
