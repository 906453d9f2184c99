//! The coordinator of transactions: the leader of the slot that has their IDs.
//!
//! All decisions are replicated state, so a new leader only has to resume. The leader adds timers, and delivers each outcome until all
//! participants have it.

use std::mem::take;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{ShardId, TopicId};

use super::Peer;
use super::call::Blocked;
use super::calls::CallId;
use super::leader::LeaderStep;
use super::transaction_calls::TransactionCall;
use crate::command::SlotCommand;
use crate::request::{Answer, Error, Request};
use crate::slot::{TransactionalIdState, TransactionalIds};
use crate::transaction::{
    Participant, PauseTicket, ProducerEpoch, Serial, TransactionChange, TransactionCommand, TransactionEnd,
    TransactionError, TransactionQuery, TransactionalId,
};

/// How long the response to an end waits for the markers, in milliseconds. With them, a client reads its own commit.
const MARKERS_WAIT_MS: u64 = 1_000;
/// Participants of a transaction that receive its outcome at the same time.
const DELIVERIES_MAX: usize = 256;
/// A timeout that began under another leader ends by the clocks, this many milliseconds late. An early one would lose data.
const CLOCK_MARGIN_MS: u64 = 60_000;

pub(super) type TransactionKey = (ShardId, TransactionalId);

/// What the leader knows about a transaction, beside its replicated state.
#[derive(Debug)]
pub(super) struct TransactionProgress {
    serial: Serial,
    /// When its time is up: on the monotonic clock, and since 1970.
    expires_ms: (u64, u64),
    /// `None` while it is open.
    delivery: Option<OutcomeDelivery>,
    /// Whether the command that ends its current phase is in the log.
    has_proposed: bool,
    /// Calls whose response waits for the markers, and until when.
    pub waiting: Vec<(CallId, Answer, u64)>,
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

impl Peer {
    fn transactional_ids(&self, shard: ShardId) -> Result<&TransactionalIds, Blocked> {
        Ok(self.slots.get(&shard).ok_or(Blocked::Park)?.slot.transactional_ids())
    }

    /// The space for transactional IDs in a slot: 2 of its 7 MiB.
    fn id_bytes_max(&self) -> usize {
        self.config.slot_state_bytes_max / 7 * 2
    }

    /// Decides how to handle a change. Applying it checks it against the state.
    pub(super) fn transact_step(
        &self,
        shard: ShardId,
        id: &TransactionalId,
        change: &TransactionChange,
    ) -> Result<LeaderStep, Blocked> {
        let ids = self.transactional_ids(shard)?;
        let is_ending = || {
            ids.get(id).is_some_and(TransactionalIdState::is_ending)
                && !self
                    .transaction_progress
                    .get(&(shard, id.clone()))
                    .is_some_and(TransactionProgress::is_completing)
        };
        match change {
            TransactionChange::Decide { commits: true, .. }
                if ids.get(id).is_some_and(|state| self.is_paused(shard, state)) =>
            {
                return Err(Blocked::Park);
            }
            TransactionChange::Join { .. } if is_ending() => return Err(Blocked::Park),
            // With a wrong time, the transaction or its ID would expire early.
            TransactionChange::Join { .. } | TransactionChange::Init { .. }
                if self.time_ms(shard).is_none() =>
            {
                return Err(Blocked::Park);
            }
            // Transactions can still end.
            TransactionChange::Join { .. } if self.disk_full => return Err(Error::DiskFull.into()),
            TransactionChange::Init { .. } if self.disk_full && ids.get(id).is_none() => {
                return Err(Error::DiskFull.into());
            }
            TransactionChange::Init { .. } if !ids.has_room(id, self.id_bytes_max()) => {
                return Err(Error::from(TransactionError::TooManyIds).into());
            }
            _ => {}
        }
        let command = self.change_command(shard, id, change.clone());
        self.check_share(shard, id, &command)?;
        Ok(LeaderStep::Propose(command))
    }

