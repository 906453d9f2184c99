//! The coordinator's side of transactions, as replicated state: the producer and the transaction of each transactional ID.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::rng::Rng;
use serde::{Deserialize, Serialize};

use crate::stamps::ValidStamps;
use crate::transaction::{
    EPOCH_MAX, Participant, ProducerEpoch, Serial, StampedRequest, TransactionAnswer, TransactionChange,
    TransactionError, TransactionQuery, TransactionalId,
};

/// Maximum size in the encoded state: of an ID without its name, and of a participant.
const ID_BYTES: usize = 130;
const PARTICIPANT_BYTES: usize = 25;
/// Participants of one transaction.
const PARTICIPANTS_MAX: usize = 10_000;
/// An idle ID expires after this many milliseconds, as in Kafka. If a tenant has many, its oldest ones expire earlier.
const IDLE_MS: u64 = 7 * 86_400_000;
const CROWDED_IDLE_MS: u64 = 3_600_000;
/// A tenant may use this fraction of the space for IDs. The hypercube's own namespace may use all of it.
const TENANT_SHARES: usize = 4;

pub type TransactionResult = Result<TransactionAnswer, TransactionError>;

/// A transaction that is open, or whose participants do not all have the outcome yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoordinatedTransaction {
    pub serial: Serial,
    pub producer: ProducerEpoch,
    /// Milliseconds since 1970.
    pub began_ms: u64,
    pub participants: BTreeSet<Participant>,
    /// `None` while it is open.
    pub commits: Option<bool>,
}

