//! A simulated cluster: nodes, their disks and the network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use hcube_consensus::wire::Envelope;
use hcube_consensus::{
    Config, EntryKind, Outgoing, ProposeError, Proposed, Replayed, Shards, SnapshotData, Write,
};
use hcube_core::codec::{Reader, Writer};
use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::rng::Rng;
use hcube_log::{Base, Op};

use super::disk::SimulatedDisk;

pub const SHARD: ShardId = ShardId(7);

/// An applied entry. The state machine is the list of all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedEntry {
    pub index: u64,
    pub term: u64,
    pub conf: bool,
    pub data: Bytes,
}

pub fn encode_state(state: &[AppliedEntry]) -> Bytes {
    let mut out = Vec::new();
    out.list(state.iter(), |out, applied| {
        out.u64(applied.index);
        out.u64(applied.term);
        out.flag(applied.conf);
        out.bytes(&applied.data);
    });
    out.into()
}

pub fn decode_state(bytes: Bytes) -> Vec<AppliedEntry> {
    let read = |reader: &mut Reader| {
        Ok(AppliedEntry {
            index: reader.u64("index")?,
            term: reader.u64("term")?,
            conf: reader.flag("conf")?,
            data: reader.bytes("data")?,
        })
    };
    if bytes.is_empty() { Vec::new() } else { Reader::new(bytes).list("state", read).unwrap() }
}

/// A node. `shards` is `None` while it is down.
#[derive(Default)]
pub struct TestNode {
    pub shards: Option<Shards>,
    pub disk: SimulatedDisk,
    pub state: Vec<AppliedEntry>,
    /// Writes in progress.
    pub writes: VecDeque<Write>,
}

pub struct TestCluster {
    pub nodes: BTreeMap<u64, TestNode>,
    /// Messages in transit, with their senders.
    pub network: VecDeque<(u64, Outgoing)>,
    pub replica_nodes: BTreeMap<ReplicaId, NodeId>,
    /// Pairs of disconnected nodes.
    pub disconnected: BTreeSet<(u64, u64)>,
    /// Configuration at each index, as applied by the first replica.
    confs: BTreeMap<u64, ConfState>,
    /// Entry at each index, as applied by the first replica.
    pub entries: BTreeMap<u64, AppliedEntry>,
    /// Replicas that were restored from a snapshot.
    restored: BTreeSet<ReplicaId>,
    pub reads: Vec<(u64, u64)>,
    pub config: Config,
    rng: Rng,
}

/// Converts numbers to replica ids. Replica n is on node n unless a test creates another one.
pub fn ids(ids: &[u64]) -> Vec<ReplicaId> {
    ids.iter().copied().map(ReplicaId).collect()
}

