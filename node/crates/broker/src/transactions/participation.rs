//! The leader of a partition as a participant of transactions.
//!
//! The first batch of a transaction needs a *permit*: the coordinator has said that the transaction is open and has this participant. So
//! its outcome will come. The outcome revokes the permit, also one that is still on its way, so no late batch begins it again.

mod reused_sequences;

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ProducerId, ShardId};
use hcube_core::limits::BATCH_RECORDS_MAX;
use hcube_core::record::Batch;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Error, Request, TransactionalPublish};
use hcube_protocol::slot::{OpenTransaction, PartitionState};
use hcube_protocol::transaction::{
    Participant, ProducerEpoch, Serial, TransactionAnswer, TransactionChange, TransactionCommand,
    TransactionEnd, TransactionError, TransactionHead, TransactionMark, TransactionQuery, TransactionRef,
    TransactionalId,
};
use hcube_protocol::{PartitionId, held};

use self::reused_sequences::has_used_sequence;
use super::{CALL_TIMEOUT_MS, check_share};
use crate::kernel::calls::call::{Blocked, Call, CallId, CallState, Origin};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::proposals::PublishDecision;
use crate::kernel::replicas::SlotReplica;
use crate::kernel::step::LeaderStep;

/// Transactions that are open in one partition. A tenant gets half of them.
const OPEN_MAX: usize = 1_000;
/// Bytes that a transaction may hold in a partition.
const HELD_BYTES_MAX: usize = 1 << 20;
/// A permit that no outcome has revoked is forgotten after this many milliseconds.
const PERMIT_MS: u64 = 30_000;

#[derive(Debug)]
struct JoinPermit {
    producer: ProducerEpoch,
    join_call: u64,
    since_ms: u64,
    /// `None` until the coordinator has answered.
    serial: Option<Serial>,
    /// The lowest valid stamp of a batch, if the coordinator was asked for it.
    valid_stamp: Option<u64>,
}

/// The transaction that has held the readers of a partition back for longest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldestTransaction {
    pub id: TransactionalId,
    pub partition: PartitionId,
    pub age_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Participation {
    permits: BTreeMap<PermitKey, JoinPermit>,
    /// By the numbers of their calls.
    questions: BTreeMap<u64, Question>,
    /// The transactions that were open at the last inquiry.
    seen: BTreeSet<(PartitionId, Serial)>,
    /// Among those that were open at the last two.
    pub oldest: Option<OldestTransaction>,
}

/// Whether a batch may be added.
pub(crate) enum Joining {
    /// Yes, to this open transaction or to none.
    Member(Option<Serial>),
    Begins(TransactionHead),
    /// The same with an old stamp, and with its connection.
    BeginsTentatively(TransactionHead, u64),
    /// The coordinator has to be asked.
    Unknown,
}

type PermitKey = (ShardId, PartitionId, TransactionalId);

/// A request of a participant to a coordinator.
#[derive(Debug)]
enum Question {
    /// Whether the batch of this call may begin a transaction.
    Join(PermitKey, CallId),
    /// Whether the coordinator still has a transaction. If not, this is its end.
    Inquire(TransactionEnd),
}

impl Participation {
    pub fn revoke(&mut self, shard: ShardId, end: &TransactionEnd) {
        if !failpoints::is_enabled(Failpoint::PermitSurvivesEnd) {
            self.permits.remove(&(shard, end.participant.partition, end.id.clone()));
        }
    }

