//! Initial state of a replica.

use std::collections::BTreeMap;

use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use raft::RawNode;
use slog::Logger;

use crate::conf::ConfChange;
use crate::storage::Store;
use crate::{ELECTION_TICKS, HEARTBEAT_TICKS};

/// Maximum size of the entries in one message.
pub(super) const MESSAGE_BYTES: u64 = 1 << 20;
/// Maximum number of unacknowledged messages per follower.
const INFLIGHT_MESSAGES: usize = 256;
/// Maximum size of uncommitted entries of a leader. Further proposals are refused.
const UNCOMMITTED_BYTES: u64 = 32 << 20;
/// Maximum size of committed entries in one [`Ready`](crate::Ready).
const COMMITTED_BYTES: u64 = 8 << 20;

/// Initial state of a replica.
pub(crate) struct ReplicaStart {
    pub store: Store,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Configuration at the base of the store, followed by its committed changes up to `applied`, by index.
    pub conf: ConfState,
    pub changes: Vec<(u64, ConfChange)>,
    pub nodes: BTreeMap<ReplicaId, NodeId>,
}

/// Creates the `raft` state machine for a log.
pub(super) fn raw_node(shard: ShardId, replica: ReplicaId, store: Store, applied: u64) -> RawNode<Store> {
    let raft = raft::Config {
        id: replica.0,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied,
        max_size_per_msg: MESSAGE_BYTES,
        max_inflight_msgs: INFLIGHT_MESSAGES,
        check_quorum: true,
        pre_vote: true,
        max_uncommitted_size: UNCOMMITTED_BYTES,
        max_committed_size_per_ready: COMMITTED_BYTES,
        // `commits` sends commit indexes lazily. Metadata changes are rare and clients wait for them, so they are
        // sent immediately.
        skip_bcast_commit: shard != ShardId::META,
        ..Default::default()
    };
    // Shard events are reported as roles and metrics, so the log of `raft` is not needed.
    let silent = Logger::root(slog::Discard, slog::o!());
    RawNode::new(&raft, store, &silent).expect("a recovered log is a valid start")
}
