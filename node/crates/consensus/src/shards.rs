//! All shards of a node, which share one write.

mod untrusted;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::rng::Rng;
use hcube_log::{Base, HardState, LogPosition, Op, RecoveredShard};

use crate::conf::ConfStep;
use crate::restore::{Replayed, RestoreError};
use crate::shard::{Forced, ReplicaStart, Shard, ShardOutput};
use crate::shard_map::ShardMap;
use crate::storage::{Located, SnapshotData, Store};
use crate::{Config, Envelope, Follower, Outgoing, ProposeError, Proposed, Ready, Role, Write};

/// The shards of one node.
pub struct Shards {
    config: Config,
    shards: ShardMap<Shard>,
    /// Shards with possible output.
    active: BTreeSet<ShardId>,
    /// Operations of created and destroyed replicas since the last write.
    pending_ops: Vec<Op>,
    /// A note for the next write, which needs no sync.
    lazy_note: Option<Bytes>,
    /// Number of entries by shard for each write in progress. Used to assign the returned positions.
    entry_counts: BTreeMap<u64, Vec<(ShardId, usize)>>,
    next_write: u64,
    last_token: u64,
    /// Shards whose followers have not received the latest commit index.
    unsent_commits: BTreeSet<ShardId>,
    is_overloaded: bool,
    rng: Rng,
}

impl Shards {
    /// Creates an empty set of shards. Elections are deterministic for a given `seed`.
    pub fn new(config: Config, seed: u64) -> Self {
        Self {
            config,
            shards: ShardMap::default(),
            active: BTreeSet::new(),
            pending_ops: Vec::new(),
            lazy_note: None,
            entry_counts: BTreeMap::new(),
            next_write: 1,
            last_token: 0,
            unsent_commits: BTreeSet::new(),
            is_overloaded: false,
            rng: Rng::new(seed),
        }
    }

    /// Restores a replica from the log.
    ///
    /// # Errors
    /// If the log contains an entry that this version does not support. The replica is not restored.
    ///
    /// # Panics
    /// If `replayed` does not match the log, or the shard already has a replica on this node.
    pub fn restore(
        &mut self,
        shard: ShardId,
        recovered: &RecoveredShard,
        replayed: Replayed,
        nodes: BTreeMap<ReplicaId, NodeId>,
    ) -> Result<(), RestoreError> {
        let start = replayed.start(recovered, nodes, self.config.cache_bytes)?;
        self.insert(shard, recovered.replica, start);
        Ok(())
    }

    /// Creates a replica that the committed placement has assigned to this node. With the default base, it is empty
    /// and waits for a snapshot from the leader.
    ///
    /// # Panics
    /// If the shard already has a replica on this node.
    pub fn create(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        base: Base,
        nodes: BTreeMap<ReplicaId, NodeId>,
    ) {
        self.create_with_vote(shard, replica, base, nodes, 0);
    }

    fn create_with_vote(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        base: Base,
        nodes: BTreeMap<ReplicaId, NodeId>,
        vote: u64,
    ) {
        let hard_state = HardState { term: base.term, vote, commit: base.index };
        self.insert_empty(shard, replica, &base, nodes, hard_state);
        self.pending_ops.push(Op::Base { shard, replica, base });
        self.pending_ops.push(Op::HardState { shard, hard_state });
    }

    /// Inserts a replica without entries.
    fn insert_empty(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        base: &Base,
        nodes: BTreeMap<ReplicaId, NodeId>,
        hard_state: HardState,
    ) {
        let store = Store::new(hard_state, base, &[], Vec::new(), self.config.cache_bytes);
        let applied = base.index;
        let conf = base.conf.clone();
        self.insert(shard, replica, ReplicaStart { store, applied, conf, changes: Vec::new(), nodes });
    }

    fn insert(&mut self, id: ShardId, replica: ReplicaId, start: ReplicaStart) {
        let mut shard = Shard::new(id, replica, start);
        shard.draw_election_timeout(&mut self.rng);
        let before = self.shards.insert(id, shard);
        assert!(before.is_none(), "a node holds one replica of a shard at a time");
        self.active.insert(id);
    }