    pub fn notice(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        match notice {
            PeerNotice::Review => self.ask_about_open_transactions(cx, shard),
            PeerNotice::Applied {
                command: SlotCommand::Transaction(TransactionCommand::Change { .. }),
                ..
            } => {}
            // An end waits for the records that are being held.
            PeerNotice::Applied { command: SlotCommand::Transaction(_), .. } => cx.retry_parked(Some(shard)),
            // A batch of the next transaction waits for the marker.
            PeerNotice::Applied { command: SlotCommand::Publish { mark: Some(mark), .. }, .. }
                if matches!(**mark, TransactionMark::End { .. }) =>
            {
                cx.retry_parked(Some(shard))
            }
            PeerNotice::Answered { origin: Origin::Participation(_, number), result } => match self
                .questions
                .remove(number)
            {
                Some(Question::Join(key, call)) => self.joined(cx, &key, *number, call, (**result).clone()),
                Some(Question::Inquire(end)) => inquired(cx, shard, end, result),
                // The end that this leader has sent to itself.
                None => {}
            },
            _ => {}
        }
    }

    /// Decides about a batch that is the next one of its producer.
    fn admit_to_transaction(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        call: &Call,
        partition: PartitionId,
        batch: &Batch,
    ) -> Result<Joining, Blocked> {
        let replica = &cx.replicas.slots()[&shard];
        let writer = batch.producer().id;
        let joining = match &call.request {
            Request::PublishInTransaction(_) if writer == ProducerId::NONE => {
                return refused(TransactionError::InvalidState);
            }
            Request::PublishInTransaction(publish) => {
                self.joining(cx, shard, partition, &publish.transaction, writer)?
            }
            _ => Joining::Member(None),
        };
        // Replicas would add it to the transaction that its producer has open.
        let is_outside =
            matches!(joining, Joining::Member(None) | Joining::Begins(_) | Joining::BeginsTentatively(..));
        if is_outside && replica.leadership.proposals.has_transaction(&replica.slot, partition, writer) {
            return refused(TransactionError::InvalidState);
        }
        Ok(joining)
    }

    /// Whether a batch may be added to its transaction, and has a stamp that is valid there.
    fn joining(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        partition: PartitionId,
        transaction: &TransactionRef,
        writer: ProducerId,
    ) -> Result<Joining, Blocked> {
        let joining = self.membership(cx, shard, partition, transaction, writer)?;
        let (&(Joining::Member(Some(serial)) | Joining::Begins(TransactionHead { serial, .. })), Some(stamp)) =
            (&joining, transaction.stamp)
        else {
            return Ok(joining);
        };
        if writer == ProducerId::NONE {
            // The coordinator has stamped the offsets, within their transaction.
            let is_valid = stamp > serial.index || failpoints::is_enabled(Failpoint::LateHoldAccepted);
            return if is_valid { Ok(joining) } else { refused(TransactionError::InvalidState) };
        }
        // A leader that has not begun the transaction also needs a permit.
        let permit = self.permits.get(&(shard, partition, transaction.id.clone()));
        match permit.map(|permit| (permit.serial, permit.valid_stamp)) {
            None | Some((Some(_), None)) => Ok(Joining::Unknown),
            // The permit is on its way, or the coordinator has lost the open transaction.
            Some((permitted, _)) if permitted != Some(serial) => Err(Blocked::Park),
            Some((_, Some(valid)))
                if stamp < valid && !failpoints::is_enabled(Failpoint::LateBatchAccepted) =>
            {
                let tentative =
                    join_tentatively(&cx.replicas.slots()[&shard], partition, transaction, joining);
                tentative.map_or_else(|| refused(TransactionError::OldStamp(valid)), Ok)
            }
            Some(_) => Ok(joining),
        }
    }

