//! A simulated machine: its disk and the process that runs on it.

pub(crate) mod durable;
mod join;
pub(crate) mod shared_disk;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use hcube_archive::Archiver;
use hcube_broker::Peer;
use hcube_broker::address_book::AddressBook;
use hcube_consensus::Write;
use hcube_coordinator::Coordinator;
use hcube_core::feature;
use hcube_core::ids::{ClusterId, Incarnation, NodeId, ReplicaId, ShardId, Vertex};
use hcube_core::meta::Founder;
use hcube_log::disk::faulty::{FaultyDisk, FileInjury};
use hcube_log::disk::{Disk as _, File as _};
use hcube_log::identity::{DiskIdentity, MemberIdentity};
use hcube_log::{HardState, Log, LogPosition, Op, OpenError, Recovery, WriteError};
use hcube_metadata::{MemberAddresses, Meta};
use hcube_protocol::archive::{ArchiveInput, ArchiveOutput};
use hcube_protocol::coordinator::CoordinatorInput;
use hcube_protocol::{Now, genesis};
use hcube_storage::Storage;

pub(crate) use durable::AcknowledgedBatch;
use shared_disk::SharedDisk;

/// The process of a peer that is a member.
pub(crate) struct Process {
    pub peer: Peer,
    pub coordinator: Coordinator,
    /// Inputs that the coordinator has not handled yet.
    pub coordinator_inputs: Vec<CoordinatorInput>,
    pub archiver: Archiver,
    /// What the archiver and the peer have sent each other, and not handled yet.
    pub archiver_inputs: Vec<ArchiveInput>,
    pub archiver_outputs: Vec<ArchiveOutput>,
    pub log: Log<FaultyDisk>,
    pub storage: Storage<FaultyDisk>,
    /// Writes that wait for the disk.
    pub queue: VecDeque<Write>,
    /// Writes given to the disk but not synced yet, with the positions of their entries.
    pub writing: Vec<(Write, Vec<LogPosition>)>,
    pub sync: bool,
    /// Writes in progress that were reported before their sync, because of an injected bug.
    pub reported: BTreeSet<u64>,
    /// Whether the first write in the queue did not fit on the disk.
    pub stuck: bool,
    /// Whether the peer was informed that the disk is full.
    pub reported_full: bool,
    /// Terms and votes that are written but not synced.
    pub unsynced: Vec<(ShardId, Option<HardState>)>,
    /// Replicas whose tombstones are written but not synced.
    pub destroyed: Vec<ReplicaId>,
    /// Durable terms and votes.
    pub durable: BTreeMap<ShardId, HardState>,
    /// Links to other machines.
    pub links: BTreeMap<usize, Link>,
    /// The processes whose address this one has found, by machine.
    pub met: BTreeMap<usize, u64>,
    pub addresses: AddressBook,
    /// Number of ticks.
    pub ticks: u64,
}

/// Room for 14 keys, so that many compactions take several passes.
const KEY_MAP_BYTES: usize = 16 * 24;
/// A feature level that only a later version supports. Seeds that begin at [`feature::OLDEST`] upgrade to it.
pub(crate) const NEW_LEVEL: u32 = feature::NEWEST + 1;

/// Small and short, so that indexes, repacking and second copies happen all the time.
pub(crate) const ARCHIVE_CONFIG: hcube_archive::Config = hcube_archive::Config {
    feature_level: NEW_LEVEL,
    object_bytes: 6 << 10,
    extent_bytes: 3 << 10,
    changes_max: 24,
    page_extents: 2,
    repack_ms: 5_000,
    erase_ms: 12_000,
    upload_ms_min: 0,
    scrub_ms: 6_000,
    cache_bytes: 24 << 10,
};

/// One end of a link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    /// The process at the other end.
    pub boot_id: u64,
    /// When this end will detect that the link is broken.
    pub ends_us: Option<u64>,
}

/// State of a machine.
pub(crate) enum MachineState {
    /// The machine is off.
    Off,
    /// The process waits for an invitation, because its disk belongs to no cluster.
    Unbound,
    /// The process runs a peer.
    Peer(Box<Process>),
}

