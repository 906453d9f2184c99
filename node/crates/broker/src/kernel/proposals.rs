//! Pending proposals of a slot's leader: commands in the log that are not applied yet.
//!
//! The leader must consider them when it assigns offsets and detects duplicates. It proposes nothing until the first
//! entry of its own term is applied. From then on, the applied state and the pending proposals together represent the
//! whole log, including uncommitted entries.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{ProducerId, TopicId};
use hcube_core::record::{Batch, BatchProducer};
use hcube_protocol::PartitionId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::held::OffsetChanges;
use hcube_protocol::slot::{Admission, BatchMetadata, ProducerState, SequenceError, SlotStateMachine};
use hcube_protocol::transaction::{
    ProducerEpoch, Serial, TransactionCommand, TransactionHead, TransactionMark, TransactionalId,
};

/// Proposals of one leader in one term that are not applied yet.
#[derive(Debug, Default)]
pub struct Proposals {
    /// Partitions to open, with the log index.
    opened: BTreeMap<PartitionId, u64>,
    /// Topics to close, with the log index.
    closed: BTreeMap<TopicId, u64>,
    partitions: BTreeMap<PartitionId, PendingPartition>,
    timestamp_ms: u64,
    /// The first batches of new producers, by their base offsets.
    new_producers: BTreeSet<(PartitionId, u64)>,
    /// Bytes that commands will add to the slot's state, by log index.
    added: BTreeMap<u64, usize>,
    /// A change of the slot's time, with the log index.
    time_change: Option<u64>,
    /// The last change of each transaction in a partition, with the log index. `None` if it ends the transaction.
    transactions: BTreeMap<PartitionId, BTreeMap<TransactionalId, (u64, Option<JoinedTransaction>)>>,
    /// The batches of partitions with held records, by log index.
    offset_changes: BTreeMap<u64, (PartitionId, OffsetChanges)>,
}

/// A transaction that is open in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinedTransaction {
    pub serial: Serial,
    pub producer: ProducerEpoch,
    /// The producer of its batches. [`ProducerId::NONE`] if they are held.
    pub writer: ProducerId,
    /// The offset of its first batch. `None` if they are held.
    pub first_offset: Option<u64>,
    /// The connection that has begun it [tentatively](hcube_protocol::transaction::TentativeStart).
    pub tentative: Option<u64>,
}

impl JoinedTransaction {
    /// `first_batch` has its producer and its offset.
    fn new(head: &TransactionHead, first_batch: Option<(ProducerId, u64)>) -> Self {
        let (writer, first_offset) = first_batch.unzip();
        let writer = writer.unwrap_or(ProducerId::NONE);
        Self { serial: head.serial, producer: head.producer, writer, first_offset, tentative: None }
    }
}

/// Pending batches of one partition.
#[derive(Debug, Default)]
struct PendingPartition {
    next_offset: u64,
    /// Producers of the batches, in the state after all batches are applied.
    producers: BTreeMap<ProducerId, ProducerState>,
    /// Log index and producer of each batch, by base offset.
    batches: BTreeMap<u64, (u64, ProducerId)>,
}

/// How to handle a published batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishDecision {
    /// Propose it.
    Append {
        base_offset: u64,
        timestamp_ms: u64,
    },
    /// The batch is already applied.
    Duplicate(BatchMetadata),
    /// The batch is already proposed at this index. Respond when that entry is committed.
    DuplicateInFlight(u64, BatchMetadata),
    /// The sequence check failed.
    Refused(SequenceError),
    /// The slot has too many active producers to accept a new one.
    TooManyProducers,
    NotOpen,
    /// The topic is being closed.
    Closing,
}