    /// Destroys the replica on this node and returns its id. The next write contains its tombstone.
    ///
    /// Another replica of the shard can be created immediately. The log keeps the order.
    pub fn destroy(&mut self, shard: ShardId) -> Option<ReplicaId> {
        let replica = self.shards.remove(&shard)?.replica;
        self.write_tombstone(shard, replica);
        Some(replica)
    }

    /// Writes the tombstone of a replica that was not restored, because it is damaged or missing in the log.
    pub fn write_tombstone(&mut self, shard: ShardId, replica: ReplicaId) {
        self.pending_ops.push(Op::Destroy { shard, replica });
    }

    /// The shards with a replica on this node.
    pub fn ids(&self) -> impl Iterator<Item = ShardId> {
        self.shards.keys().copied()
    }

    /// Under overload, election timeouts are about four times as long.
    pub fn set_overloaded(&mut self, is_overloaded: bool) {
        self.is_overloaded = is_overloaded;
    }

    /// Advances the time of all shards by one tick.
    pub fn tick(&mut self) {
        for (id, shard) in self.shards.iter_mut() {
            if shard.tick(self.config.snapshot_ticks, self.is_overloaded) {
                shard.draw_election_timeout(&mut self.rng);
                self.active.insert(*id);
            }
        }
    }

    /// Makes all leaders send their heartbeats at this tick, and in step afterwards. Each frame wakes its receiver.
    pub fn align_heartbeats(&mut self) {
        for (id, shard) in self.shards.iter_mut() {
            if shard.advance_heartbeat() {
                self.active.insert(*id);
            }
        }
    }

    /// Handles a message from a node. The caller must have authenticated the node. Messages for unknown replicas, or
    /// from a replica of a different node, are dropped.
    pub fn step(&mut self, from: NodeId, envelope: Envelope) {
        self.with(envelope.shard, |shard| shard.step(from, envelope));
    }

    /// Whether the message is for a replica on this node.
    pub fn is_for_local_replica(&self, envelope: &Envelope) -> bool {
        self.shards.get(&envelope.shard).is_some_and(|shard| shard.replica == envelope.to)
    }

    /// Proposes an entry if this node leads the shard.
    ///
    /// # Errors
    /// The entry was not added to the log.
    pub fn propose(&mut self, shard: ShardId, data: Bytes) -> Result<Proposed, ProposeError> {
        self.with(shard, |shard| shard.propose(data)).unwrap_or(Err(ProposeError::NoReplica))
    }

    /// Proposes a configuration change if this node leads the shard. `version` is returned with the committed entry.
    /// Only one change can be in progress.
    ///
    /// # Errors
    /// The change was not added to the log.
    pub fn propose_conf(
        &mut self,
        shard: ShardId,
        step: &ConfStep,
        version: u64,
    ) -> Result<Proposed, ProposeError> {
        self.with(shard, |shard| shard.propose_conf(step, version)).unwrap_or(Err(ProposeError::NoReplica))
    }

    /// Whether the leader's log may contain a configuration change that is not applied yet.
    pub fn has_pending_conf_change(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(Shard::has_pending_conf_change)
    }

    /// The replica on this node.
    pub fn replica(&self, shard: ShardId) -> Option<ReplicaId> {
        self.shards.get(&shard).map(|shard| shard.replica)
    }

    /// The configuration that the local replica has applied.
    pub fn conf(&self, shard: ShardId) -> Option<&ConfState> {
        self.shards.get(&shard).map(Shard::conf)
    }

    /// The nodes of the shard's voters. `None` for voters whose node is unknown.
    pub fn voter_nodes(&self, shard: ShardId) -> impl Iterator<Item = Option<NodeId>> {
        self.shards.get(&shard).into_iter().flat_map(Shard::voter_nodes)
    }

    /// Index, term and configuration of the entry applied last.
    pub fn snapshot_point(&self, shard: ShardId) -> Option<(u64, u64, ConfState)> {
        self.shards.get(&shard).map(Shard::snapshot_point)
    }

    /// Sets the nodes of the shard's replicas. Messages to and from other replicas are dropped.
    pub fn set_nodes(&mut self, shard: ShardId, nodes: BTreeMap<ReplicaId, NodeId>) {
        self.with(shard, |shard| shard.set_nodes(nodes));
    }

