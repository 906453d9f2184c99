//! The leader of a partition as a participant of transactions.
//!
//! The first batch of a transaction needs a *grant*: the coordinator has said that the transaction is open and has this participant. So
//! its outcome will come. The outcome revokes the grant, also one that is still on its way, so no late batch begins it again.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ProducerId, ShardId};
use hcube_core::limits::BATCH_RECORDS_MAX;
use hcube_core::record::Batch;

use super::Peer;
use super::call::Blocked;
use super::calls::{Call, CallId};
use super::leader::LeaderStep;
use super::replica::SlotReplica;
use super::transaction_calls::{GrantKey, TransactionCall};
use crate::command::{PartitionId, SlotCommand};
use crate::held;
use crate::proposals::PublishDecision;
use crate::request::{Answer, Error, Request, TransactionalPublish};
use crate::slot::{OpenTransaction, PartitionState};
use crate::transaction::{
    Participant, ProducerEpoch, Serial, TransactionAnswer, TransactionChange, TransactionCommand,
    TransactionEnd, TransactionError, TransactionHead, TransactionMark, TransactionQuery, TransactionRef,
    TransactionalId,
};

/// Transactions that are open in one partition. A tenant gets half of them.
const OPEN_MAX: usize = 1_000;
/// Bytes that a transaction may hold in a partition.
const HELD_BYTES_MAX: usize = 1 << 20;
/// A grant that no outcome has revoked is forgotten after this many milliseconds.
const GRANT_MS: u64 = 30_000;

#[derive(Debug)]
struct JoinGrant {
    producer: ProducerEpoch,
    join_call: u64,
    since_ms: u64,
    /// `None` until the coordinator has answered.
    serial: Option<Serial>,
}

/// The transaction that has held the readers of a partition back for longest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldestTransaction {
    pub id: TransactionalId,
    pub partition: PartitionId,
    pub age_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Participation {
    grants: BTreeMap<GrantKey, JoinGrant>,
    /// The transactions that were open at the last inquiry.
    seen: BTreeSet<(PartitionId, Serial)>,
    /// Among those that were open at the last two.
    pub oldest: Option<OldestTransaction>,
}

/// Whether a batch may be added.
pub(super) enum Joining {
    /// Yes, to this open transaction or to none.
    Member(Option<Serial>),
    Begins(TransactionHead),
    /// The coordinator has to be asked.
    Unknown,
}

impl Participation {
    pub fn revoke(&mut self, shard: ShardId, end: &TransactionEnd) {
        if !failpoints::is_enabled(Failpoint::GrantSurvivesEnd) {
            self.grants.remove(&(shard, end.participant.partition, end.id.clone()));
        }
    }

    pub fn revoke_all(&mut self, shard: ShardId) {
        self.grants.retain(|(of, ..), _| *of != shard);
    }
}

fn refused<T>(error: TransactionError) -> Result<T, Blocked> {
    Err(Error::from(error).into())
}

impl Peer {
    /// Decides about a batch that is the next one of its producer.
    pub(super) fn admit_to_transaction(
        &self,
        shard: ShardId,
        call: &Call,
        partition: PartitionId,
        batch: &Batch,
    ) -> Result<Joining, Blocked> {
        let replica = self.slots.get(&shard).ok_or(Blocked::Park)?;
        let writer = batch.producer().id;
        let joining = match &call.request {
            Request::PublishInTransaction(_) if writer == ProducerId::NONE => {
                return refused(TransactionError::InvalidState);
            }
            Request::PublishInTransaction(publish) => {
                self.joining(shard, partition, &publish.transaction, writer)?
            }
            _ => Joining::Member(None),
        };
        // Replicas would add it to the transaction that its producer has open.
        let is_outside = matches!(joining, Joining::Member(None) | Joining::Begins(_));
        if is_outside && replica.proposals.has_transaction(&replica.slot, partition, writer) {
            return refused(TransactionError::InvalidState);
        }
        Ok(joining)
    }

    fn joining(
        &self,
        shard: ShardId,
        partition: PartitionId,
        TransactionRef { id, producer, .. }: &TransactionRef,
        writer: ProducerId,
    ) -> Result<Joining, Blocked> {
        let replica = self.slots.get(&shard).ok_or(Blocked::Park)?;
        let open = replica.proposals.joined(&replica.slot, partition, id);
        if let Some(open) = open.filter(|open| open.producer == *producer) {
            let is_same = open.writer == writer;
            return if is_same {
                Ok(Joining::Member(Some(open.serial)))
            } else {
                refused(TransactionError::InvalidState)
            };
        }
        match self.participation.grants.get(&(shard, partition, id.clone())) {
            Some(JoinGrant { serial: None, .. }) => Err(Blocked::Park),
            Some(&JoinGrant { serial: Some(serial), producer: granted, .. }) if granted == *producer => {
                if open.is_some() {
                    // Its coordinator has lost the open one. The next inquiry ends it.
                    Err(Blocked::Park)
                } else if !has_room(replica, partition, id)
                    || writer != ProducerId::NONE
                        && !replica.slot.has_room_for_abort(id, writer, 4 * self.config.aborted_max)
                {
                    refused(TransactionError::TooManyOpen)
                } else {
                    Ok(Joining::Begins(TransactionHead { id: id.clone(), serial, producer: *producer }))
                }
            }
            _ => Ok(Joining::Unknown),
        }
    }