    /// Checks that a command of a transaction fits into the state of its slot, and into the share of its tenant.
    pub(super) fn check_share(
        &self,
        shard: ShardId,
        id: &TransactionalId,
        command: &SlotCommand,
    ) -> Result<(), Blocked> {
        let replica = self.slots.get(&shard).ok_or(Blocked::Park)?;
        let (added, _) = replica.slot.state_bytes_delta(command);
        let fits = |bytes| replica.slot.is_within_share(id, bytes, self.config.slot_state_bytes_max);
        if added == 0 || fits(added + replica.proposals.added_bytes()) {
            self.check_space(shard, command)
        } else if fits(added) {
            // The proposals may be those of other tenants.
            Err(Blocked::Park)
        } else {
            Err(Error::from(TransactionError::TooLarge).into())
        }
    }

    fn is_paused(&self, shard: ShardId, state: &TransactionalIdState) -> bool {
        let both = self.leadership(shard).zip(state.transaction.as_ref());
        both.is_some_and(|(leadership, transaction)| leadership.pauses.concern(transaction, self.now.mono_ms))
    }

    /// Holds back the commits to some topics. Responds when the earlier ones have reached all their participants.
    pub(super) fn pause_commits(
        &mut self,
        shard: ShardId,
        pause: u64,
        topics: &[TopicId],
    ) -> Result<Answer, Blocked> {
        let now_ms = self.now.mono_ms;
        let indexes = self.shards.indexes(shard).expect("a leader has a log");
        let leadership = self.leadership_mut(shard).expect("a leader has a replica");
        let term = leadership.term.expect("a leader has a term");
        leadership.pauses.begin(pause, topics, PauseTicket { term, index: indexes.last }, now_ms);
        let ticket = leadership.pauses.ticket(pause, now_ms).filter(|ticket| ticket.index <= indexes.applied);
        let is_delivering = |(id, state): (&TransactionalId, &TransactionalIdState)| {
            state.is_ending()
                && self.is_paused(shard, state)
                && !self
                    .transaction_progress
                    .get(&(shard, id.clone()))
                    .is_some_and(TransactionProgress::is_completing)
        };
        if ticket.is_none() || self.transactional_ids(shard)?.iter().any(is_delivering) {
            return Err(Blocked::Park);
        }
        Ok(Answer::Pause(ticket))
    }

    fn change_command(&self, shard: ShardId, id: &TransactionalId, change: TransactionChange) -> SlotCommand {
        let term = self.leadership(shard).and_then(|leadership| leadership.term).unwrap_or_default();
        let latest_ms = self.slots.get(&shard).map_or(0, |replica| replica.slot.timestamp_ms());
        let time_ms = self.time_ms(shard).map(|time_ms| time_ms.max(latest_ms));
        SlotCommand::Transaction(TransactionCommand::Change { id: id.clone(), change, term, time_ms })
    }

    pub(super) fn query_transaction(
        &self,
        shard: ShardId,
        id: &TransactionalId,
        query: &TransactionQuery,
    ) -> Result<Answer, Blocked> {
        let ids = self.transactional_ids(shard)?;
        if *query == TransactionQuery::Describe {
            return Ok(Answer::TransactionalIds(
                ids.get(id).map(|state| (id.clone(), state.clone())).into_iter().collect(),
            ));
        }
        Ok(Answer::Transaction(ids.answer(id, query).map_err(Error::from)?))
    }

    pub(super) fn list_transactions(
        &self,
        shard: ShardId,
        scope: Option<&str>,
        has_idle: bool,
    ) -> Result<Answer, Blocked> {
        let listed = self.transactional_ids(shard)?.iter().filter(|(id, state)| {
            scope.is_none_or(|scope| id.scope == scope) && (has_idle || state.transaction.is_some())
        });
        Ok(Answer::TransactionalIds(listed.map(|(id, state)| (id.clone(), state.clone())).collect()))
    }