/// A producer, and whether its last transaction was committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Instance {
    producer: ProducerEpoch,
    committed: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalIdState {
    current: Instance,
    /// The same process before its last new epoch, of which it may not know yet.
    previous: Option<Instance>,
    pub timeout_ms: u32,
    pub transaction: Option<CoordinatedTransaction>,
    /// See [`TransactionChange::Init::sequence`]: that of the current producer, and the last committed one.
    sequence: Option<u64>,
    committed_sequence: Option<u64>,
    /// Milliseconds since 1970.
    used_ms: u64,
    /// A section of the snapshot.
    #[serde(skip)]
    stamps: ValidStamps,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TransactionalIds(BTreeMap<TransactionalId, TransactionalIdState>);

impl TransactionalIdState {
    pub fn producer(&self) -> ProducerEpoch {
        self.current.producer
    }

    /// Whether the last transaction that has ended was committed. `None` after a new producer has begun.
    pub fn last_outcome(&self) -> Option<bool> {
        self.current.committed.or(self.previous.and_then(|previous| previous.committed))
    }

    /// Whether a new transaction has to wait for the end of the last one.
    pub fn is_ending(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.commits.is_some())
    }

    pub fn state_bytes(&self, id: &TransactionalId) -> usize {
        let participants = self.transaction.as_ref().map_or(0, |transaction| transaction.participants.len());
        ID_BYTES + id.bytes() + PARTICIPANT_BYTES * participants
    }

    /// Decides the open transaction. Returns false if there is none.
    fn decide(&mut self, commits: bool) -> bool {
        let Some(open) = self.transaction.as_mut().filter(|transaction| transaction.commits.is_none()) else {
            return false;
        };
        open.commits = Some(commits);
        self.current.committed = Some(commits);
        if commits {
            self.committed_sequence = self.committed_sequence.max(self.sequence);
        }
        true
    }

    /// Replaces the producer with its next epoch.
    fn fence(&mut self, fresh: ProducerEpoch) {
        let old = self.current.producer;
        let producer =
            if old.epoch < EPOCH_MAX { ProducerEpoch { epoch: old.epoch + 1, ..old } } else { fresh };
        self.previous = Some(std::mem::replace(&mut self.current, Instance { producer, committed: None }));
        self.stamps = ValidStamps::default();
    }

    fn check_producer(&self, producer: ProducerEpoch) -> Result<(), TransactionError> {
        if producer == self.current.producer { Ok(()) } else { Err(TransactionError::Fenced) }
    }

    fn previous(&self, producer: ProducerEpoch) -> Option<Instance> {
        let previous =
            self.previous.filter(|_| !failpoints::is_enabled(Failpoint::PreviousProducerForgotten));
        previous.filter(|previous| previous.producer == producer)
    }

    fn apply(&mut self, change: &TransactionChange, next_serial: Serial, time_ms: u64) -> TransactionResult {
        let serial = self.transaction.as_ref().map(|transaction| transaction.serial);
        match *change {
            TransactionChange::Init { sequence, .. }
                if sequence.is_some() && sequence <= self.committed_sequence =>
            {
                return Ok(TransactionAnswer::AlreadyCommitted);
            }
            TransactionChange::Init { current: Some(sender), .. } if self.previous(sender).is_some() => {}
            TransactionChange::Init { timeout_ms, current, fresh, sequence } => {
                current.map_or(Ok(()), |sender| self.check_producer(sender))?;
                self.decide(false);
                self.fence(fresh);
                // Another process stays fenced.
                self.previous = self.previous.filter(|_| current.is_some());
                (self.timeout_ms, self.sequence) = (timeout_ms, sequence);
            }
            TransactionChange::Join { producer, ref participants } => {
                self.check_producer(producer)?;
                return self.join(participants, next_serial, time_ms).map(TransactionAnswer::Serial);
            }
            TransactionChange::Decide { producer, commits, fresh } => self.end(producer, commits, fresh)?,
            TransactionChange::Expire { serial: expired, fresh } => {
                if serial != Some(expired) || !self.decide(false) {
                    return Ok(TransactionAnswer::Nothing);
                }
                if !failpoints::is_enabled(Failpoint::TimeoutKeepsEpoch) {
                    self.fence(fresh);
                }
            }
            TransactionChange::Complete { serial: complete } => {
                self.transaction.take_if(|transaction| transaction.serial == complete);
            }
            TransactionChange::Stamped { producer, stamp, ref request } => {
                return self.apply_stamped(producer, stamp, request, next_serial, time_ms);
            }
        }
        Ok(TransactionAnswer::Producer(self.current.producer))
    }

    /// `entry` is the log entry of the request. Its index becomes the lowest valid stamp.
    fn apply_stamped(
        &mut self,
        producer: ProducerEpoch,
        stamp: u64,
        request: &StampedRequest,
        entry: Serial,
        time_ms: u64,
    ) -> TransactionResult {
        let check = |valid: u64, bug| {
            let is_valid = stamp >= valid || failpoints::is_enabled(bug);
            if is_valid { Ok(()) } else { Err(TransactionError::OldStamp(valid)) }
        };
        let serial = match *request {
            StampedRequest::Join(ref participants) => {
                self.check_producer(producer)?;
                check(self.stamps.changes, Failpoint::LateJoinAccepted)?;
                let serial = self.join(participants, entry, time_ms)?;
                self.stamps.changes = entry.index;
                serial
            }
            StampedRequest::Offsets(ref participant) => {
                let serial = self.verify(producer, participant)?;
                check(self.stamps.offsets, Failpoint::LateOffsetsAccepted)?;
                self.stamps.offsets = entry.index;
                serial
            }
            StampedRequest::Decide { commits } => {
                let Some(serial) =
                    self.open().filter(|open| open.producer == producer).map(|open| open.serial)
                else {
                    // It only repeats an outcome.
                    self.end(producer, commits, None)?;
                    return Ok(TransactionAnswer::Producer(self.current.producer));
                };
                check(self.stamps.changes, Failpoint::LateEndAccepted)?;
                self.end(producer, commits, None)?;
                self.stamps.changes = entry.index;
                if !commits {
                    self.stamps.offsets = entry.index;
                    self.stamps.batches = entry.index;
                }
                serial
            }
        };
        Ok(TransactionAnswer::Stamped { serial, stamp: entry.index })
    }

    fn open(&self) -> Option<&CoordinatedTransaction> {
        self.transaction.as_ref().filter(|transaction| transaction.commits.is_none())
    }

    /// The serial of the open transaction, if it has this producer and this participant.
    fn verify(&self, producer: ProducerEpoch, participant: &Participant) -> Result<Serial, TransactionError> {
        self.check_producer(producer)?;
        let open = self.open().filter(|open| open.participants.contains(participant));
        open.map(|open| open.serial).ok_or(TransactionError::InvalidState)
    }

    fn join(
        &mut self,
        participants: &[Participant],
        serial: Serial,
        began_ms: u64,
    ) -> Result<Serial, TransactionError> {
        if self.is_ending() {
            return Err(TransactionError::Busy);
        }
        let known = self.transaction.as_ref().map(|open| &open.participants);
        let new = participants.iter().filter(|one| known.is_none_or(|known| !known.contains(one))).count();
        if known.map_or(0, BTreeSet::len) + new > PARTICIPANTS_MAX {
            return Err(TransactionError::TooLarge);
        }
        let open = self.transaction.get_or_insert_with(|| CoordinatedTransaction {
            serial,
            producer: self.current.producer,
            began_ms,
            participants: BTreeSet::new(),
            commits: None,
        });
        open.participants.extend(participants);
        Ok(open.serial)
    }

    /// A repeated request succeeds if it asks for the outcome that is stored.
    fn end(
        &mut self,
        producer: ProducerEpoch,
        commits: bool,
        fresh: Option<ProducerEpoch>,
    ) -> Result<(), TransactionError> {
        match self.previous(producer).and_then(|previous| previous.committed) {
            Some(committed) if committed == commits => return Ok(()),
            // No other producer has taken over. Kafka only makes this difference with KIP-890.
            Some(_) if fresh.is_some() => return Err(TransactionError::InvalidState),
            _ => {}
        }
        self.check_producer(producer)?;
        // The producer cannot know whether a failed request has begun a transaction, so it may abort nothing.
        if !self.decide(commits) && self.current.committed.unwrap_or(false) != commits {
            return Err(TransactionError::InvalidState);
        }
        self.current.committed = Some(commits);
        fresh.into_iter().for_each(|fresh| self.fence(fresh));
        Ok(())
    }
}

