//! Transactions. The leader of a slot coordinates those whose IDs it has, and takes part in those that write to its partitions.

mod commit_pause;
pub(crate) mod coordination;
pub(crate) mod participation;

use hcube_core::ids::ShardId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::Error;
use hcube_protocol::transaction::{TransactionError, TransactionalId};

use crate::kernel::calls::call::Blocked;
use crate::kernel::context::Context;

/// Timeout of a request between a coordinator and a participant, in milliseconds. It is repeated if it is still needed.
pub(crate) const CALL_TIMEOUT_MS: u64 = 10_000;

/// Checks that a command of a transaction fits into the state of its slot, and into the share of its tenant.
pub(crate) fn check_share(
    cx: &Context<'_>,
    shard: ShardId,
    id: &TransactionalId,
    command: &SlotCommand,
) -> Result<(), Blocked> {
    let replica = &cx.replicas.slots()[&shard];
    let (added, _) = replica.slot.state_bytes_delta(command);
    let fits = |bytes| replica.slot.is_within_share(id, bytes, cx.env.config.slot_state_bytes_max);
    if added == 0 || fits(added + replica.leadership.proposals.added_bytes()) {
        cx.check_space(shard, command)
    } else if fits(added) {
        // The proposals may be those of other tenants.
        Err(Blocked::Park)
    } else {
        Err(Error::from(TransactionError::TooLarge).into())
    }
}
