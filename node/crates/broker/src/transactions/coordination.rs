//! The coordinator of transactions: the leader of the slot that has their IDs.
//!
//! All decisions are replicated state, so a new leader only has to resume. The leader adds timers, and delivers each outcome until all
//! participants have it.

use std::collections::BTreeMap;
use std::mem::take;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{ShardId, TopicId};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Error, Request};
use hcube_protocol::slot::{TransactionalIdState, TransactionalIds};
use hcube_protocol::transaction::{
    Participant, PauseTicket, ProducerEpoch, Serial, TransactionAnswer, TransactionChange,
    TransactionCommand, TransactionEnd, TransactionError, TransactionQuery, TransactionalId,
};

use super::commit_pause::CommitPauses;
use super::{CALL_TIMEOUT_MS, check_share};
use crate::kernel::calls::call::{Blocked, CallId, CallState, Origin};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::step::LeaderStep;

/// How long the response to an end waits for the markers, in milliseconds. With them, a client reads its own commit.
const MARKERS_WAIT_MS: u64 = 1_000;
/// Participants of a transaction that receive its outcome at the same time.
const DELIVERIES_MAX: usize = 256;
/// A timeout that began under another leader ends by the clocks, this many milliseconds late. An early one would lose data.
const CLOCK_MARGIN_MS: u64 = 60_000;

pub(crate) type TransactionKey = (ShardId, TransactionalId);

/// What the leader knows about a transaction, beside its replicated state.
#[derive(Debug)]
pub(crate) struct TransactionProgress {
    serial: Serial,
    /// When its time is up: on the monotonic clock, and since 1970.
    expires_ms: (u64, u64),
    /// `None` while it is open.
    delivery: Option<OutcomeDelivery>,
    /// Whether the command that ends its current phase is in the log.
    has_proposed: bool,
    /// Calls whose response waits for the markers.
    waiting: Vec<CallId>,
}

#[derive(Debug)]
struct OutcomeDelivery {
    commits: bool,
    unsent: Vec<Participant>,
    in_flight: usize,
    /// They are sent again at the next tick.
    failed: Vec<Participant>,
}

impl TransactionProgress {
    fn is_completing(&self) -> bool {
        self.delivery.is_some() && self.has_proposed
    }
}

#[derive(Debug, Default)]
pub(crate) struct Coordination {
    progress: BTreeMap<TransactionKey, TransactionProgress>,
    pauses: CommitPauses,
    /// The outcomes on their way, by the numbers of their calls.
    deliveries: BTreeMap<u64, TransactionEnd>,
}

impl Coordination {
    pub fn notice(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        match notice {
            PeerNotice::Elected(_) => self.resume_transactions(cx, shard),
            PeerNotice::Tick => self.tick_transactions(cx),
            PeerNotice::Review => forget_idle_ids(cx, shard),
            PeerNotice::Applied {
                command: SlotCommand::Transaction(TransactionCommand::Change { id, .. }),
                ..
            } => self.advance_transaction(cx, &(shard, id.clone())),
            PeerNotice::Answered { origin: Origin::Coordination(_, number), result } => {
                let end = self.deliveries.remove(number).expect("calls end with their leader");
                self.outcome_delivered(cx, shard, end, result.is_ok());
            }
            _ => {}
        }
    }