impl Proposals {
    /// Decides how to handle a batch at the leader's time `now_ms`. With `may_begin_anywhere`, an unknown producer may have
    /// any sequence.
    pub fn check_batch(
        &self,
        slot: &SlotStateMachine,
        id: PartitionId,
        batch: &Batch,
        now_ms: u64,
        may_begin_anywhere: bool,
    ) -> PublishDecision {
        if self.closed.contains_key(&id.0) {
            return PublishDecision::Closing;
        }
        let applied = slot.partition(id);
        if applied.is_none() && !self.opened.contains_key(&id) {
            return PublishDecision::NotOpen;
        }
        let pending = self.partitions.get(&id);
        let producer = batch.producer();
        let last_ms = slot.timestamp_ms().max(self.timestamp_ms);
        // Timestamps never decrease, even if a clock is set back or leaders have different clocks.
        let timestamp_ms = now_ms.max(last_ms);
        if producer.id != ProducerId::NONE {
            let state = pending
                .and_then(|pending| pending.producers.get(&producer.id))
                .or_else(|| applied.and_then(|partition| partition.producer(producer.id)));
            let begins = state.is_none() && may_begin_anywhere;
            match if begins { Admission::New } else { ProducerState::admit(state, batch) } {
                Admission::New if state.is_some() => {}
                Admission::New => {
                    if !slot.accepts_new_producer(self.new_producers.len(), last_ms, timestamp_ms) {
                        return PublishDecision::TooManyProducers;
                    }
                }
                Admission::Duplicate(original) => {
                    let index = pending.and_then(|pending| pending.batches.get(&original.base_offset));
                    return index.map_or(PublishDecision::Duplicate(original), |(index, _)| {
                        PublishDecision::DuplicateInFlight(*index, original)
                    });
                }
                Admission::Refused(error) => return PublishDecision::Refused(error),
            }
        }
        let next = applied.map_or(0, hcube_protocol::slot::PartitionState::next_offset);
        PublishDecision::Append {
            base_offset: pending.map_or(next, |pending| pending.next_offset),
            timestamp_ms,
        }
    }

    /// The transaction of an ID that will be open in a partition after all proposals are applied.
    pub fn joined(
        &self,
        slot: &SlotStateMachine,
        partition: PartitionId,
        id: &TransactionalId,
    ) -> Option<JoinedTransaction> {
        if let Some((_, pending)) = self.transactions.get(&partition).and_then(|all| all.get(id)) {
            return *pending;
        }
        let open = slot.partition(partition)?.open_transactions().iter().find(|open| open.head.id == *id)?;
        let first_batch = open.records.map(|records| (records.producer, records.first));
        let tentative = open.tentative.as_ref().map(|start| start.connection);
        Some(JoinedTransaction { tentative, ..JoinedTransaction::new(&open.head, first_batch) })
    }

    /// The log index of the last pending command that begins or ends a transaction in a partition, or holds its records.
    pub fn transaction_index(&self, partition: PartitionId, id: &TransactionalId) -> Option<u64> {
        Some(self.transactions.get(&partition)?.get(id)?.0)
    }

    /// Whether the next batch of this producer would become part of a transaction.
    pub fn has_transaction(
        &self,
        slot: &SlotStateMachine,
        partition: PartitionId,
        writer: ProducerId,
    ) -> bool {
        let applied = slot.partition(partition).map_or(&[][..], |state| state.open_transactions());
        let applied =
            applied.iter().filter(|open| open.records.is_some_and(|records| records.producer == writer));
        let pending = self.transactions.get(&partition).into_iter().flat_map(BTreeMap::keys);
        let mut ids = applied.map(|open| &open.head.id).chain(pending);
        writer != ProducerId::NONE
            && ids.any(|id| self.joined(slot, partition, id).is_some_and(|open| open.writer == writer))
    }

    /// The transactions that pending commands begin in a partition, or whose records they hold.
    pub fn opening(
        &self,
        partition: PartitionId,
    ) -> impl Iterator<Item = (&TransactionalId, JoinedTransaction)> {
        self.transactions
            .get(&partition)
            .into_iter()
            .flatten()
            .filter_map(|(id, (_, open))| Some((id, (*open)?)))
    }

    /// Removes the held offsets that pending batches replace.
    pub fn remove_replaced(&self, partition: PartitionId, held: &mut Vec<bytes::Bytes>) {
        for (_, changes) in self.offset_changes.values().filter(|(of, _)| *of == partition) {
            changes.remove_from(held);
        }
    }