    /// Decides how to handle a batch that is held until its transaction commits.
    pub(super) fn hold_step(
        &self,
        shard: ShardId,
        publish: &TransactionalPublish,
    ) -> Result<LeaderStep, Blocked> {
        let TransactionalPublish { topic, batch, transaction, .. } = publish;
        if let Some(open) = self.opening(shard, topic, publish.partition)? {
            return Ok(LeaderStep::First(open));
        }
        if self.disk_full {
            return Err(Error::DiskFull.into());
        }
        let (partition, TransactionRef { id, producer, .. }) = ((topic.id, publish.partition), transaction);
        // One at a time, so that the state has all that is held.
        if self
            .slots
            .get(&shard)
            .is_some_and(|replica| replica.proposals.transaction_index(partition, id).is_some())
        {
            return Err(Blocked::Park);
        }
        let head = match self.joining(shard, partition, transaction, ProducerId::NONE)? {
            Joining::Member(Some(serial)) => TransactionHead { id: id.clone(), serial, producer: *producer },
            Joining::Begins(head) => head,
            Joining::Member(None) | Joining::Unknown => return Ok(LeaderStep::Join),
        };
        if batch.is_kafka() || batch.bytes().len() > HELD_BYTES_MAX || batch.check_records().is_err() {
            return refused(TransactionError::TooLarge);
        }
        let mut held =
            self.open_transaction(shard, partition, id).map(|open| open.held.clone()).unwrap_or_default();
        held::hold(&mut held, batch.bytes(), u64::MAX);
        if held.iter().map(bytes::Bytes::len).sum::<usize>() > HELD_BYTES_MAX
            || held.iter().flat_map(held::held_records).count() > BATCH_RECORDS_MAX as usize
        {
            return refused(TransactionError::TooLarge);
        }
        let time_ms = self.time_ms(shard).unwrap_or(self.now.wall_ms);
        let command = SlotCommand::Transaction(TransactionCommand::Hold {
            partition,
            head,
            time_ms,
            batch: batch.bytes().clone(),
        });
        self.check_share(shard, id, &command)?;
        Ok(LeaderStep::Propose(command))
    }

    fn open_transaction(
        &self,
        shard: ShardId,
        partition: PartitionId,
        id: &TransactionalId,
    ) -> Option<&OpenTransaction> {
        self.slots
            .get(&shard)?
            .slot
            .partition(partition)?
            .open_transactions()
            .iter()
            .find(|open| open.head.id == *id)
    }

    /// Asks for the grant that a call needs. The call waits.
    pub(super) fn join_transaction(&mut self, call: CallId, shard: ShardId) {
        let (Some(Request::PublishInTransaction(publish)), Some(slot)) =
            (self.calls.get(call).map(|call| &call.request), shard.slot())
        else {
            return;
        };
        let participant = Participant { partition: (publish.topic.id, publish.partition), slot };
        let TransactionRef { id, producer, joins } = publish.transaction.clone();
        let key = (shard, participant.partition, id.clone());
        let request = if joins {
            Request::Transact {
                id,
                change: TransactionChange::Join { producer, participants: vec![participant] },
            }
        } else {
            Request::QueryTransaction { id, query: TransactionQuery::Verify { producer, participant } }
        };
        let join_call = self.calls.new_id();
        let grant = JoinGrant { producer, join_call, since_ms: self.now.mono_ms, serial: None };
        self.participation.grants.insert(key.clone(), grant);
        self.park(call);
        self.start_transaction_call(shard, join_call, TransactionCall::Join(key, call), request);
    }

    /// Handles the response of a coordinator. A refusal only concerns the call that has asked, because others may be later.
    pub(super) fn joined(
        &mut self,
        key: &GrantKey,
        join_call: u64,
        call: CallId,
        result: Result<Answer, Error>,
    ) {
        let grants = &mut self.participation.grants;
        let Some(grant) = grants.get_mut(key).filter(|grant| grant.join_call == join_call) else { return };
        match result {
            Ok(Answer::Transaction(TransactionAnswer::Serial(serial))) => grant.serial = Some(serial),
            Err(error) if !error.is_transient() || error == Error::DiskFull => {
                grants.remove(key);
                if self.calls.get(call).is_some_and(|call| call.state == super::calls::CallState::Parked) {
                    self.finish(call, Err(error));
                }
            }
            // The next tick asks again.
            _ => {
                grants.remove(key);
                return;
            }
        }
        self.retry_parked(Some(key.0));
    }

