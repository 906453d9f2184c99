//! A cluster of one peer on a real disk. All actions are executed synchronously.

use std::path::Path;

use hcube_broker::{Config, Peer};
use hcube_core::ids::{ClusterId, Incarnation, NodeId, ShardId, Vertex};
use hcube_core::meta::Founder;
use hcube_log::Log;
use hcube_log::disk::RealDisk;
use hcube_log::identity::{DiskIdentity, MemberIdentity};
use hcube_metadata::{Meta, genesis};
use hcube_protocol::{Action, Answer, Error, Event, Now, Request, RequestId, genesis};
use hcube_storage::Storage;

pub struct SinglePeer {
    peer: Peer,
    log: Log<RealDisk>,
    storage: Storage<RealDisk>,
    now: Now,
    answers: Vec<Result<Answer, Error>>,
}

/// The time of the wall clock at the start, unless a test sets it.
pub const START_MS: u64 = 1_700_000_000_000;
const CLUSTER: ClusterId = ClusterId(7);
const INCARNATION: Incarnation = Incarnation(11);
const NODE: NodeId = NodeId(1);

fn log_config() -> hcube_log::Config {
    hcube_log::Config { segment_bytes: 8 << 10, sealed_segments_target: 1 }
}

fn initial_metadata() -> Meta {
    let founder = Founder {
        incarnation: INCARNATION,
        vertex: Vertex(0),
        zone: "here".to_owned(),
        peer_address: "peer:1".to_owned(),
        client_address: "client:1".to_owned(),
    };
    genesis(CLUSTER, vec![founder], 2, 3).expect("valid initial metadata")
}

impl SinglePeer {
    /// Creates a cluster in an empty directory.
    pub fn bootstrap(dir: &Path) -> Self {
        let disk = RealDisk::open(dir).expect("open an empty directory");
        let member = Some(MemberIdentity { cluster: CLUSTER, node: NODE });
        DiskIdentity { incarnation: INCARNATION, member: None }.store(&disk).expect("write to disk");
        let (mut log, _) = Log::open(disk.clone(), log_config()).expect("open an empty log");
        log.write(&genesis::genesis_ops(&initial_metadata(), NODE)).expect("write to disk");
        log.sync().expect("sync the disk");
        DiskIdentity { incarnation: INCARNATION, member }.store(&disk).expect("write to disk");
        drop((log, disk));
        Self::open(dir)
    }

    /// Starts the peer from an existing directory.
    pub fn open(dir: &Path) -> Self {
        Self::open_at(dir, START_MS)
    }

    /// Starts the peer with this wall clock time.
    pub fn open_at(dir: &Path, wall_ms: u64) -> Self {
        let disk = RealDisk::open(dir).expect("open the directory");
        let identity = DiskIdentity::load(&disk).expect("read the identity").expect("the identity exists");
        assert_eq!(identity.member, Some(MemberIdentity { cluster: CLUSTER, node: NODE }));
        let (log, recovery) = Log::open(disk.clone(), log_config()).expect("open the log");
        let reader = log.reader();
        let now = Now { mono_ms: 0, wall_ms };
        let peer = Peer::start(Config::default(), NODE, &recovery, |at| reader.read(at), now, 1)
            .expect("start from the log");
        let storage = Storage::new(disk, log.reader());
        let mut peer = Self { peer, log, storage, now, answers: Vec::new() };
        // Wait until the peer has elected itself.
        for _ in 0..40 {
            peer.tick();
        }
        peer
    }

    /// Advances the time by 100 ms.
    pub fn tick(&mut self) {
        self.now.mono_ms += 100;
        self.now.wall_ms += 100;
        self.event(Event::Tick);
        if self.log.is_renewing() {
            self.event(Event::Disk { pressure: self.log.pressure(), full: false });
            self.log.reclaim().expect("write to disk");
            if let Some(pinning) = self.log.advance_renewal().expect("write to disk") {
                self.event(Event::LogRenewed(pinning));
            }
        }
    }

    /// Advances the time, and lets retention run twice.
    pub fn wait(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.wall_ms += ms;
        for _ in 0..2 * Config::default().retention_ticks {
            self.tick();
        }
    }

    /// Changes the wall clock.
    pub fn set_clock(&mut self, wall_ms: u64) {
        self.now.wall_ms = wall_ms;
    }

    /// The time of the wall clock.
    pub fn clock_ms(&self) -> u64 {
        self.now.wall_ms
    }

    /// Sends a request and waits for the response.
    pub fn request(&mut self, request: Request) -> Result<Answer, Error> {
        self.event(Event::Request { id: RequestId(1), request, timeout_ms: 1000, connection: None });
        for _ in 0..20 {
            if let Some(answer) = self.answers.pop() {
                return answer;
            }
            self.tick();
        }
        panic!("no response within two seconds");
    }

    /// The metadata, and the last entry of its log that this peer has applied.
    pub fn meta(&self) -> (&Meta, u64) {
        let indexes = self.peer.status().shards.get(&ShardId::META).map(|shard| shard.indexes);
        (self.peer.meta(), indexes.expect("every peer has a replica of the metadata shard").applied)
    }

    /// Moves all records from the log to sorted files.
    pub fn flush(&mut self) {
        let pressure = (0..3).map(ShardId).collect();
        self.event(Event::Disk { pressure, full: false });
        self.log.reclaim().expect("write to disk");
    }

    fn event(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            self.peer.handle_event(self.now, event);
            for action in self.peer.take_actions() {
                events.extend(self.execute(action));
            }
        }
    }

    fn execute(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::Write(write) => {
                let positions = self.log.write(&write.ops).expect("write to disk");
                self.log.sync().expect("sync the disk");
                Some(Event::Written { number: write.number, positions })
            }
            Action::Reply { reply, .. } => {
                self.answers.push(reply.result);
                None
            }
            Action::Read { token, plan } => Some(Event::ReadDone { token, result: self.storage.read(&plan) }),
            Action::Flush(flush) => {
                let shard = flush.shard;
                let result = self.storage.flush(flush);
                Some(Event::Flushed { shard, result })
            }
            Action::Compact(step) => Some(Event::Compacted(self.storage.compact(&step, || true))),
            Action::RemoveFiles(files) => {
                self.storage.remove(&files).expect("write to disk");
                None
            }
            Action::RenewLog => {
                self.log.renew();
                None
            }
            Action::Repair(job) => self.storage.repair(job, || true).map(Event::Repair),
            // Messages to members that never start.
            Action::Send { .. } => None,
            other => panic!("unexpected action of a single peer: {other:?}"),
        }
    }
}