    fn change_transaction(
        &mut self,
        index: u64,
        partition: PartitionId,
        id: &TransactionalId,
        open: Option<JoinedTransaction>,
    ) {
        self.transactions.entry(partition).or_default().insert(id.clone(), (index, open));
    }

    /// Whether the partition will be open after all proposals are applied.
    pub fn is_open(&self, slot: &SlotStateMachine, id: PartitionId) -> bool {
        !self.closed.contains_key(&id.0) && (slot.partition(id).is_some() || self.opened.contains_key(&id))
    }

    /// Whether a command to close the topic is pending.
    pub fn closes(&self, topic: TopicId) -> bool {
        self.closed.contains_key(&topic)
    }

    /// Whether a change of the slot's time is pending. Publishes must wait for it.
    pub fn changes_time(&self) -> bool {
        self.time_change.is_some()
    }

    /// Bytes that the proposals will add to [`SlotStateMachine::state_bytes`].
    pub fn added_bytes(&self) -> usize {
        self.added.values().sum()
    }

    /// Records a command that was appended to the log at `index`.
    pub fn proposed(
        &mut self,
        slot: &SlotStateMachine,
        index: u64,
        command: &SlotCommand,
        batch: Option<&Batch>,
    ) {
        let (added, _) = slot.state_bytes_delta(command);
        if added > 0 {
            self.added.insert(index, added);
        }
        match (command, batch) {
            (SlotCommand::Publish { partition, base_offset, timestamp_ms, mark, .. }, Some(batch)) => {
                if self.opening(*partition).any(|(_, open)| open.writer == ProducerId::NONE)
                    || slot.partition(*partition).is_some_and(|state| state.holds_records())
                {
                    self.offset_changes.insert(index, (*partition, OffsetChanges::of(batch)));
                }
                match mark.as_deref() {
                    Some(
                        mark @ (TransactionMark::Begin(head) | TransactionMark::BeginTentatively(head, _)),
                    ) => {
                        let mut open =
                            JoinedTransaction::new(head, Some((batch.producer().id, *base_offset)));
                        open.tentative = mark.tentative_connection();
                        self.change_transaction(index, *partition, &head.id, Some(open));
                    }
                    Some(TransactionMark::End { id, .. }) => {
                        self.change_transaction(index, *partition, id, None)
                    }
                    None => {}
                }
                assert!(*timestamp_ms >= self.timestamp_ms, "proposed timestamps decrease");
                assert!(self.time_change.is_none(), "a publish does not wait for the slot's new time");
                self.timestamp_ms = *timestamp_ms;
                self.published(slot, index, *partition, *base_offset, *timestamp_ms, batch);
            }
            (SlotCommand::Open { partition, .. }, _) => {
                self.opened.insert(*partition, index);
            }
            (SlotCommand::Close { topic, .. }, _) => {
                self.closed.insert(*topic, index);
            }
            (SlotCommand::ChangeTime(_), _) => self.time_change = Some(index),
            (SlotCommand::Transaction(TransactionCommand::Hold { partition, head, .. }), _) => {
                self.change_transaction(
                    index,
                    *partition,
                    &head.id,
                    Some(JoinedTransaction::new(head, None)),
                );
            }
            (SlotCommand::Transaction(TransactionCommand::Discard { partition, id }), _) => {
                self.change_transaction(index, *partition, id, None);
            }
            _ => {}
        }
    }

    fn published(
        &mut self,
        slot: &SlotStateMachine,
        index: u64,
        id: PartitionId,
        base_offset: u64,
        timestamp_ms: u64,
        batch: &Batch,
    ) {
        let (producer, records) = (batch.producer(), batch.records_count());
        let pending = self.partitions.entry(id).or_default();
        if let Some((_, (last, _))) = pending.batches.last_key_value() {
            assert_eq!(base_offset, pending.next_offset, "gap between proposed offsets");
            assert!(index > *last, "proposals are not in the order of the log");
        }
        pending.next_offset = base_offset + u64::from(records);
        pending.batches.insert(base_offset, (index, producer.id));
        if producer.id == ProducerId::NONE {
            return;
        }
        let metadata = BatchMetadata { sequence: producer.sequence, records, base_offset, timestamp_ms };
        let applied = slot.partition(id).and_then(|partition| partition.producer(producer.id));
        if pending.add_batch(applied, producer, metadata) {
            self.new_producers.insert((id, base_offset));
        }
    }