    /// Decides how to handle a change. Applying it checks it against the state.
    pub fn transact_step(
        &self,
        cx: &Context<'_>,
        shard: ShardId,
        id: &TransactionalId,
        change: &TransactionChange,
    ) -> Result<LeaderStep, Blocked> {
        let ids = transactional_ids(cx, shard);
        let is_ending = || {
            ids.get(id).is_some_and(TransactionalIdState::is_ending)
                && !self.progress.get(&(shard, id.clone())).is_some_and(TransactionProgress::is_completing)
        };
        let joins = change.participants().is_some();
        let needs_time = joins || matches!(change, TransactionChange::Init { .. });
        match change {
            _ if change.commits() && ids.get(id).is_some_and(|state| self.is_paused(cx, state)) => {
                return Err(Blocked::Park);
            }
            _ if joins && is_ending() => return Err(Blocked::Park),
            // With a wrong time, the transaction or its ID would expire early.
            _ if needs_time && cx.replicas.time_ms(cx.env, shard).is_none() => return Err(Blocked::Park),
            // Transactions can still end.
            _ if joins && cx.env.disk_full => return Err(Error::DiskFull.into()),
            TransactionChange::Init { .. } if cx.env.disk_full && ids.get(id).is_none() => {
                return Err(Error::DiskFull.into());
            }
            TransactionChange::Init { .. } if !ids.has_room(id, id_bytes_max(cx)) => {
                return Err(Error::from(TransactionError::TooManyIds).into());
            }
            _ => {}
        }
        let command = change_command(cx, shard, id, change.clone());
        check_share(cx, shard, id, &command)?;
        Ok(LeaderStep::Propose(command))
    }

    fn is_paused(&self, cx: &Context<'_>, state: &TransactionalIdState) -> bool {
        state
            .transaction
            .as_ref()
            .is_some_and(|transaction| self.pauses.concern(transaction, cx.env.now.mono_ms))
    }

    /// Holds back the commits to some topics. Responds when the earlier ones have reached all their participants.
    pub fn pause_commits(
        &mut self,
        cx: &Context<'_>,
        shard: ShardId,
        pause: u64,
        topics: &[TopicId],
    ) -> Result<Answer, Blocked> {
        let now_ms = cx.env.now.mono_ms;
        let indexes = cx.replicas.shards().indexes(shard).expect("a leader has a log");

        let term = cx.replicas.ready_term(shard).expect("a leader has a term");
        self.pauses.begin(pause, topics, PauseTicket { term, index: indexes.last }, now_ms);
        let ticket = self.pauses.ticket(pause, now_ms).filter(|ticket| ticket.index <= indexes.applied);
        let is_delivering = |(id, state): (&TransactionalId, &TransactionalIdState)| {
            state.is_ending()
                && self.is_paused(cx, state)
                && !self.progress.get(&(shard, id.clone())).is_some_and(TransactionProgress::is_completing)
        };
        if ticket.is_none() || transactional_ids(cx, shard).iter().any(is_delivering) {
            return Err(Blocked::Park);
        }
        Ok(Answer::Pause(ticket))
    }

    /// Takes over the transactions of a slot that this peer has begun to lead.
    fn resume_transactions(&mut self, cx: &mut Context<'_>, shard: ShardId) {
        let ids = transactional_ids(cx, shard).iter();
        let active = ids.filter(|(_, state)| {
            state.transaction.is_some()
                && !(state.is_ending() && failpoints::is_enabled(Failpoint::EndingNotResumed))
        });
        for key in active.map(|(id, _)| (shard, id.clone())).collect::<Vec<_>>() {
            self.advance_transaction(cx, &key);
        }
    }

    /// Follows the replicated state of a transaction, and takes its next step.
    fn advance_transaction(&mut self, cx: &mut Context<'_>, key: &TransactionKey) {
        let (shard, id) = key;
        let state =
            cx.replicas.slots().get(shard).and_then(|replica| replica.slot.transactional_ids().get(id));
        let Some((state, transaction)) = state.and_then(|state| Some((state, state.transaction.as_ref()?)))
        else {
            let waiting = self.progress.remove(key).map(|progress| progress.waiting);
            return answer_waiting(cx, waiting.unwrap_or_default());
        };
        let timeout_ms = u64::from(state.timeout_ms);
        let progress = self.progress.entry(key.clone()).or_insert_with(|| TransactionProgress {
            serial: transaction.serial,
            expires_ms: (
                cx.env.now.mono_ms + timeout_ms,
                transaction.began_ms + timeout_ms + CLOCK_MARGIN_MS,
            ),
            delivery: None,
            has_proposed: false,
            waiting: Vec::new(),
        });
        if let (Some(commits), None) = (transaction.commits, &progress.delivery) {
            let unsent = transaction.participants.iter().copied().collect();
            progress.delivery = Some(OutcomeDelivery { commits, unsent, in_flight: 0, failed: Vec::new() });
            progress.has_proposed = false;
        }
        self.deliver_outcome(cx, key);
    }

