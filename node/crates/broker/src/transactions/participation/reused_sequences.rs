//! Distinguishes a retried batch from a new one that reuses its sequence number, in transactions without KIP-890.
//!
//! An abort makes librdkafka drop the batches that it would have sent again. It gives their sequences to the next transaction,
//! although they may be stored. So a batch is only a duplicate of one in the same transaction. If that began tentatively, it may have a
//! late batch in this place, so the checksums must be equal too.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_protocol::request::{Answer, Error, TransactionalPublish};

use super::{Joining, Participation, open_transaction};
use crate::kernel::calls::call::{Blocked, Call};
use crate::kernel::context::Context;
use crate::kernel::step::LeaderStep;

/// Whether the check of a batch has found that its sequence was used before.
pub(super) fn has_used_sequence(step: &Result<LeaderStep, Blocked>) -> bool {
    match step {
        Ok(step) => {
            original_offset(step).is_some() && !failpoints::is_enabled(Failpoint::ReusedSequenceAccepted)
        }
        Err(blocked) => *blocked == Blocked::Fail(Error::SequenceTooOld),
    }
}

/// Where the batch is that this step takes for the same one.
fn original_offset(step: &LeaderStep) -> Option<u64> {
    let (LeaderStep::Answer(answer) | LeaderStep::AwaitEntry { answer, .. }) = step else { return None };
    let Answer::Published { base_offset, .. } = answer else { return None };
    Some(*base_offset)
}

impl Participation {
    /// Decides about a batch with a used sequence. `duplicate` would acknowledge it. `None` if it needs a permit first.
    pub(super) fn used_sequence_step(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        call: &Call,
        publish: &TransactionalPublish,
        duplicate: Option<LeaderStep>,
    ) -> Result<Option<LeaderStep>, Blocked> {
        // A later leader may have ended the transaction that is open here.
        if !call.confirmed {
            return Ok(Some(LeaderStep::Confirm));
        }
        let TransactionalPublish { topic, batch, transaction, .. } = publish;
        let partition = (topic.id, publish.partition);
        let open = match self.joining(cx, shard, partition, transaction, batch.producer().id)? {
            // A fenced producer must learn that from the coordinator.
            Joining::Unknown => return Ok(None),
            Joining::Begins(_) | Joining::BeginsTentatively(..) => None,
            Joining::Member(_) => {
                let replica = &cx.replicas.slots()[&shard];
                replica.leadership.proposals.joined(&replica.slot, partition, &transaction.id)
            }
        };
        let offsets =
            open.and_then(|open| open.first_offset).zip(duplicate.as_ref().and_then(original_offset));
        let mut is_duplicate = offsets.is_some_and(|(first, original)| first <= original);
        let is_tentative = open.is_some_and(|open| open.tentative.is_some());
        if is_duplicate && is_tentative && !failpoints::is_enabled(Failpoint::TentativeBatchNotCompared) {
            if matches!(duplicate, Some(LeaderStep::AwaitEntry { .. })) {
                // Only applied batches have their checksums in the state.
                return Err(Blocked::Park);
            }
            let start = open_transaction(cx, shard, partition, &transaction.id)
                .and_then(|open| open.tentative.as_ref());
            is_duplicate = start.is_some_and(|start| start.checksums.contains(&batch.checksum()));
        }
        // After this error, the producer aborts and takes a new epoch.
        if is_duplicate { Ok(duplicate) } else { Err(Error::UnknownProducer.into()) }
    }
}