    /// Removes the proposals up to `index`, which are applied.
    pub fn applied(&mut self, index: u64) {
        self.opened.retain(|_, proposed| *proposed > index);
        self.closed.retain(|_, proposed| *proposed > index);
        self.added.retain(|proposed, _| *proposed > index);
        self.offset_changes.retain(|proposed, _| *proposed > index);
        self.transactions.retain(|_, all| {
            all.retain(|_, (proposed, _)| *proposed > index);
            !all.is_empty()
        });
        if self.time_change.take_if(|proposed| *proposed <= index).is_some() {
            // Nothing was published since the proposal. The applied state has the new time.
            self.timestamp_ms = 0;
        }
    }

    /// Removes an applied batch.
    pub fn batch_applied(&mut self, id: PartitionId, base_offset: u64) {
        self.new_producers.remove(&(id, base_offset));
        // This leader has proposed nothing for the partition.
        let Some(pending) = self.partitions.get_mut(&id) else { return };
        // An earlier leader has proposed the batch.
        let Some((_, producer)) = pending.batches.remove(&base_offset) else { return };
        let last = pending.producers.get(&producer).and_then(ProducerState::last);
        if last.is_some_and(|last| last.base_offset == base_offset) {
            pending.producers.remove(&producer);
        }
        if pending.batches.is_empty() {
            self.partitions.remove(&id);
        }
    }
}