    fn membership(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        partition: PartitionId,
        TransactionRef { id, producer, .. }: &TransactionRef,
        writer: ProducerId,
    ) -> Result<Joining, Blocked> {
        let replica = &cx.replicas.slots()[&shard];
        let open = replica.leadership.proposals.joined(&replica.slot, partition, id);
        if let Some(open) = open.filter(|open| open.producer == *producer) {
            let is_same = open.writer == writer;
            return if is_same {
                Ok(Joining::Member(Some(open.serial)))
            } else {
                refused(TransactionError::InvalidState)
            };
        }
        match self.permits.get(&(shard, partition, id.clone())) {
            Some(JoinPermit { serial: None, .. }) => Err(Blocked::Park),
            Some(&JoinPermit { serial: Some(serial), producer: permitted, .. }) if permitted == *producer => {
                if open.is_some() {
                    // Its coordinator has lost the open one. The next inquiry ends it.
                    Err(Blocked::Park)
                } else if !has_room(replica, partition, id)
                    || writer != ProducerId::NONE
                        && !replica.slot.has_room_for_abort(id, writer, 4 * cx.env.config.aborted_max)
                {
                    refused(TransactionError::TooManyOpen)
                } else {
                    Ok(Joining::Begins(TransactionHead { id: id.clone(), serial, producer: *producer }))
                }
            }
            _ => Ok(Joining::Unknown),
        }
    }

    /// Decides how to handle a batch that is held until its transaction commits. `None` if it needs a permit first.
    pub fn hold_step(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        publish: &TransactionalPublish,
    ) -> Result<Option<LeaderStep>, Blocked> {
        let TransactionalPublish { topic, batch, transaction, .. } = publish;
        if let Some(open) = cx.opening(shard, topic, publish.partition)? {
            return Ok(Some(LeaderStep::First(open)));
        }
        if cx.env.disk_full {
            return Err(Error::DiskFull.into());
        }
        let (partition, TransactionRef { id, producer, .. }) = ((topic.id, publish.partition), transaction);
        // One at a time, so that the state has all that is held.
        if cx
            .replicas
            .slots()
            .get(&shard)
            .is_some_and(|replica| replica.leadership.proposals.transaction_index(partition, id).is_some())
        {
            return Err(Blocked::Park);
        }
        let head = match self.joining(cx, shard, partition, transaction, ProducerId::NONE)? {
            Joining::Member(Some(serial)) => TransactionHead { id: id.clone(), serial, producer: *producer },
            Joining::Begins(head) => head,
            Joining::BeginsTentatively(..) => unreachable!("held records have a valid stamp"),
            Joining::Member(None) | Joining::Unknown => return Ok(None),
        };
        if batch.is_kafka() || batch.bytes().len() > HELD_BYTES_MAX || batch.check_records().is_err() {
            return refused(TransactionError::TooLarge);
        }
        let mut held =
            open_transaction(cx, shard, partition, id).map(|open| open.held.clone()).unwrap_or_default();
        held::hold(&mut held, batch.bytes(), u64::MAX);
        if held.iter().map(bytes::Bytes::len).sum::<usize>() > HELD_BYTES_MAX
            || held.iter().flat_map(held::held_records).count() > BATCH_RECORDS_MAX as usize
        {
            return refused(TransactionError::TooLarge);
        }
        let time_ms = cx.replicas.time_ms(cx.env, shard).unwrap_or(cx.env.now.wall_ms);
        let command = SlotCommand::Transaction(TransactionCommand::Hold {
            partition,
            head,
            time_ms,
            batch: batch.bytes().clone(),
        });
        check_share(cx, shard, id, &command)?;
        Ok(Some(LeaderStep::Propose(command)))
    }

    /// Asks for the permit that a call needs. The call waits.
    pub fn join_transaction(&mut self, cx: &mut Context<'_>, call: CallId, shard: ShardId) {
        let (Some(Request::PublishInTransaction(publish)), Some(slot)) =
            (cx.calls.get(call).map(|call| &call.request), shard.slot())
        else {
            unreachable!("only batches in a slot join")
        };
        let participant = Participant { partition: (publish.topic.id, publish.partition), slot };
        let TransactionRef { id, producer, joins, stamp, .. } = publish.transaction.clone();
        let key = (shard, participant.partition, id.clone());
        let request = if joins {
            Request::Transact {
                id,
                change: TransactionChange::Join { producer, participants: vec![participant] },
            }
        } else if stamp.is_some() {
            Request::QueryTransaction { id, query: TransactionQuery::VerifyStamp { producer, participant } }
        } else {
            Request::QueryTransaction { id, query: TransactionQuery::Verify { producer, participant } }
        };
        let join_call = cx.calls.new_id();
        let permit =
            JoinPermit { producer, join_call, since_ms: cx.env.now.mono_ms, serial: None, valid_stamp: None };
        self.permits.insert(key.clone(), permit);
        cx.park(call);
        self.questions.insert(join_call, Question::Join(key, call));
        cx.call(Origin::Participation(shard, join_call), request, CALL_TIMEOUT_MS);
    }

