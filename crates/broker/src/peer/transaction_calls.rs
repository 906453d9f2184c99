//! The requests that coordinators and participants of transactions send each other. Each ends with its leadership.

use std::collections::BTreeMap;

use hcube_core::ids::ShardId;

use super::Peer;
use super::calls::{Call, CallId, Origin};
use crate::command::PartitionId;
use crate::request::{Answer, Error, Request};
use crate::transaction::{TransactionEnd, TransactionalId};

/// Timeout of a call in milliseconds. It is repeated if it is still needed.
const TIMEOUT_MS: u64 = 10_000;

pub(super) type GrantKey = (ShardId, PartitionId, TransactionalId);

#[derive(Debug)]
pub(super) enum TransactionCall {
    /// A coordinator sends an outcome.
    Deliver(TransactionEnd),
    /// A participant asks whether the batch of this call may begin a transaction.
    Join(GrantKey, CallId),
    /// A participant asks whether the coordinator still has a transaction. If not, this is its end.
    Inquire(TransactionEnd),
    /// A participant sends that end to itself.
    Abandon,
}

/// The calls in progress, with the shards for which they run.
#[derive(Debug, Default)]
pub(super) struct TransactionCalls(BTreeMap<u64, (ShardId, TransactionCall)>);

impl Peer {
    /// Starts a call with a number from [`super::calls::Calls::new_id`]. It may end before this function returns.
    pub(super) fn start_transaction_call(
        &mut self,
        shard: ShardId,
        number: u64,
        call: TransactionCall,
        request: Request,
    ) {
        self.transaction_calls.0.insert(number, (shard, call));
        self.start_call(Call::new(
            Origin::Transaction(number),
            request,
            self.now.mono_ms + TIMEOUT_MS,
            vec![self.vertex],
        ));
    }

    pub(super) fn transaction_call_done(&mut self, number: u64, result: Result<Answer, Error>) {
        match self.transaction_calls.0.remove(&number) {
            Some((shard, TransactionCall::Deliver(end))) => {
                self.outcome_delivered(shard, end, result.is_ok())
            }
            Some((_, TransactionCall::Join(key, call))) => self.joined(&key, number, call, result),
            Some((shard, TransactionCall::Inquire(end))) => self.inquired(shard, end, &result),
            Some((_, TransactionCall::Abandon)) | None => {}
        }
    }

    /// Forgets all that this peer has done for the transactions of a slot as its leader.
    pub(super) fn drop_transaction_work(&mut self, shard: ShardId) {
        let ended = self.transaction_calls.0.extract_if(.., |_, (of, _)| *of == shard);
        for number in ended.map(|(number, _)| number).collect::<Vec<_>>() {
            self.cancel(Origin::Transaction(number));
        }
        self.participation.revoke_all(shard);
        for (_, progress) in
            self.transaction_progress.extract_if(.., |(of, _), _| *of == shard).collect::<Vec<_>>()
        {
            self.answer_waiting(progress.waiting);
        }
    }
}