impl PendingPartition {
    /// Adds a batch to the state of its producer. `applied` is that state before all pending batches. Returns whether
    /// the producer is new.
    fn add_batch(
        &mut self,
        applied: Option<&ProducerState>,
        producer: BatchProducer,
        batch: BatchMetadata,
    ) -> bool {
        if let Some(state) = self.producers.get_mut(&producer.id) {
            state.add_batch(producer, batch);
            return false;
        }
        let state = match applied.cloned() {
            Some(mut state) => {
                state.add_batch(producer, batch);
                state
            }
            None => ProducerState::first(producer, batch),
        };
        self.producers.insert(producer.id, state);
        applied.is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use hcube_core::record::Record;
    use proptest::prelude::*;

    use super::*;

    const TOPIC: TopicId = TopicId(1);

    /// A slot whose leader applies its proposals late.
    #[derive(Default)]
    struct Leader {
        slot: SlotStateMachine,
        proposals: Proposals,
        /// Proposals that are not applied yet.
        log: VecDeque<(u64, SlotCommand)>,
        last: u64,
        /// The state after all proposals.
        complete: SlotStateMachine,
    }

    impl Leader {
        fn propose(&mut self, command: SlotCommand, batch: Option<&Batch>) {
            self.last += 1;
            self.proposals.proposed(&self.slot, self.last, &command, batch);
            self.complete.apply(self.last, &command);
            self.log.push_back((self.last, command));
        }

        fn apply_next(&mut self) {
            let Some((index, command)) = self.log.pop_front() else { return };
            self.slot.apply(index, &command);
            self.proposals.applied(index);
            if let SlotCommand::Publish { partition, base_offset, .. } = command {
                self.proposals.batch_applied(partition, base_offset);
            }
        }

        fn open(&mut self, partition: u16) {
            self.propose(SlotCommand::Open { partition: (TOPIC, partition), version: 1 }, None);
        }

        fn publish(&mut self, partition: u16, batch: &Batch, now_ms: u64) -> PublishDecision {
            let partition = (TOPIC, partition);
            let decision = self.proposals.check_batch(&self.slot, partition, batch, now_ms, false);
            if let PublishDecision::Append { base_offset, timestamp_ms } = decision {
                let batch_bytes = batch.bytes().clone();
                let command = SlotCommand::Publish {
                    partition,
                    base_offset,
                    timestamp_ms,
                    batch: batch_bytes,
                    mark: None,
                };
                self.propose(command, Some(batch));
            }
            decision
        }
    }

    fn batch(id: u128, epoch: u32, sequence: u64, records: usize) -> Batch {
        let producer = BatchProducer { id: ProducerId(id), epoch, sequence };
        Batch::build(producer, &vec![Record::default(); records]).unwrap()
    }

    #[test]
    fn offsets_continue_after_pending_batches() {
        let mut leader = Leader::default();
        assert_eq!(leader.publish(0, &batch(0, 0, 0, 3), 70), PublishDecision::NotOpen);
        leader.open(0);
        // The time never decreases.
        for (now_ms, base_offset, timestamp_ms) in [(70, 0, 70), (60, 3, 70), (80, 6, 80)] {
            let decision = leader.publish(0, &batch(0, 0, 0, 3), now_ms);
            assert_eq!(decision, PublishDecision::Append { base_offset, timestamp_ms });
        }
        leader.propose(SlotCommand::Close { topic: TOPIC, version: 2 }, None);
        assert_eq!(leader.publish(0, &batch(0, 0, 0, 3), 90), PublishDecision::Closing);
        (0..5).for_each(|_| leader.apply_next());
        assert_eq!(leader.publish(0, &batch(0, 0, 0, 3), 90), PublishDecision::NotOpen);
        assert_eq!(leader.proposals.added_bytes(), 0);
    }

    #[test]
    fn a_duplicate_of_a_pending_batch_waits_for_its_entry() {
        let mut leader = Leader::default();
        leader.open(0);
        leader.publish(0, &batch(1, 0, 0, 2), 70);
        let original = BatchMetadata { sequence: 0, records: 2, base_offset: 0, timestamp_ms: 70 };
        let retry = batch(1, 0, 0, 2);
        assert_eq!(leader.publish(0, &retry, 80), PublishDecision::DuplicateInFlight(2, original));
        (0..2).for_each(|_| leader.apply_next());
        assert_eq!(leader.publish(0, &retry, 80), PublishDecision::Duplicate(original));
    }

    #[test]
    fn only_an_unknown_producer_may_begin_anywhere() {
        let mut leader = Leader::default();
        leader.open(0);
        leader.publish(0, &batch(1, 0, 0, 2), 70);
        let check = |id, anywhere| {
            leader.proposals.check_batch(&leader.slot, (TOPIC, 0), &batch(id, 0, 7, 1), 80, anywhere)
        };
        assert_eq!(check(2, true), PublishDecision::Append { base_offset: 2, timestamp_ms: 80 });
        assert_eq!(check(2, false), PublishDecision::Refused(SequenceError::UnknownProducer));
        assert_eq!(check(1, true), PublishDecision::Refused(SequenceError::Gap { expected: 2 }));
    }

    proptest! {
        /// Whether a proposal is applied or pending makes no difference to later batches.
        #[test]
        fn pending_proposals_count_like_applied_ones(
            steps in prop::collection::vec((0..2u16, 0..3u128, 0..3u32, 0..8u64, 1..4usize, any::<bool>()), 1..200),
        ) {
            let mut leader = Leader::default();
            leader.open(0);
            leader.open(1);
            for (now_ms, (partition, id, epoch, sequence, records, applies)) in (1..).zip(steps) {
                if applies {
                    leader.apply_next();
                    continue;
                }
                let batch = batch(id, epoch, sequence, records);
                let no_proposals = Proposals::default();
                let expected = no_proposals.check_batch(&leader.complete, (TOPIC, partition), &batch, now_ms, false);
                let decision = match leader.publish(partition, &batch, now_ms) {
                    PublishDecision::DuplicateInFlight(_, original) => PublishDecision::Duplicate(original),
                    other => other,
                };
                prop_assert_eq!(decision, expected);
            }
            while !leader.log.is_empty() {
                leader.apply_next();
            }
            prop_assert_eq!(leader.slot, leader.complete);
            prop_assert!(leader.proposals.partitions.is_empty() && leader.proposals.new_producers.is_empty());
        }
    }
}