    /// Adds the node of a replica until the next call of [`Shards::set_nodes`].
    pub fn add_node(&mut self, shard: ShardId, replica: ReplicaId, node: NodeId) {
        self.with(shard, |shard| shard.add_node(replica, node));
    }

    /// Makes the local replica the sole member of its shard without an election. Use this only if the majority is
    /// permanently lost.
    ///
    /// All entries in the local log become committed. Entries that are only in other logs are lost. The other
    /// replicas must never take part again, and no other replica of the shard may be forced.
    ///
    /// The change takes effect with the next write, and is output as a committed configuration change with `version`.
    ///
    /// # Errors
    /// If there is no local replica, or it is not a member of the shard. `Dropped` if a forced change is already in
    /// progress.
    pub fn force_sole_voter(&mut self, shard: ShardId, version: u64) -> Result<(), ProposeError> {
        let forced = Forced { version, entry: None };
        self.with(shard, |shard| shard.force_sole_voter(forced)).unwrap_or(Err(ProposeError::NoReplica))
    }

    /// Like [`Shards::force_sole_voter`], with an additional entry. Both are committed together or not at all.
    /// Returns the position of the entry.
    ///
    /// # Errors
    /// If there is no local replica, or it is not a member of the shard. `Dropped` if a forced change is already in
    /// progress.
    pub fn force_sole_voter_with(
        &mut self,
        shard: ShardId,
        version: u64,
        entry: Bytes,
    ) -> Result<Proposed, ProposeError> {
        let forced = Forced { version, entry: Some(entry) };
        let force = |shard: &mut Shard| {
            shard.force_sole_voter(forced)?;
            Ok(Proposed { term: shard.role().term + 1, index: shard.last() + 2 })
        };
        self.with(shard, force).unwrap_or(Err(ProposeError::NoReplica))
    }

    /// Requests a linearizable read. When leadership is confirmed, a [`crate::ReadIndex`] with this token is output.
    /// There is none if leadership is lost.
    ///
    /// # Errors
    /// If this node does not lead the shard, or has not committed an entry in its term.
    pub fn read_index(&mut self, shard: ShardId, token: u64) -> Result<(), ProposeError> {
        self.with(shard, |shard| shard.read_index(token)).unwrap_or(Err(ProposeError::NoReplica))
    }

    /// Call this when the connection to `node` is lost. Replicas whose leader is on that node, and has been silent
    /// for `silent` ticks, start an early election.
    pub fn suspect_leader(&mut self, node: NodeId, silent: usize) {
        let ids: Vec<_> = self.shards.keys().copied().collect();
        for id in ids {
            self.with(id, |shard| shard.suspect_leader(node, silent));
        }
    }

    /// Starts an election.
    pub fn campaign(&mut self, shard: ShardId) {
        self.with(shard, |shard| shard.campaign());
    }

    /// Transfers leadership to another replica.
    pub fn transfer(&mut self, shard: ShardId, to: ReplicaId) {
        self.with(shard, |shard| shard.transfer(to));
    }

    /// Whether a leadership transfer is in progress.
    pub fn is_transferring(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(Shard::is_transferring)
    }

    /// Term and leader as known to the local replica.
    pub fn role(&self, shard: ShardId) -> Option<Role> {
        self.shards.get(&shard).map(Shard::role)
    }

    /// Replication progress of all replicas as known to the local leader, including itself.
    pub fn followers(&self, shard: ShardId) -> Vec<Follower> {
        self.shards.get(&shard).map(Shard::followers).unwrap_or_default()
    }

    /// Indexes of the local replica.
    pub fn indexes(&self, shard: ShardId) -> Option<Indexes> {
        let shard = self.shards.get(&shard)?;
        Some(Indexes {
            last: shard.last(),
            commit: shard.commit(),
            applied: shard.applied(),
            base: shard.base_index(),
        })
    }

    /// Term of the last entry, or of the base if there are no entries.
    pub fn last_term(&self, shard: ShardId) -> Option<u64> {
        Some(self.shards.get(&shard)?.last_term())
    }

    /// Term of an entry that is known to be committed. The local disk may not have it yet.
    pub fn committed_term(&self, shard: ShardId, index: u64) -> Option<u64> {
        self.shards.get(&shard)?.committed_term(index)
    }