    fn deliver_outcome(&mut self, cx: &mut Context<'_>, key: &TransactionKey) {
        let (shard, id) = key;
        loop {
            // The transaction is undecided or complete, or its completion is proposed.
            let Some(TransactionProgress { serial, delivery: Some(delivery), has_proposed: false, .. }) =
                self.progress.get_mut(key)
            else {
                return;
            };
            let (serial, commits) = (*serial, delivery.commits);
            if delivery.unsent.is_empty() || delivery.in_flight >= DELIVERIES_MAX {
                let is_delivered = delivery.in_flight == 0 && delivery.failed.is_empty();
                if is_delivered || failpoints::is_enabled(Failpoint::CompleteBeforeMarkers) {
                    self.end_phase(cx, key, TransactionChange::Complete { serial });
                }
                return;
            }
            let participant = delivery.unsent.pop().expect("checked above");
            delivery.in_flight += 1;
            let end = TransactionEnd { participant, id: id.clone(), serial, commits };
            let number = cx.calls.new_id();
            self.deliveries.insert(number, end.clone());
            cx.call(Origin::Coordination(*shard, number), Request::EndTransaction(end), CALL_TIMEOUT_MS);
        }
    }

    fn outcome_delivered(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        end: TransactionEnd,
        is_delivered: bool,
    ) {
        let key = (shard, end.id);
        let progress = self.progress.get_mut(&key).filter(|progress| progress.serial == end.serial);
        // The transaction was completed since the request.
        let Some(delivery) = progress.and_then(|progress| progress.delivery.as_mut()) else { return };
        delivery.in_flight -= 1;
        if is_delivered {
            self.deliver_outcome(cx, &key);
        } else {
            delivery.failed.push(end.participant);
        }
    }

    /// Proposes the change that ends the current phase of a transaction. If it is dropped, the next tick repeats it.
    fn end_phase(&mut self, cx: &mut Context<'_>, key: &TransactionKey, change: TransactionChange) {
        let (shard, id) = key;
        let command = change_command(cx, *shard, id, change);
        let has_proposed = cx.replicas.propose_command(*shard, &command, None).is_ok();
        let progress = self.progress.get_mut(key).expect("the transaction has not ended");
        progress.has_proposed = has_proposed;
        let waiting = take(&mut progress.waiting);
        answer_waiting(cx, waiting);
        // The next transaction may follow in the log.
        cx.retry_parked(Some(*shard));
    }

    /// Responds to a change. After an end, that waits until the markers are written.
    pub fn delay_transaction_answer(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        call: CallId,
        answer: TransactionAnswer,
    ) {
        let Request::Transact { id, .. } = &cx.calls[call].request else {
            unreachable!("only changes are decided")
        };
        let progress = self.progress.get_mut(&(shard, id.clone()));
        let Some(progress) =
            progress.filter(|progress| progress.delivery.is_some() && !progress.has_proposed)
        else {
            return cx.finish(call, Ok(Answer::Transaction(answer)));
        };
        progress.waiting.push(call);
        cx.calls.set_state(call, CallState::Markers(answer));
        cx.calls.wake_at(call, cx.env.now.mono_ms + MARKERS_WAIT_MS);
    }

