//! The first log of a founder, and of an invited member.

mod invitation;

use bytes::Bytes;
use hcube_core::ids::{NodeId, ShardId};
use hcube_log::{Base, HardState, Op};
use hcube_metadata::Meta;

pub use invitation::Invitation;

use crate::slot::SlotStateMachine;

/// The log index of each shard's initial state. Entries follow after it.
pub const GENESIS_INDEX: u64 = 1;
/// The term of the initial state.
pub const GENESIS_TERM: u64 = 1;

/// The initial log content of a founding member.
///
/// # Panics
/// If the hypercube is restored from an archive. Its slots must not begin empty.
pub fn genesis_ops(meta: &Meta, node: NodeId) -> Vec<Op> {
    assert!(meta.archive.source.is_none(), "the founder of a restored hypercube downloads its replicas");
    founder_ops(meta, node, |_| genesis_base(SlotStateMachine::default().encode()))
}

fn genesis_base(state: Bytes) -> Base {
    Base { index: GENESIS_INDEX, term: GENESIS_TERM, state, ..Base::default() }
}

/// The initial log content of a founding member whose slots have these bases, except for their configurations.
pub fn founder_ops(meta: &Meta, node: NodeId, mut slot: impl FnMut(ShardId) -> Base) -> Vec<Op> {
    let mut ops = Vec::new();
    for (shard, placement) in meta.shards() {
        // The shard has no replica on this node.
        let Some(replica) = placement.replica_on(node) else { continue };
        let base = if shard == ShardId::META { genesis_base(meta.encode()) } else { slot(shard) };
        let hard_state = HardState { term: base.term, vote: 0, commit: base.index };
        ops.push(Op::Base { shard, replica, base: Base { conf: placement.conf(), ..base } });
        ops.push(Op::HardState { shard, hard_state });
    }
    ops
}