impl TestCluster {
    /// Creates a shard with these voters, each on the node of the same number.
    pub fn new(voters: &[u64], seed: u64) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            network: VecDeque::new(),
            replica_nodes: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            confs: BTreeMap::new(),
            entries: BTreeMap::new(),
            restored: BTreeSet::new(),
            reads: Vec::new(),
            config: Config { cache_bytes: 64, snapshot_ticks: 10 },
            rng: Rng::new(seed),
        };
        let conf = ConfState::simple(ids(voters), Vec::new());
        let base = Base { index: 1, term: 1, conf, state: encode_state(&[]), ..Base::default() };
        for node in voters {
            cluster.create(*node, *node, base.clone());
        }
        cluster.run_until_idle();
        cluster
    }

    /// Creates an empty replica on a node.
    pub fn add_replica(&mut self, node: u64, replica: u64) {
        self.create(node, replica, Base::default());
    }

    fn create(&mut self, node: u64, replica: u64, base: Base) {
        self.replica_nodes.insert(ReplicaId(replica), NodeId(node));
        let replica_nodes = self.replica_nodes.clone();
        let seed = self.rng.next_u64();
        let config = self.config.clone();
        let at = self.nodes.entry(node).or_default();
        let shards = at.shards.get_or_insert_with(|| Shards::new(config, seed));
        shards.create(SHARD, ReplicaId(replica), base, replica_nodes.clone());
        for node in self.nodes.values_mut() {
            if let Some(shards) = &mut node.shards {
                shards.set_nodes(SHARD, replica_nodes.clone());
            }
        }
    }

    pub fn shards(&mut self, node: u64) -> &mut Shards {
        self.nodes.get_mut(&node).unwrap().shards.as_mut().expect("the node is up")
    }

    pub fn is_up(&self, node: u64) -> bool {
        self.nodes[&node].shards.is_some()
    }

    pub fn up(&self) -> Vec<u64> {
        self.nodes.keys().copied().filter(|node| self.is_up(*node)).collect()
    }

    pub fn conf(&self, node: u64) -> ConfState {
        self.nodes[&node].shards.as_ref().unwrap().conf(SHARD).unwrap().clone()
    }

    /// The node of the leader with the highest term.
    pub fn leader(&self) -> Option<u64> {
        let role = |node: &u64| self.nodes[node].shards.as_ref()?.role(SHARD);
        let leads = self.up().into_iter().filter(|node| role(node).is_some_and(|role| role.leads));
        leads.max_by_key(|node| role(node).map(|role| role.term))
    }

    /// Simulates a power failure. `ops` and `entries` determine how much of the first unfinished write is on the
    /// disk.
    pub fn crash(&mut self, node: u64, ops: usize, entries: usize) {
        let at = self.nodes.get_mut(&node).unwrap();
        at.shards = None;
        at.state.clear();
        if let Some(write) = std::mem::take(&mut at.writes).pop_front() {
            for op in write.ops.iter().take(ops) {
                at.disk.write(op, usize::MAX);
            }
            if let Some(op @ Op::Append { .. }) = write.ops.get(ops) {
                at.disk.write(op, entries);
            }
        }
    }

    pub fn restart(&mut self, node: u64) {
        let seed = self.rng.next_u64();
        let mut shards = Shards::new(self.config.clone(), seed);
        let replica_nodes = self.replica_nodes.clone();
        let at = self.nodes.get_mut(&node).unwrap();
        at.state = at.disk.replay();
        if let Some(recovered) = at.disk.recover() {
            let commit = recovered.hard_state.commit.max(recovered.base.index);
            let mut replayed = Replayed { applied: commit, ..Replayed::default() };
            for entry in &recovered.entries {
                let data = at.disk.read(entry.position);
                let conf = EntryKind::of(entry.kind, &data).unwrap() != EntryKind::Normal;
                match entry.index <= commit {
                    true if conf => replayed.confs.push((entry.index, data)),
                    true => {}
                    false => replayed.tail.push(data),
                }
            }
            shards.restore(SHARD, &recovered, replayed, replica_nodes).unwrap();
        }
        at.shards = Some(shards);
    }

    pub fn propose(&mut self, node: u64, data: &'static [u8]) -> Result<Proposed, ProposeError> {
        self.shards(node).propose(SHARD, Bytes::from_static(data))
    }

    /// Flushes the log of a node up to `index`.
    pub fn flush(&mut self, node: u64, index: u64) {
        let state: Vec<_> = self.nodes[&node].state.clone();
        let kept: Vec<_> = state.into_iter().filter(|applied| applied.index <= index).collect();
        let data = SnapshotData { state: encode_state(&kept), files: Vec::new() };
        self.shards(node).flush(SHARD, index, data);
    }

    pub fn applied(&self, node: u64) -> u64 {
        self.nodes[&node].shards.as_ref().unwrap().indexes(SHARD).unwrap().applied
    }

    /// Processes the output of a node. Returns whether there was any.
    pub fn process_output(&mut self, node: u64) -> bool {
        let Some(shards) = &mut self.nodes.get_mut(&node).unwrap().shards else { return false };
        let mut ready = shards.ready();
        if ready.is_empty() && shards.has_unsent_commits() {
            shards.send_commits();
            ready = shards.ready();
        }
        let busy = !ready.is_empty();
        self.network.extend(ready.messages.into_iter().map(|message| (node, message)));
        self.reads.extend(ready.reads.iter().map(|read| (read.token, read.index)));
        let at = self.nodes.get_mut(&node).unwrap();
        at.writes.extend(ready.write);
        for restored in ready.restored {
            at.state = decode_state(restored.data.state);
            self.restored
                .extend(self.replica_nodes.iter().filter(|(_, home)| home.0 == node).map(|(id, _)| *id));
        }
        let mut committed = Vec::new();
        for entry in ready.committed.into_iter().flat_map(|committed| committed.entries) {
            let conf = entry.kind != EntryKind::Normal;
            committed.push(AppliedEntry { index: entry.index, term: entry.term, conf, data: entry.data });
        }
        at.state.extend(committed.iter().cloned());
        let dense = at.state.iter().zip(2..).all(|(applied, index)| applied.index == index);
        assert!(dense, "entries are applied in order, each once");
        let positions: Vec<_> = ready.fetches.into_iter().collect();
        for fetch in positions {
            let at = self.nodes.get_mut(&node).unwrap();
            let data = fetch.positions.iter().map(|position| at.disk.read(*position)).collect();
            at.shards.as_mut().unwrap().fetched(SHARD, fetch.token, Some(data));
        }
        self.check(node, &committed);
        busy
    }

    /// Checks that all replicas apply the same entries and have the same configuration at each index.
    fn check(&mut self, node: u64, committed: &[AppliedEntry]) {
        for applied in committed {
            let first = self.entries.entry(applied.index).or_insert_with(|| applied.clone());
            assert_eq!(first, applied, "node {node} applied another entry");
        }
        let shards = self.nodes[&node].shards.as_ref().unwrap();
        let Some((applied, term, conf)) = shards.snapshot_point(SHARD) else { return };
        if applied == 0 {
            return;
        }
        assert!(applied == 1 || self.entries[&applied].term == term, "the term of what is applied");
        match self.confs.get(&applied) {
            None => {
                self.confs.insert(applied, conf);
            }
            Some(first) => {
                // A snapshot contains its receiver as a learner, although a later entry adds it. The receiver's own
                // snapshots contain it too.
                let all = |conf: &ConfState| ConfState {
                    learners: conf
                        .learners
                        .iter()
                        .copied()
                        .filter(|id| !self.restored.contains(id))
                        .collect(),
                    ..conf.clone()
                };
                assert_eq!(all(first), all(&conf), "node {node} differs at index {applied}");
            }
        }
    }

    /// Completes the oldest write of a node. Returns whether there was one.
    pub fn persist(&mut self, node: u64) -> bool {
        let at = self.nodes.get_mut(&node).unwrap();
        let Some(write) = at.writes.pop_front() else { return false };
        let positions = write.ops.iter().flat_map(|op| at.disk.write(op, usize::MAX)).collect();
        let messages = at.shards.as_mut().expect("a node that is down has no writes");
        let messages = messages.persisted(write.number, positions);
        self.network.extend(messages.into_iter().map(|message| (node, message)));
        true
    }

    /// Delivers or drops the message at this position in the queue.
    pub fn deliver(&mut self, at: usize, lose: bool) {
        let Some((from, Outgoing { to, envelope })) = self.network.remove(at) else { return };
        let to = to.0;
        let is_severed = self.disconnected.contains(&(from, to)) || self.disconnected.contains(&(to, from));
        let Some(shards) = self.nodes.get_mut(&to).and_then(|node| node.shards.as_mut()) else { return };
        if !lose && !is_severed {
            let mut bytes = Vec::new();
            envelope.encode(&mut bytes);
            let envelope = Envelope::decode(&mut Reader::new(bytes.into())).unwrap();
            shards.step(NodeId(from), envelope);
        }
    }

    /// Delivers all messages that are in transit now.
    pub fn deliver_all(&mut self) {
        for _ in 0..self.network.len() {
            self.deliver(0, false);
        }
    }

    /// Runs until nothing is left to do without a tick.
    pub fn run_until_idle(&mut self) {
        loop {
            let mut busy = !self.network.is_empty();
            for node in self.up() {
                busy |= self.process_output(node) | self.persist(node);
            }
            self.deliver_all();
            if !busy {
                break;
            }
        }
    }

    pub fn tick(&mut self) {
        for node in self.up() {
            self.shards(node).tick();
        }
        self.run_until_idle();
    }

    pub fn ticks(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.tick();
        }
    }
}