    /// Decides how to handle an outcome. It is accepted on a full disk too.
    pub(super) fn end_step(
        &self,
        shard: ShardId,
        call: &Call,
        end: &TransactionEnd,
    ) -> Result<LeaderStep, Blocked> {
        let replica = self.slots.get(&shard).ok_or(Blocked::Park)?;
        let (slot, proposals) = (&replica.slot, &replica.proposals);
        let (partition, id, commits) = (end.participant.partition, end.id.clone(), end.commits);
        let is_ended = |serial| serial == end.serial || failpoints::is_enabled(Failpoint::EndIgnoresSerial);
        let open = proposals
            .joined(slot, partition, &id)
            .filter(|open| is_ended(open.serial) && !proposals.closes(partition.0));
        let pending = proposals.transaction_index(partition, &id);
        let Some(open) = open else {
            return Ok(match pending.zip(replica.leadership.term) {
                Some((index, term)) => LeaderStep::AwaitEntry { index, term, answer: Answer::Done },
                // A later leader may have begun it.
                None if call.confirmed => LeaderStep::Answer(Answer::Done),
                None => LeaderStep::Confirm,
            });
        };
        let batch = match (open.writer, commits) {
            (ProducerId::NONE, false) => None,
            (ProducerId::NONE, true) => {
                let applied = self.open_transaction(shard, partition, &id).filter(|_| pending.is_none());
                let mut held = applied.ok_or(Blocked::Park)?.held.clone();
                if !failpoints::is_enabled(Failpoint::ReplacedOffsetsCommitted) {
                    proposals.remove_replaced(partition, &mut held);
                }
                held::joined(&held)
            }
            _ => Some(Batch::hole(1)),
        };
        let Some(batch) = batch else {
            let command = TransactionCommand::Discard { partition, id };
            return Ok(LeaderStep::Propose(SlotCommand::Transaction(command)));
        };
        // The marker gets the time of the last batch, so it needs no clock.
        let decision = proposals.check_batch(slot, partition, &batch, 0, false);
        let (PublishDecision::Append { base_offset, timestamp_ms }, false) =
            (decision, proposals.changes_time())
        else {
            return Err(Blocked::Park);
        };
        let mark = Some(Box::new(TransactionMark::End { id, commits }));
        let command =
            SlotCommand::Publish { partition, base_offset, timestamp_ms, batch: batch.bytes().clone(), mark };
        Ok(LeaderStep::Publish { command, batch, answer: Answer::Done })
    }

    /// Asks the coordinators about the transactions that were already open at the last call. One that has lost its state in an
    /// unsafe recovery would never end them.
    pub(super) fn ask_about_open_transactions(&mut self) {
        let now_ms = self.now.mono_ms;
        self.participation.grants.retain(|_, grant| grant.since_ms + GRANT_MS > now_ms);
        let before = std::mem::take(&mut self.participation.seen);
        let mut old: Vec<(ShardId, TransactionEnd, u64)> = Vec::new();
        for (shard, slot) in self.slots_led().into_iter().filter_map(|shard| Some((shard, shard.slot()?))) {
            let partitions = self.slots.get(&shard).into_iter().flat_map(|replica| replica.slot.partitions());
            for (partition, state) in partitions {
                for OpenTransaction { head, since_ms, .. } in PartitionState::open_transactions(state) {
                    self.participation.seen.insert((partition, head.serial));
                    if before.contains(&(partition, head.serial)) {
                        let (participant, id) = (Participant { partition, slot }, head.id.clone());
                        old.push((
                            shard,
                            TransactionEnd { participant, id, serial: head.serial, commits: false },
                            *since_ms,
                        ));
                    }
                }
            }
        }
        self.participation.oldest =
            old.iter().min_by_key(|(.., since_ms)| *since_ms).map(|(_, end, since_ms)| OldestTransaction {
                id: end.id.clone(),
                partition: end.participant.partition,
                age_ms: self.now.wall_ms.saturating_sub(*since_ms),
            });
        for (shard, end, _) in old {
            let (request, number) = (
                Request::QueryTransaction { id: end.id.clone(), query: TransactionQuery::Serial },
                self.calls.new_id(),
            );
            self.start_transaction_call(shard, number, TransactionCall::Inquire(end), request);
        }
    }

    /// A coordinator forgets a commit only after all participants have it. So one that is still open here was never committed.
    pub(super) fn inquired(&mut self, shard: ShardId, end: TransactionEnd, result: &Result<Answer, Error>) {
        if matches!(result, Ok(Answer::Transaction(answer)) if *answer != TransactionAnswer::Serial(end.serial))
        {
            let number = self.calls.new_id();
            self.start_transaction_call(
                shard,
                number,
                TransactionCall::Abandon,
                Request::EndTransaction(end),
            );
        }
    }
}

/// Whether a partition may have another open transaction of this ID's tenant.
fn has_room(replica: &SlotReplica, partition: PartitionId, id: &TransactionalId) -> bool {
    let applied = replica.slot.partition(partition).map_or(&[][..], PartitionState::open_transactions);
    let open = || {
        applied.iter().map(|open| &open.head.id).chain(replica.proposals.opening(partition).map(|(id, _)| id))
    };
    open().count() < OPEN_MAX
        && (id.scope.is_empty()
            || open().filter(|other| other.tenant() == id.tenant()).count() < OPEN_MAX / 2)
}