    /// Aborts the transactions whose time is up, and repeats failed deliveries.
    fn tick_transactions(&mut self, cx: &mut Context<'_>) {
        let now_ms = cx.env.now.mono_ms;
        let is_due = |(shard, _): &TransactionKey, progress: &TransactionProgress| {
            let by_clocks =
                cx.replicas.retention_ms(*shard).is_some_and(|now_ms| now_ms >= progress.expires_ms.1);
            let is_due = progress.delivery.is_some() || now_ms >= progress.expires_ms.0 || by_clocks;
            is_due && !progress.has_proposed
        };
        let due = self.progress.iter().filter(|(key, progress)| is_due(key, progress));
        for key in due.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let progress = self.progress.get_mut(&key).expect("it is due");
            let Some(delivery) = &mut progress.delivery else {
                let (serial, fresh) = (progress.serial, ProducerEpoch::first(cx.rng.next_u64()));
                self.end_phase(cx, &key, TransactionChange::Expire { serial, fresh });
                continue;
            };
            delivery.unsent.append(&mut delivery.failed);

            self.deliver_outcome(cx, &key);
        }
    }

    pub fn resume_commits(&mut self, cx: &mut Context<'_>, shard: ShardId, pause: u64) -> Answer {
        cx.retry_parked(Some(shard));
        Answer::Pause(self.pauses.end(pause, cx.env.now.mono_ms))
    }
}

fn transactional_ids<'c>(cx: &'c Context<'_>, shard: ShardId) -> &'c TransactionalIds {
    cx.replicas.slots()[&shard].slot.transactional_ids()
}

/// The space for transactional IDs in a slot: 2 of its 7 MiB.
fn id_bytes_max(cx: &Context<'_>) -> usize {
    cx.env.config.slot_state_bytes_max / 7 * 2
}

fn change_command(
    cx: &Context<'_>,
    shard: ShardId,
    id: &TransactionalId,
    change: TransactionChange,
) -> SlotCommand {
    let term = cx.replicas.leadership(shard).and_then(|leadership| leadership.term).unwrap_or_default();
    let latest_ms = cx.replicas.slots().get(&shard).map_or(0, |replica| replica.slot.timestamp_ms());
    let time_ms = cx.replicas.time_ms(cx.env, shard).map(|time_ms| time_ms.max(latest_ms));
    SlotCommand::Transaction(TransactionCommand::Change { id: id.clone(), change, term, time_ms })
}

pub(crate) fn query_transaction(
    cx: &Context<'_>,
    shard: ShardId,
    id: &TransactionalId,
    query: &TransactionQuery,
) -> Result<Answer, Blocked> {
    let ids = transactional_ids(cx, shard);
    if *query == TransactionQuery::Describe {
        return Ok(Answer::TransactionalIds(
            ids.get(id).map(|state| (id.clone(), state.clone())).into_iter().collect(),
        ));
    }
    Ok(Answer::Transaction(ids.answer(id, query).map_err(Error::from)?))
}

pub(crate) fn list_transactions(
    cx: &Context<'_>,
    shard: ShardId,
    scope: Option<&str>,
    has_idle: bool,
) -> Result<Answer, Blocked> {
    let listed = transactional_ids(cx, shard).iter().filter(|(id, state)| {
        scope.is_none_or(|scope| id.scope == scope) && (has_idle || state.transaction.is_some())
    });
    Ok(Answer::TransactionalIds(listed.map(|(id, state)| (id.clone(), state.clone())).collect()))
}

fn answer_waiting(cx: &mut Context<'_>, waiting: Vec<CallId>) {
    for id in waiting {
        if let Some(CallState::Markers(answer)) = cx.calls.get(id).map(|call| call.state) {
            cx.finish(id, Ok(Answer::Transaction(answer)));
        }
    }
}

/// Proposes to remove the IDs that have not been used for long.
fn forget_idle_ids(cx: &mut Context<'_>, shard: ShardId) {
    if let Some(now_ms) =
        cx.replicas.retention_ms(shard).filter(|_| cx.replicas.is_time_settled(cx.env, shard))
    {
        for (tenant, before_ms) in transactional_ids(cx, shard).idle_before_ms(now_ms, id_bytes_max(cx)) {
            let command =
                SlotCommand::Transaction(if cx.env.meta.feature_level >= feature::TRANSACTION_SHARES {
                    TransactionCommand::ForgetIdleOf { tenant, before_ms }
                } else {
                    TransactionCommand::ForgetIdle { before_ms }
                });
            // If the proposal is dropped, the next run repeats it.
            let _dropped = cx.replicas.propose_command(shard, &command, None);
        }
    }
}

#[cfg(test)]
mod tests;