    pub(super) fn transaction_applied(&mut self, shard: ShardId, command: &TransactionCommand) {
        match command {
            _ if !self.is_ready_leader(shard) => {}
            TransactionCommand::Change { id, .. } => self.advance_transaction(&(shard, id.clone())),
            // An end waits for the records that are being held.
            _ => self.retry_parked(Some(shard)),
        }
    }

    /// Takes over the transactions of a slot that this peer has begun to lead.
    pub(super) fn resume_transactions(&mut self, shard: ShardId) {
        let ids = self.transactional_ids(shard).into_iter().flat_map(TransactionalIds::iter);
        let active = ids.filter(|(_, state)| {
            state.transaction.is_some()
                && !(state.is_ending() && failpoints::is_enabled(Failpoint::EndingNotResumed))
        });
        for key in active.map(|(id, _)| (shard, id.clone())).collect::<Vec<_>>() {
            self.advance_transaction(&key);
        }
    }

    /// Follows the replicated state of a transaction, and takes its next step.
    fn advance_transaction(&mut self, key: &TransactionKey) {
        let (shard, id) = key;
        let state = self.slots.get(shard).and_then(|replica| replica.slot.transactional_ids().get(id));
        let Some((state, transaction)) = state.and_then(|state| Some((state, state.transaction.as_ref()?)))
        else {
            let waiting = self.transaction_progress.remove(key).map(|progress| progress.waiting);
            return self.answer_waiting(waiting.unwrap_or_default());
        };
        let timeout_ms = u64::from(state.timeout_ms);
        let progress = self.transaction_progress.entry(key.clone()).or_insert_with(|| TransactionProgress {
            serial: transaction.serial,
            expires_ms: (self.now.mono_ms + timeout_ms, transaction.began_ms + timeout_ms + CLOCK_MARGIN_MS),
            delivery: None,
            has_proposed: false,
            waiting: Vec::new(),
        });
        if let (Some(commits), None) = (transaction.commits, &progress.delivery) {
            let unsent = transaction.participants.iter().copied().collect();
            progress.delivery = Some(OutcomeDelivery { commits, unsent, in_flight: 0, failed: Vec::new() });
            progress.has_proposed = false;
        }
        self.deliver_outcome(key);
    }

    fn deliver_outcome(&mut self, key: &TransactionKey) {
        let (shard, id) = key;
        loop {
            let Some(TransactionProgress { serial, delivery: Some(delivery), has_proposed: false, .. }) =
                self.transaction_progress.get_mut(key)
            else {
                return;
            };
            let (serial, commits) = (*serial, delivery.commits);
            if delivery.unsent.is_empty() || delivery.in_flight >= DELIVERIES_MAX {
                let is_delivered = delivery.in_flight == 0 && delivery.failed.is_empty();
                if is_delivered || failpoints::is_enabled(Failpoint::CompleteBeforeMarkers) {
                    self.end_phase(key, TransactionChange::Complete { serial });
                }
                return;
            }
            let Some(participant) = delivery.unsent.pop() else { return };
            delivery.in_flight += 1;
            let (end, number) =
                (TransactionEnd { participant, id: id.clone(), serial, commits }, self.calls.new_id());
            self.start_transaction_call(
                *shard,
                number,
                TransactionCall::Deliver(end.clone()),
                Request::EndTransaction(end),
            );
        }
    }

    pub(super) fn outcome_delivered(&mut self, shard: ShardId, end: TransactionEnd, is_delivered: bool) {
        let key = (shard, end.id);
        let progress =
            self.transaction_progress.get_mut(&key).filter(|progress| progress.serial == end.serial);
        let Some(delivery) = progress.and_then(|progress| progress.delivery.as_mut()) else { return };
        delivery.in_flight -= 1;
        if is_delivered {
            self.deliver_outcome(&key);
        } else {
            delivery.failed.push(end.participant);
        }
    }

