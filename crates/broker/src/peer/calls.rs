//! The table of requests in progress at this peer.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::rng::Rng;

use crate::command::PartitionId;
use crate::coordinator::CoordinatorEpoch;
use crate::frame::PublishOrder;
use crate::request::Request;
use crate::{PublishConnection, RequestId};

/// Identifies a call at this peer, and in the frames to the next peer.
pub(super) type CallId = u64;

/// The receiver of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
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
    /// This peer, for a transaction in a slot that it leads. See [`super::transaction_calls`].
    Transaction(u64),
    /// This peer, which requests the load of a node as the leader of the metadata shard.
    Load(NodeId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallState {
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
    /// Waits for the coordinator of this partition.
    Coordinator(u16),
    /// Forwarded to this peer.
    Forwarded(NodeId),
    /// Waits for the response to an identical poll, see [`super::coalesce`].
    Coalesced,
}

/// Key for coalescing identical polls. All polls with the same key travel towards the same target, so they cannot wait
/// for each other in a cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PollKey {
    pub target: NodeId,
    pub params: PollParams,
    /// The offset to read.
    pub from: u64,
}

/// Parameters of a poll, except for the offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PollParams {
    pub partition: PartitionId,
    pub max_records: u32,
    pub max_bytes: u32,
    pub isolation: crate::transaction::Isolation,
}

/// A request in progress.
#[derive(Debug)]
pub(super) struct Call {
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
    /// Set while the call takes part in coalescing.
    pub poll: Option<PollKey>,
    /// The connection of this peer whose publishes keep their order.
    pub connection: Option<PublishConnection>,
    /// Set if such a publish is forwarded.
    pub order: Option<PublishOrder>,
    /// Those of the replica when it planned to read records for another one, if the partition is compacted.
    pub marks: Option<Box<crate::slot::CompactionMarks>>,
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

/// All calls of a peer.
#[derive(Debug)]
pub(super) struct Calls {
    all: BTreeMap<CallId, Call>,
    by_origin: BTreeMap<Origin, CallId>,
    wakes: BTreeSet<(u64, CallId)>,
    parked: BTreeSet<CallId>,
    bytes: usize,
    last: CallId,
}

impl Calls {
    /// IDs start at a random number, so that responses to calls of an earlier process match no call.
    pub fn new(rng: &mut Rng) -> Self {
        Self {
            all: BTreeMap::new(),
            by_origin: BTreeMap::new(),
            wakes: BTreeSet::new(),
            parked: BTreeSet::new(),
            bytes: 0,
            last: rng.next_u64() >> 1,
        }
    }

    /// An ID that no call has.
    pub fn new_id(&mut self) -> CallId {
        self.last += 1;
        self.last
    }

    pub fn insert(&mut self, call: Call) -> CallId {
        let id = self.new_id();
        self.bytes += call.request.bytes();
        let before = self.by_origin.insert(call.origin, id);
        // A link may deliver the request of another peer twice.
        assert!(
            before.is_none() || matches!(call.origin, Origin::Peer(..)),
            "two calls of {:?}",
            call.origin
        );
        self.wakes.insert((call.wake_ms, id));
        self.parked.insert(id);
        self.all.insert(id, call);
        id
    }

    pub fn remove(&mut self, id: CallId) -> Option<Call> {
        let call = self.all.remove(&id)?;
        self.bytes -= call.request.bytes();
        self.by_origin.remove(&call.origin);
        self.wakes.remove(&(call.wake_ms, id));
        self.parked.remove(&id);
        assert!(self.bytes == 0 || !self.all.is_empty(), "the size of a request has changed");
        Some(call)
    }

    pub fn get(&self, id: CallId) -> Option<&Call> {
        self.all.get(&id)
    }

    pub fn get_mut(&mut self, id: CallId) -> Option<&mut Call> {
        self.all.get_mut(&id)
    }

    pub fn set_state(&mut self, id: CallId, state: CallState) {
        let Some(call) = self.all.get_mut(&id) else { return };
        call.state = state;
        if state == CallState::Parked {
            self.parked.insert(id);
        } else {
            self.parked.remove(&id);
        }
    }

    pub fn wake_at(&mut self, id: CallId, wake_ms: u64) {
        let Some(call) = self.all.get_mut(&id) else { return };
        self.wakes.remove(&(call.wake_ms, id));
        call.wake_ms = wake_ms.min(call.deadline_ms);
        self.wakes.insert((call.wake_ms, id));
    }

    pub fn by_origin(&self, origin: Origin) -> Option<CallId> {
        self.by_origin.get(&origin).copied()
    }

    /// Calls whose `wake_ms` has passed.
    pub fn due(&self, now_ms: u64) -> Vec<CallId> {
        self.wakes.range(..=(now_ms, CallId::MAX)).map(|(_, id)| *id).collect()
    }

    pub fn parked(&self) -> Vec<CallId> {
        self.parked.iter().copied().collect()
    }

    /// Calls of this peer that have not changed anything. They can be cancelled when the peer disconnects.
    pub fn reads_of(&self, node: NodeId) -> Vec<Origin> {
        let is_read = |call: &&Call| {
            let is_read = !call.request.properties().mutates || call.state == CallState::Group;
            matches!(call.origin, Origin::Peer(from, _) if from == node) && is_read
        };
        self.all.values().filter(is_read).map(|call| call.origin).collect()
    }

    pub fn find_all(&self, matches: impl Fn(&Call) -> bool) -> Vec<CallId> {
        self.all.iter().filter(|(_, call)| matches(call)).map(|(id, _)| *id).collect()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Memory use of the requests.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
