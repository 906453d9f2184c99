//! A request in progress at this peer.

use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_protocol::coordinator::CoordinatorEpoch;
use hcube_protocol::frame::PublishOrder;
use hcube_protocol::request::{Error, Request};
use hcube_protocol::transaction::TransactionAnswer;
use hcube_protocol::{PartitionId, PublishConnection, RequestId};

/// Why a call cannot be served now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Blocked {
    /// This peer may be able to serve it later.
    Park,
    Fail(Error),
}

impl From<Error> for Blocked {
    fn from(error: Error) -> Self {
        Self::Fail(error)
    }
}

/// Identifies a call at this peer, and in the frames to the next peer.
pub(crate) type CallId = u64;

/// The receiver of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// A client of this peer.
    Client(RequestId),
    /// Another peer, with its own ID for the call.
    Peer(NodeId, u64),
    /// This peer, which fetches records for a snapshot of the shard.
    Snapshot(ShardId),
    /// This peer, which reports a change of the shard to the leader of the metadata shard.
    Report(ShardId),
    /// The coordinator of this peer.
    Coordinator(CoordinatorEpoch),
    /// The leader of a slot, which sends the outcome of a transaction. With a number from [`Calls::new_id`].
    Coordination(ShardId, u64),
    /// The leader of a slot, as a participant of a transaction.
    Participation(ShardId, u64),
    /// This peer, which requests the load of a node as the leader of the metadata shard.
    Load(NodeId),
    /// This peer, which confirms its leadership of the shard for watches.
    Watches(ShardId),
    /// This peer, which fetches records in place of damaged ones.
    Repair,
    /// This peer, which asks a node about a shard whose log is damaged here.
    Witness(ShardId, NodeId),
    /// The same, to find out what is lost.
    Survey(ShardId, NodeId),
    /// This peer, which compares its replica with that of a node.
    Comparison(ShardId, NodeId),
    /// This peer, which has the metadata record the loss with this ID.
    Loss(u64),
    /// This peer, whose disk is full, and which asks the leader of a slot what is deleted.
    Freeing(ShardId),
    /// The archiver of this peer, with its own ID for the call.
    Archiver(u64),
    /// This peer, which asks the archive for the batch of a damaged entry.
    ArchivedBatch(ShardId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallState {
    /// Waits for a leader, a link, or an earlier publish of its connection. Retried on every tick and leader change.
    Parked,
    /// Waits until its log entry is applied.
    Commit,
    /// Waits until the leader has confirmed its leadership (read index).
    ReadIndex,
    /// Waits for a read from disk.
    Disk,
    /// Waits for the next record of the partition.
    Record,
    /// Waits for records of a consumer group, or until its changes can be proposed.
    Group,
    /// Waits until the entry with its changes of a consumer group is applied.
    GroupCommit,
    /// Has this answer, but waits a moment for the markers of its transaction.
    Markers(TransactionAnswer),
    /// Waits for the coordinator of this partition.
    Coordinator(u16),
    /// Waits for the archiver.
    Archiver,
    /// Forwarded to this peer.
    Forwarded(NodeId),
    /// Waits for the response to an identical poll, see [`crate::routing`].
    Coalesced,
}

/// Key for coalescing identical polls. All polls with the same key travel towards the same target, so they cannot wait
/// for each other in a cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PollKey {
    pub target: NodeId,
    pub params: PollParams,
    /// The offset to read.
    pub from: u64,
}

/// Parameters of a poll, except for the offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PollParams {
    pub partition: PartitionId,
    pub max_records: u32,
    pub max_bytes: u32,
    pub isolation: hcube_protocol::transaction::Isolation,
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct Call {
    pub origin: Origin,
    pub request: Request,
    pub deadline_ms: u64,
    /// When a long poll ends with an empty response, or an attempt ends. Otherwise the deadline.
    pub wake_ms: u64,
    /// The vertices that the request has visited, including this one.
    pub path: Vec<Vertex>,
    /// Remaining hops.
    pub ttl: u16,
    /// The node that the previous peer chose to handle the request.
    pub target: Option<NodeId>,
    pub state: CallState,
    /// How often the call was forwarded or restarted.
    pub tries: u32,
    /// Whether a mutating request was forwarded and may have been executed.
    pub may_be_executed: bool,
    /// Whether the leader has confirmed its leadership for this call, so that its state is current.
    pub confirmed: bool,
    /// The monotonic time at which that confirmation began, in milliseconds.
    pub confirming_ms: u64,
    /// Whether its last read from the disk had to end before unreadable records.
    pub ends_at_damage: bool,
    /// Set while the call takes part in coalescing.
    pub poll: Option<PollKey>,
    /// The connection of this peer whose publishes keep their order.
    pub connection: Option<PublishConnection>,
    /// Set if such a publish is forwarded.
    pub order: Option<PublishOrder>,
    /// Those of the replica when it planned to read records for another one, if the partition is compacted.
    pub marks: Option<Box<hcube_protocol::slot::CompactionMarks>>,
}

impl Call {
    pub fn new(origin: Origin, request: Request, deadline_ms: u64, path: Vec<Vertex>) -> Self {
        Self {
            origin,
            request,
            deadline_ms,
            wake_ms: deadline_ms,
            path,
            ttl: 0,
            target: None,
            state: CallState::Parked,
            tries: 0,
            may_be_executed: false,
            confirmed: false,
            confirming_ms: 0,
            ends_at_damage: false,
            poll: None,
            connection: None,
            order: None,
            marks: None,
        }
    }

    /// See [`PublishConnection::may_begin_anywhere`].
    pub fn may_begin_anywhere(&self) -> bool {
        self.connection.is_some_and(|connection| connection.may_begin_anywhere)
            || self.order.is_some_and(|order| order.may_begin_anywhere)
    }

    /// Whether the request came from another peer.
    pub fn is_forwarded(&self) -> bool {
        matches!(self.origin, Origin::Peer(..))
    }
}

impl Origin {
    /// The shard with whose leadership the call ends.
    pub fn leader(self) -> Option<ShardId> {
        match self {
            Self::Coordination(shard, _) | Self::Participation(shard, _) => Some(shard),
            Self::Load(_) => Some(ShardId::META),
            _ => None,
        }
    }
}