    /// Proposes the change that ends the current phase of a transaction. If it is dropped, the next tick repeats it.
    fn end_phase(&mut self, key: &TransactionKey, change: TransactionChange) {
        let (shard, id) = key;
        let has_proposed =
            self.propose_command(*shard, &self.change_command(*shard, id, change), None).is_ok();
        let Some(progress) = self.transaction_progress.get_mut(key) else { return };
        progress.has_proposed = has_proposed;
        let waiting = take(&mut progress.waiting);
        self.answer_waiting(waiting);
        // The next transaction may follow in the log.
        self.retry_parked(Some(*shard));
    }

    /// Keeps the response to an end until the markers are written. Returns the results of all other calls.
    pub(super) fn delay_transaction_answer(
        &mut self,
        shard: ShardId,
        call: CallId,
        result: Result<Answer, Error>,
    ) -> Option<Result<Answer, Error>> {
        let Ok(answer @ Answer::Transaction(_)) = &result else { return Some(result) };
        let Some(Request::Transact { id, .. }) = self.calls.get(call).map(|call| &call.request) else {
            return Some(result);
        };
        let progress = self.transaction_progress.get_mut(&(shard, id.clone()));
        let Some(progress) =
            progress.filter(|progress| progress.delivery.is_some() && !progress.has_proposed)
        else {
            return Some(result);
        };
        progress.waiting.push((call, answer.clone(), self.now.mono_ms + MARKERS_WAIT_MS));
        None
    }

    pub(super) fn answer_waiting(&mut self, waiting: Vec<(CallId, Answer, u64)>) {
        waiting.into_iter().for_each(|(call, answer, _)| self.finish(call, Ok(answer)));
    }

    /// Aborts the transactions whose time is up, and repeats failed deliveries.
    pub(super) fn tick_transactions(&mut self) {
        let now_ms = self.now.mono_ms;
        let is_due = |(shard, _): &TransactionKey, progress: &TransactionProgress| {
            let by_clocks =
                self.clocks.retention_ms.get(shard).is_some_and(|now_ms| *now_ms >= progress.expires_ms.1);
            let is_due = progress.delivery.is_some() || now_ms >= progress.expires_ms.0 || by_clocks;
            (is_due && !progress.has_proposed) || !self.slots.contains_key(shard)
        };
        let due = self.transaction_progress.iter().filter(|(key, progress)| is_due(key, progress));
        for key in due.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            if !self.is_ready_leader(key.0) {
                self.drop_transaction_work(key.0);
            }
            let Some(progress) = self.transaction_progress.get_mut(&key) else { continue };
            let Some(delivery) = &mut progress.delivery else {
                let (serial, fresh) = (progress.serial, ProducerEpoch::first(self.rng.next_u64()));
                self.end_phase(&key, TransactionChange::Expire { serial, fresh });
                continue;
            };
            delivery.unsent.append(&mut delivery.failed);
            let late = progress.waiting.extract_if(.., |(_, _, until_ms)| *until_ms <= now_ms).collect();
            self.answer_waiting(late);
            self.deliver_outcome(&key);
        }
    }

    /// Proposes to remove the IDs that have not been used for long.
    pub(super) fn forget_idle_ids(&mut self) {
        for (shard, now_ms) in self.clocks.retention_ms.clone() {
            let ids = self.transactional_ids(shard).ok().filter(|_| self.is_time_settled(shard));
            for (tenant, before_ms) in
                ids.map(|ids| ids.idle_before_ms(now_ms, self.id_bytes_max())).unwrap_or_default()
            {
                let command =
                    SlotCommand::Transaction(if self.meta.feature_level >= feature::TRANSACTION_SHARES {
                        TransactionCommand::ForgetIdleOf { tenant, before_ms }
                    } else {
                        TransactionCommand::ForgetIdle { before_ms }
                    });
                // If the proposal is dropped, the next run repeats it.
                let _dropped = self.propose_command(shard, &command, None);
            }
        }
    }
}

#[cfg(test)]
mod tests;