/// Result of starting a machine.
pub(crate) enum StartResult {
    Unbound,
    Peer(Box<Recovery>),
    /// The process refused to start, with the reason.
    Refused(String),
    /// A sync failed during the start. The next start may succeed.
    SyncFailed,
}

/// A machine with its disk.
pub(crate) struct Machine {
    pub incarnation: Incarnation,
    /// The node to which the disk is bound.
    pub node: Option<NodeId>,
    /// Number of addresses that the machine has had.
    pub addresses: u64,
    /// The newest feature level that the installed version supports.
    pub feature_level: u32,
    pub disk: FaultyDisk,
    pub state: MachineState,
    /// Incremented with each start and end, to detect outdated events.
    pub boot_id: u64,
    /// A paused machine neither ticks nor receives messages.
    pub paused: bool,
    /// Error of the wall clock.
    pub clock_offset_ms: i64,
    /// Clock speed in thousandths of the true speed.
    pub clock_speed: u64,
    /// Maximum latency of the disk in microseconds.
    pub disk_latency_us: u64,
    /// Without one, the disk runs any number of operations at the same time.
    pub shared_disk: Option<SharedDisk>,
    /// The disk is considered permanently lost.
    pub lost: bool,
    /// The disk was wiped.
    pub wiped: bool,
    /// The disk is damaged so much that the process must not start.
    pub corrupted: bool,
    /// Replicas whose data on the disk is damaged.
    pub damaged: BTreeSet<ReplicaId>,
    /// The disk has damage that its peer must repair.
    pub is_injured: bool,
    pub was_injured: bool,
    /// The disk has returned from a snapshot.
    pub was_restored: bool,
    /// The process refuses to start from this disk. The peer must be replaced.
    pub refused: bool,
}

impl Machine {
    /// Creates a machine with an empty disk.
    pub fn new(incarnation: Incarnation, clock_offset_ms: i64, clock_speed: u64) -> Self {
        let disk = FaultyDisk::new();
        let unbound = DiskIdentity { incarnation, member: None };
        unbound.store(&disk).expect("an empty disk takes an identity");
        Self {
            incarnation,
            node: None,
            addresses: 1,
            feature_level: NEW_LEVEL,
            disk,
            state: MachineState::Off,
            boot_id: 0,
            paused: false,
            clock_offset_ms,
            clock_speed,
            disk_latency_us: 2_000,
            shared_disk: None,
            lost: false,
            wiped: false,
            corrupted: false,
            damaged: BTreeSet::new(),
            is_injured: false,
            was_injured: false,
            was_restored: false,
            refused: false,
        }
    }

    /// Writes the initial state of a founding member to the disk.
    pub fn write_genesis(&mut self, node: NodeId, meta: &Meta, config: &hcube_log::Config) {
        self.found(node, meta, config, &genesis::genesis_ops(meta, node));
    }

    /// Makes the disk that of a founder whose log begins with `ops`.
    pub fn found(&mut self, node: NodeId, meta: &Meta, config: &hcube_log::Config, ops: &[Op]) {
        let unbound = DiskIdentity { incarnation: self.incarnation, member: None };
        unbound.store(&self.disk).expect("an empty disk takes an identity");
        let (mut log, _) = Log::open(self.disk.clone(), config.clone()).expect("an empty disk opens");
        log.write(ops).expect("an empty disk has space");
        log.mark_idle().expect("an empty disk syncs");
        self.bind(meta.cluster, node);
    }

    fn bind(&mut self, cluster: ClusterId, node: NodeId) {
        let member = Some(MemberIdentity { cluster, node });
        DiskIdentity { incarnation: self.incarnation, member }.store(&self.disk).expect("the disk works");
        self.node = Some(node);
    }

    /// The current address for other peers or for clients.
    pub fn address(&self, purpose: &str) -> String {
        address(purpose, self.incarnation, self.addresses)
    }

    /// The current addresses, as the peer reports them.
    pub fn member_addresses(&self, node: NodeId) -> MemberAddresses {
        MemberAddresses {
            node,
            incarnation: self.incarnation,
            peer_address: self.address("peer"),
            client_address: self.address("client"),
        }
    }