    /// Handles the response of a coordinator. A refusal only concerns the call that has asked, because others may be later.
    fn joined(
        &mut self,
        cx: &mut Context<'_>,
        key: &PermitKey,
        join_call: u64,
        call: CallId,
        result: Result<Answer, Error>,
    ) {
        let permits = &mut self.permits;
        // The transaction has ended, or a later request has replaced this one.
        let Some(permit) = permits.get_mut(key).filter(|permit| permit.join_call == join_call) else {
            return;
        };
        match result {
            Ok(Answer::Transaction(TransactionAnswer::Serial(serial))) => permit.serial = Some(serial),
            Ok(Answer::Transaction(TransactionAnswer::Stamped { serial, stamp })) => {
                permit.serial = Some(serial);
                permit.valid_stamp = Some(stamp);
            }
            Err(error) if !error.is_transient() || error == Error::DiskFull => {
                permits.remove(key);
                if cx.calls.get(call).is_some_and(|call| call.state == CallState::Parked) {
                    cx.finish(call, Err(error));
                }
            }
            // The next tick asks again.
            _ => {
                permits.remove(key);
                return;
            }
        }
        cx.retry_parked(Some(key.0));
    }

    /// Asks the coordinators about the transactions that were already open at the last call. One that has lost its state in an
    /// unsafe recovery would never end them.
    fn ask_about_open_transactions(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        self.permits.retain(|_, permit| permit.since_ms + PERMIT_MS > cx.env.now.mono_ms);
        let before = std::mem::take(&mut self.seen);
        let slot = shard.slot().expect("only slots have partitions");
        let mut old: Vec<(TransactionEnd, u64)> = Vec::new();
        for (partition, state) in cx.replicas.slots()[&shard].slot.partitions() {
            for OpenTransaction { head, since_ms, .. } in state.open_transactions() {
                self.seen.insert((partition, head.serial));
                if before.contains(&(partition, head.serial)) {
                    let participant = Participant { partition, slot };
                    old.push((
                        TransactionEnd {
                            participant,
                            id: head.id.clone(),
                            serial: head.serial,
                            commits: false,
                        },
                        *since_ms,
                    ));
                }
            }
        }
        self.oldest =
            old.iter().min_by_key(|(_, since_ms)| *since_ms).map(|(end, since_ms)| OldestTransaction {
                id: end.id.clone(),
                partition: end.participant.partition,
                age_ms: cx.env.now.wall_ms.saturating_sub(*since_ms),
            });
        for (end, _) in old {
            let request = Request::QueryTransaction { id: end.id.clone(), query: TransactionQuery::Serial };
            let number = cx.calls.new_id();
            self.questions.insert(number, Question::Inquire(end));
            cx.call(Origin::Participation(shard, number), request, CALL_TIMEOUT_MS);
        }
    }