    /// Position of an entry in the log, or `None` if it is not written yet.
    pub fn position(&self, shard: ShardId, index: u64) -> Option<LogPosition> {
        self.shards.get(&shard)?.position(index)
    }

    /// Location of an entry's data.
    pub fn locate(&self, shard: ShardId, index: u64) -> Option<Located> {
        self.shards.get(&shard)?.locate(index)
    }

    /// Flushes the log up to an applied index. `data` is the state at exactly that index.
    pub fn flush(&mut self, shard: ShardId, index: u64, data: SnapshotData) {
        self.with(shard, |shard| shard.flush(index, data));
    }

    /// Returns the result of a [`crate::Fetch`]. `None` if the entries could not be read.
    pub fn fetched(&mut self, shard: ShardId, token: u64, entries: Option<Vec<Bytes>>) {
        self.with(shard, |shard| shard.fetched(token, entries));
    }

    /// Reports that a follower is still fetching the files of a snapshot.
    pub fn snapshot_progress(&mut self, shard: ShardId, replica: ReplicaId) {
        self.with(shard, |shard| shard.snapshot_progress(replica));
    }

    /// Reports that a write is durable. `positions` are the positions of its entries, in order. Writes must be
    /// reported in order.
    pub fn persisted(&mut self, write: u64, positions: Vec<LogPosition>) -> Vec<Outgoing> {
        let mut positions = positions.into_iter();
        let mut out = Vec::new();
        for (id, entries) in self.entry_counts.remove(&write).unwrap_or_default() {
            let mut own = positions.by_ref().take(entries).collect::<Vec<_>>().into_iter();
            // A replica that was created after a destroyed one only waits for later writes.
            let messages = self.with(id, |shard| shard.persisted(write, &mut own));
            out.extend(messages.unwrap_or_default());
        }
        out
    }

    /// Returns the output since the last call.
    pub fn ready(&mut self) -> Ready {
        let mut out = Ready::default();
        let write = self.next_write;
        let mut ops = std::mem::take(&mut self.pending_ops);
        let mut sync = !ops.is_empty();
        ops.extend(self.lazy_note.take().map(Op::Note));
        let mut entry_counts = Vec::new();
        for id in std::mem::take(&mut self.active) {
            let Some(shard) = self.shards.get_mut(&id) else { continue };
            let before = ops.len();
            let mut output =
                ShardOutput { write, ops: &mut ops, ready: &mut out, last_token: &mut self.last_token };
            sync |= shard.ready(&mut output);
            // A configuration change may have ended a leadership.
            shard.draw_election_timeout(&mut self.rng);
            if shard.has_unsent_commit() {
                self.unsent_commits.insert(id);
            } else {
                self.unsent_commits.remove(&id);
            }
            if ops.len() > before {
                entry_counts.push((id, ops[before..].iter().map(entry_count).sum()));
            }
        }
        if !ops.is_empty() {
            self.next_write += 1;
            self.entry_counts.insert(write, entry_counts);
            out.write = Some(Write { number: write, ops, sync });
        }
        out
    }

    /// Whether any follower had not received the latest commit index at the last call of [`Shards::ready`].
    pub fn has_unsent_commits(&self) -> bool {
        !self.unsent_commits.is_empty()
    }

    /// Sends the commit index to the followers that have not received it with an append.
    pub fn send_commits(&mut self) {
        for id in std::mem::take(&mut self.unsent_commits) {
            self.with(id, |shard| shard.send_commit());
        }
    }

    fn with<T>(&mut self, id: ShardId, act: impl FnOnce(&mut Shard) -> T) -> Option<T> {
        let shard = self.shards.get_mut(&id)?;
        let result = act(shard);
        shard.draw_election_timeout(&mut self.rng);
        self.active.insert(id);
        Some(result)
    }
}

fn entry_count(op: &Op) -> usize {
    match op {
        Op::Append { entries, .. } => entries.len(),
        _ => 0,
    }
}

/// Log indexes of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Indexes {
    /// The last entry.
    pub last: u64,
    /// The last entry known to be committed.
    pub commit: u64,
    /// The last entry output to be applied.
    pub applied: u64,
    /// The last flushed entry.
    pub base: u64,
}