    pub fn process(&self) -> Option<&Process> {
        match &self.state {
            MachineState::Peer(process) => Some(process),
            _ => None,
        }
    }

    pub fn process_mut(&mut self) -> Option<&mut Process> {
        match &mut self.state {
            MachineState::Peer(process) => Some(process),
            _ => None,
        }
    }

    pub fn peer(&self) -> Option<&Peer> {
        self.process().map(|process| &process.peer)
    }

    pub fn is_off(&self) -> bool {
        matches!(self.state, MachineState::Off)
    }

    pub fn is_unbound(&self) -> bool {
        matches!(self.state, MachineState::Unbound)
    }

    /// Starts the process from the data on the disk.
    pub fn start(
        &mut self,
        config: &hcube_broker::Config,
        log_config: &hcube_log::Config,
        now: Now,
        seed: u64,
    ) -> StartResult {
        assert!(self.is_off(), "two processes on one disk");
        self.boot_id += 1;
        let identity = match hcube_storage::load_identity(&self.disk) {
            Err(hcube_log::identity::IdentityError::Io(error)) => return start_failure(&error),
            Ok(Some(identity)) => identity,
            Ok(None) => return StartResult::Refused("the disk has no identity".to_owned()),
            Err(error) => return StartResult::Refused(error.to_string()),
        };
        let Some(member) = identity.member else {
            self.state = MachineState::Unbound;
            return StartResult::Unbound;
        };
        self.node = Some(member.node);
        match self.open(member.node, config, log_config, now, seed) {
            Ok((process, recovery)) => {
                self.state = MachineState::Peer(Box::new(process));
                StartResult::Peer(Box::new(recovery))
            }
            Err(result) => result,
        }
    }

    fn open(
        &self,
        node: NodeId,
        config: &hcube_broker::Config,
        log_config: &hcube_log::Config,
        now: Now,
        seed: u64,
    ) -> Result<(Process, Recovery), StartResult> {
        let (log, recovery) =
            Log::open(self.disk.clone(), log_config.clone()).map_err(|error| match error {
                OpenError::Io(error) => start_failure(&error),
                other => StartResult::Refused(other.to_string()),
            })?;
        let reader = log.reader();
        let read = |position| reader.read(position);
        let config = hcube_broker::Config { feature_level: self.feature_level, ..config.clone() };
        let mut peer = Peer::start(config, node, &recovery, read, now, seed)
            .map_err(|error| StartResult::Refused(error.to_string()))?;
        peer.set_addresses(self.member_addresses(node));

        // The batches in the simulation are small.
        let storage = Storage::new(self.disk.clone(), log.reader())
            .with_min_pinned_batch_bytes(1)
            .with_reserved_bytes(log_config.segment_bytes)
            .with_key_map(hcube_core::key::KeyHasher::default(), KEY_MAP_BYTES);
        storage.remove_orphans(&recovery).map_err(|error| start_failure(&error))?;
        let durable = recovery.shards.iter().map(|(shard, found)| (*shard, found.hard_state)).collect();
        let process = Process {
            peer,
            coordinator: Coordinator::new(hcube_coordinator::Config {
                snapshot_entries: 20,
                ..Default::default()
            }),
            coordinator_inputs: Vec::new(),
            archiver: Archiver::new(ARCHIVE_CONFIG, node, seed),
            archiver_inputs: Vec::new(),
            archiver_outputs: Vec::new(),
            log,
            storage,
            queue: VecDeque::new(),
            writing: Vec::new(),
            sync: false,
            reported: BTreeSet::new(),
            stuck: false,
            reported_full: false,
            unsynced: Vec::new(),
            destroyed: Vec::new(),
            durable,
            links: BTreeMap::new(),
            met: BTreeMap::new(),
            addresses: AddressBook::default(),
            ticks: 0,
        };
        Ok((process, recovery))
    }

    pub fn injure(&mut self, path: &str, injury: &FileInjury) {
        self.disk.injure(path, injury);
        self.is_injured = true;
        self.was_injured = true;
    }