    /// Adds a batch that is about to be appended to its transaction, if it has one. `None` if it needs a permit first.
    pub fn enlist(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        call: &Call,
        step: Result<LeaderStep, Blocked>,
    ) -> Result<Option<LeaderStep>, Blocked> {
        if let Request::PublishInTransaction(publish) = &call.request
            && !publish.transaction.joins
            && has_used_sequence(&step)
        {
            return self.used_sequence_step(cx, shard, call, publish, step.ok());
        }
        let mut step = step?;
        if let LeaderStep::Publish { command, batch, .. } = &mut step
            && let SlotCommand::Publish { partition, mark, .. } = command
        {
            let (id, beginning) = match self.admit_to_transaction(cx, shard, call, *partition, batch)? {
                Joining::Member(_) => return Ok(Some(step)),
                Joining::Begins(head) => (head.id.clone(), TransactionMark::Begin(head)),
                Joining::BeginsTentatively(head, connection) => {
                    (head.id.clone(), TransactionMark::BeginTentatively(head, connection))
                }
                Joining::Unknown => return Ok(None),
            };
            *mark = Some(Box::new(beginning));
            check_share(cx, shard, &id, command)?;
        }
        Ok(Some(step))
    }
}

/// What becomes of a batch with an old stamp. It may begin its transaction, or follow the batch of its connection that has done so.
fn join_tentatively(
    replica: &SlotReplica,
    partition: PartitionId,
    transaction: &TransactionRef,
    joining: Joining,
) -> Option<Joining> {
    let connection = transaction.connection?;
    if let Joining::Begins(head) = joining {
        return Some(Joining::BeginsTentatively(head, connection));
    }
    let first = replica.leadership.proposals.joined(&replica.slot, partition, &transaction.id)?.tentative?;
    (first == connection || failpoints::is_enabled(Failpoint::TentativeStartShared)).then_some(joining)
}

fn open_transaction<'c>(
    cx: &'c Context<'_>,
    shard: ShardId,
    partition: PartitionId,
    id: &TransactionalId,
) -> Option<&'c OpenTransaction> {
    cx.replicas
        .slots()
        .get(&shard)?
        .slot
        .partition(partition)?
        .open_transactions()
        .iter()
        .find(|open| open.head.id == *id)
}

/// Decides how to handle an outcome. It is accepted on a full disk too.
pub(crate) fn end_step(
    cx: &Context<'_>,
    shard: ShardId,
    call: &Call,
    end: &TransactionEnd,
) -> Result<LeaderStep, Blocked> {
    let replica = &cx.replicas.slots()[&shard];
    let (slot, proposals) = (&replica.slot, &replica.leadership.proposals);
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
            let applied = open_transaction(cx, shard, partition, &id).filter(|_| pending.is_none());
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
    let (PublishDecision::Append { base_offset, timestamp_ms }, false) = (decision, proposals.changes_time())
    else {
        return Err(Blocked::Park);
    };
    let mark = Some(Box::new(TransactionMark::End { id, commits }));
    let command =
        SlotCommand::Publish { partition, base_offset, timestamp_ms, batch: batch.bytes().clone(), mark };
    Ok(LeaderStep::Publish { command, batch, answer: Answer::Done })
}

/// A coordinator forgets a commit only after all participants have it. So one that is still open here was never committed.
fn inquired(cx: &mut Context<'_>, shard: ShardId, end: TransactionEnd, result: &Result<Answer, Error>) {
    if matches!(result, Ok(Answer::Transaction(answer)) if *answer != TransactionAnswer::Serial(end.serial)) {
        let number = cx.calls.new_id();
        cx.call(Origin::Participation(shard, number), Request::EndTransaction(end), CALL_TIMEOUT_MS);
    }
}

pub(crate) fn refused<T>(error: TransactionError) -> Result<T, Blocked> {
    Err(Error::from(error).into())
}

/// Whether a partition may have another open transaction of this ID's tenant.
fn has_room(replica: &SlotReplica, partition: PartitionId, id: &TransactionalId) -> bool {
    let applied = replica.slot.partition(partition).map_or(&[][..], PartitionState::open_transactions);
    let open = || {
        applied
            .iter()
            .map(|open| &open.head.id)
            .chain(replica.leadership.proposals.opening(partition).map(|(id, _)| id))
    };
    open().count() < OPEN_MAX
        && (id.scope.is_empty()
            || open().filter(|other| other.tenant() == id.tenant()).count() < OPEN_MAX / 2)
}
