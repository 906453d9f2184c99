//! The shards of a node, as a pure state machine: events in, actions out. A shard is a Raft group, see [`ShardId`].
//!
//! [`Shards`] contains a Raft state machine for each replica on the node. The caller reports events, such as ticks,
//! messages and completed writes, and collects the resulting actions with [`Shards::ready`]. No call blocks. Votes
//! and acknowledgements that have to be durable are held back until [`Shards::persisted`] reports their write.
//!
//! No other crate uses the crate `raft`.

mod conf;
mod entry;
mod restore;
mod shard;
mod shard_map;
mod shards;
mod storage;
pub mod wire;

use bytes::Bytes;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_log::{LogPosition, Op};

pub use conf::ConfStep;
pub use entry::EntryKind;
pub use restore::{Replayed, RestoreError};
pub use shard::Trust;
pub use shard_map::ShardMap;
pub use shards::{Indexes, Shards};
pub use storage::{Located, SnapshotData};
pub use wire::Envelope;

/// Interval of the leader's heartbeats, in ticks. The length of a tick is up to the caller.
pub const HEARTBEAT_TICKS: usize = 2;
/// Minimum election timeout in ticks. The actual timeout is random, between this value and twice this value.
pub const ELECTION_TICKS: usize = 10;

/// Configuration of the shards.
#[derive(Debug, Clone)]
pub struct Config {
    /// Size of applied entries that each shard keeps in memory for its followers.
    pub cache_bytes: usize,
    /// Number of ticks without progress after which sending a snapshot is considered failed.
    pub snapshot_ticks: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self { cache_bytes: 512 << 10, snapshot_ticks: 50 }
    }
}

/// Position of a proposed entry. The entry may still be replaced by another leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proposed {
    /// The leader's term.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
}

/// Error returned if a proposal was not added to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The shard has no replica on this node.
    #[error("the shard has no replica on this node")]
    NoReplica,
    /// The local replica is not the leader.
    #[error("not the leader")]
    NotLeader,
    /// The leader is transferring its leadership, has too many uncommitted entries, or has another configuration
    /// change in progress. Retry later.
    #[error("the leader cannot accept proposals at the moment")]
    Dropped,
    /// The change does not match the current configuration.
    #[error("the configuration does not allow this change")]
    Invalid,
}

/// Committed entries, to be applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The shard.
    pub shard: ShardId,
    /// The entries in ascending order.
    pub entries: Vec<CommittedEntry>,
}

/// A committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedEntry {
    /// Index in the shard's log.
    pub index: u64,
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// Kind of the entry. Configuration changes have already taken effect.
    pub kind: EntryKind,
    /// The proposed data. Empty for the first entry of a new leader.
    pub data: Bytes,
}

/// A snapshot that replaced the state of a shard. Apply it before any committed entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The shard.
    pub shard: ShardId,
    /// The last index in the snapshot.
    pub index: u64,
    /// Term of that index.
    pub term: u64,
    /// The state and its files.
    pub data: SnapshotData,
}

/// Term and leader of a shard, as known to the local replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Role {
    /// The shard.
    pub shard: ShardId,
    /// Its current term.
    pub term: u64,
    /// The node of the leader, if known.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader.
    pub leads: bool,
}

/// A confirmed linearizable read. All entries up to `index` were committed before the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndex {
    /// The shard.
    pub shard: ShardId,
    /// The token given to [`Shards::read_index`].
    pub token: u64,
    /// The read can be served when this index is applied.
    pub index: u64,
}

/// Entries that a slow follower needs and that have to be read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// The shard.
    pub shard: ShardId,
    /// Identifies the request in [`Shards::fetched`].
    pub token: u64,
    /// Positions of the entries, in order.
    pub positions: Vec<LogPosition>,
}

/// A message to a replica on another node.
#[derive(Debug, Clone, PartialEq)]
pub struct Outgoing {
    /// The receiving node.
    pub to: NodeId,
    /// The message.
    pub envelope: Envelope,
}

/// Operations to be written to the log, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// Number of the write, for [`Shards::persisted`]. Incremented with each write.
    pub number: u64,
    /// The operations.
    pub ops: Vec<Op>,
    /// Whether the write must be synced before it is reported.
    pub sync: bool,
}

/// A message of a leader that Raft cannot explain. It was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Anomaly {
    /// The leader counts on entries that this replica has acknowledged, but no longer has.
    Forgotten,
    /// The leader has another entry than one that this replica has committed.
    Contradicted,
}

/// Actions for the caller, to be handled in the order of the fields.
#[derive(Debug, Default)]
pub struct Ready {
    /// Messages that do not depend on a write.
    pub messages: Vec<Outgoing>,
    /// A single write for all shards.
    pub write: Option<Write>,
    /// Snapshots that replace the state of a shard.
    pub restored: Vec<Restored>,
    /// Entries to apply.
    pub committed: Vec<Committed>,
    /// Changes of term or leader.
    pub roles: Vec<Role>,
    /// Confirmed reads.
    pub reads: Vec<ReadIndex>,
    /// Entries to read from the log.
    pub fetches: Vec<Fetch>,
    /// Signs of a disk that went back in time, here or elsewhere.
    pub anomalies: Vec<(ShardId, Anomaly)>,
}

/// Replication progress of a replica, as known to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// The replica.
    pub replica: ReplicaId,
    /// Whether the replica votes, in either half of a joint configuration.
    pub voter: bool,
    /// The last index known to be durable on the replica.
    pub matched: u64,
    /// Whether the replica has responded recently.
    pub active: bool,
}

impl Ready {
    /// Whether there are no actions.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.write.is_none()
            && self.restored.is_empty()
            && self.committed.is_empty()
            && self.roles.is_empty()
            && self.reads.is_empty()
            && self.fetches.is_empty()
            && self.anomalies.is_empty()
    }
}