    /// Damages each place in the files that has this text, given its position.
    pub fn injure_text(&mut self, text: &[u8], injury: impl Fn(usize) -> FileInjury) {
        for (path, bytes) in self.disk.files().into_iter().filter(|(path, _)| !path.ends_with(".tmp")) {
            let mut content = vec![0; bytes as usize];
            let file = self.disk.open(&path).expect("it is listed");
            if file.read_exact_at(&mut content, 0).is_err() {
                (0..)
                    .step_by(8)
                    .zip(content.chunks_mut(8))
                    .for_each(|(at, part)| _ = file.read_exact_at(part, at));
            }
            for byte in (0..content.len())
                .filter(|byte| content[*byte] == text[0] && content[*byte..].starts_with(text))
            {
                self.injure(&path, &injury(byte));
            }
        }
    }

    /// Ends the process. The operating system still has its writes.
    pub fn end(&mut self) {
        self.state = MachineState::Off;
        self.boot_id += 1;
        self.paused = false;
    }

    /// Simulates a power failure. Unsynced data may be lost.
    pub fn crash(&mut self, seed: u64) {
        self.end();
        self.disk.crash(seed);
    }
}

/// Machines are numbered by their vertices.
pub(crate) fn founders(peers: u16, zones: u64) -> Vec<Founder> {
    (0..peers)
        .map(|vertex| Founder {
            incarnation: Incarnation(u128::from(vertex) + 1),
            vertex: Vertex(vertex),
            zone: if zones > 1 { format!("zone-{}", u64::from(vertex) % zones) } else { String::new() },
            peer_address: address("peer", Incarnation(u128::from(vertex) + 1), 1),
            client_address: address("client", Incarnation(u128::from(vertex) + 1), 1),
        })
        .collect()
}

/// The address of a machine. It contains the disk, so that the invariants can check whose address it is.
pub(crate) fn address(purpose: &str, disk: Incarnation, number: u64) -> String {
    format!("{purpose}-{disk}:{number}")
}

/// The simulated disk reports a failed sync as `ErrorKind::Other`. A start after damage needs space. Other I/O errors
/// must not occur.
fn start_failure(error: &io::Error) -> StartResult {
    if error.kind() == io::ErrorKind::Other || hcube_log::disk::is_full(error) {
        StartResult::SyncFailed
    } else {
        StartResult::Refused(error.to_string())
    }
}

impl Process {
    /// A write was given to the disk.
    pub fn record_write(&mut self, write: Write, positions: Vec<LogPosition>) {
        self.sync |= write.sync;
        self.unsynced.extend(write.ops.iter().filter_map(|op| match op {
            Op::HardState { shard, hard_state } => Some((*shard, Some(*hard_state))),
            Op::Destroy { shard, .. } => Some((*shard, None)),
            Op::Append { .. } | Op::Base { .. } | Op::Reset { .. } | Op::DropSalvage(_) | Op::Note(_) => None,
        }));
        self.destroyed.extend(write.ops.iter().filter_map(|op| match op {
            Op::Destroy { replica, .. } => Some(*replica),
            _ => None,
        }));
        self.writing.push((write, positions));
    }

    /// All writes are durable. Returns the replicas whose tombstones became durable.
    pub fn synced(&mut self) -> Vec<ReplicaId> {
        for (shard, hard_state) in self.unsynced.drain(..) {
            match hard_state {
                Some(hard_state) => _ = self.durable.insert(shard, hard_state),
                None => _ = self.durable.remove(&shard),
            }
        }
        std::mem::take(&mut self.destroyed)
    }

    /// Does the maintenance work of the log thread.
    pub fn maintain_log(&mut self, reclaimed: &mut u64) -> Result<(), WriteError> {
        self.log.mark_end();
        if self.log.stats().reclaimable_segments > 0 {
            match self.log.reclaim() {
                Ok(segments) => *reclaimed += segments as u64,
                Err(WriteError::Full) => {}
                Err(error) => return Err(error),
            }
        }
        // Detects whether a full disk has free space again.
        if self.log.allocate_reserve().map_err(WriteError::Io)? && self.log.is_full() {
            let _still_full = self.log.preallocate_segment().map_err(WriteError::Io)?;
        }
        Ok(())
    }
}