impl TransactionalIds {
    pub fn get(&self, id: &TransactionalId) -> Option<&TransactionalIdState> {
        self.0.get(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&TransactionalId, &TransactionalIdState)> {
        self.0.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies a change. `serial` is that of its log entry.
    pub(super) fn apply(
        &mut self,
        id: &TransactionalId,
        change: &TransactionChange,
        serial: Serial,
        time_ms: Option<u64>,
    ) -> TransactionResult {
        if let Some(state) = self.0.get_mut(id) {
            state.used_ms = time_ms.unwrap_or(state.used_ms);
            return state.apply(change, serial, state.used_ms);
        }
        let &TransactionChange::Init { timeout_ms, fresh, sequence, .. } = change else {
            return Err(TransactionError::UnknownId);
        };
        let state = TransactionalIdState {
            current: Instance { producer: fresh, committed: None },
            previous: None,
            timeout_ms,
            transaction: None,
            sequence,
            committed_sequence: None,
            used_ms: time_ms.unwrap_or_default(),
            stamps: ValidStamps::default(),
        };
        self.0.insert(id.clone(), state);
        Ok(TransactionAnswer::Producer(fresh))
    }

    /// Answers a question other than [`TransactionQuery::Describe`].
    pub fn answer(&self, id: &TransactionalId, query: &TransactionQuery) -> TransactionResult {
        let state = self.get(id).ok_or(TransactionError::UnknownId);
        match query {
            TransactionQuery::Verify { producer, participant } => {
                state?.verify(*producer, participant).map(TransactionAnswer::Serial)
            }
            TransactionQuery::VerifyStamp { producer, participant } => {
                let serial = state?.verify(*producer, participant)?;
                Ok(TransactionAnswer::Stamped { serial, stamp: state?.stamps.batches })
            }
            TransactionQuery::Serial | TransactionQuery::Describe => {
                let transaction = state.ok().and_then(|state| state.transaction.as_ref());
                Ok(transaction
                    .map_or(TransactionAnswer::Nothing, |one| TransactionAnswer::Serial(one.serial)))
            }
        }
    }

    /// Aborts the open transactions of a restored state, and fences all producers. Those may have any later epoch already.
    pub(super) fn replace_producers(&mut self, rng: &mut Rng) {
        for state in self.0.values_mut() {
            state.decide(false);
            let producer = ProducerEpoch::first(rng.next_u64());
            if failpoints::is_enabled(Failpoint::RestoredProducerKeepsId) {
                state.fence(producer);
            } else {
                state.current = Instance { producer, committed: None };
            }
            state.previous = None;
            state.stamps = ValidStamps::default();
        }
    }

    /// The stamps of all IDs in their order, or nothing if none has any.
    pub(super) fn stamps(&self) -> Option<Vec<ValidStamps>> {
        let all = self.0.values().map(|state| state.stamps);
        all.clone().any(|stamps| stamps != ValidStamps::default()).then(|| all.collect())
    }

    pub(super) fn set_stamps(&mut self, all: Vec<ValidStamps>) {
        self.0.values_mut().zip(all).for_each(|(state, stamps)| state.stamps = stamps);
    }

    pub(super) fn forget_idle(&mut self, tenant: Option<&str>, before_ms: u64) {
        self.0.retain(|id, state| {
            state.transaction.is_some()
                || state.used_ms >= before_ms
                || tenant.is_some_and(|tenant| id.tenant() != tenant)
        });
    }

    /// The tenants with IDs that are due, and their times for [`Self::forget_idle`]. All IDs together may have `bytes_max`.
    pub fn idle_before_ms(&self, now_ms: u64, bytes_max: usize) -> Vec<(String, u64)> {
        let mut tenants: BTreeMap<&str, (usize, Vec<u64>)> = BTreeMap::new();
        for (id, state) in self.iter() {
            let (bytes, used_ms) = tenants.entry(id.tenant()).or_default();
            *bytes += ID_BYTES + id.bytes();
            used_ms.extend(state.transaction.is_none().then_some(state.used_ms));
        }
        // Before a tenant has reached its quota, or many small ones have filled the space.
        let mut crowded_bytes = bytes_max / (2 * TENANT_SHARES);
        let all_bytes = self.idle_bytes(|_| true);
        if all_bytes > bytes_max / 2 {
            crowded_bytes = crowded_bytes.min(all_bytes / tenants.len());
        }
        let due = tenants.into_iter().filter_map(|(tenant, (bytes, mut used_ms))| {
            let oldest_ms = *used_ms.iter().min()?;
            let mut before_ms = now_ms.saturating_sub(IDLE_MS);
            if bytes >= crowded_bytes {
                let middle = used_ms.len() / 2;
                let median_ms = *used_ms.select_nth_unstable(middle).1;
                before_ms = before_ms.max((median_ms + 1).min(now_ms.saturating_sub(CROWDED_IDLE_MS)));
            }
            (oldest_ms < before_ms).then(|| (tenant.to_owned(), before_ms))
        });
        due.collect()
    }

    /// Whether the ID exists, or there is room for it. All IDs together may have `bytes_max`.
    pub fn has_room(&self, id: &TransactionalId, bytes_max: usize) -> bool {
        let is_within_quota = || {
            id.scope.is_empty()
                || self.idle_bytes(|other| other.tenant() == id.tenant()) < bytes_max / TENANT_SHARES
        };
        self.0.contains_key(id) || (self.idle_bytes(|_| true) < bytes_max && is_within_quota())
    }

    /// The size of some IDs without their transactions.
    fn idle_bytes(&self, counts: impl Fn(&TransactionalId) -> bool) -> usize {
        self.0.keys().filter(|id| counts(id)).map(|id| ID_BYTES + id.bytes()).sum()
    }

    /// Maximum size of some IDs in the encoded state.
    pub(super) fn state_bytes(&self, counts: impl Fn(&TransactionalId) -> bool) -> usize {
        self.iter().filter(|(id, _)| counts(id)).map(|(id, state)| state.state_bytes(id)).sum()
    }

    pub(super) fn state_bytes_of(&self, id: &TransactionalId) -> usize {
        self.get(id).map_or(0, |state| state.state_bytes(id))
    }

    /// The most that a change adds to the encoded state.
    pub(super) fn added_bytes(&self, id: &TransactionalId, change: &TransactionChange) -> usize {
        match change {
            TransactionChange::Init { .. } if !self.0.contains_key(id) => ID_BYTES + id.bytes(),
            _ => PARTICIPANT_BYTES * change.participants().map_or(0, <[_]>::len),
        }
    }
}

#[cfg(test)]
mod tests;
