//! A participant's side of transactions, as replicated state: which ones are open, and how far readers may read.

use bytes::Bytes;
use hcube_core::ends::VisibleEnd;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ProducerId;
use hcube_core::record::Batch;

use super::aborted::{AbortedList, TransactionRecords};
use super::open_transactions::{OPEN_BYTES, OpenTransaction, PartitionTransactions, USED_BYTES};
use super::partition::PartitionState;
use super::{Applied, SlotStateMachine};
use crate::PartitionId;
use crate::held::{self, OffsetChanges};
use crate::transaction::{
    IsolatedEnds, Isolation, Serial, TentativeStart, TransactionCommand, TransactionHead, TransactionMark,
    TransactionalId,
};

impl PartitionState {
    /// The open transactions, oldest first.
    pub fn open_transactions(&self) -> &[OpenTransaction] {
        self.transactions().map_or(&[], |transactions| &transactions.open)
    }

    /// `None` if the partition has never had a transaction.
    pub fn aborted(&self) -> Option<&AbortedList> {
        self.transactions().map(|transactions| &transactions.aborted)
    }

    pub fn producers_count(&self) -> usize {
        self.producers().len()
    }

    pub fn holds_records(&self) -> bool {
        self.open_transactions().iter().any(|open| open.records.is_none())
    }

    /// Where the partition ends for a reader.
    pub fn end_for(&self, isolation: Isolation) -> u64 {
        let Some(transactions) = self.transactions() else { return self.next_offset() };
        let oldest =
            transactions.open.iter().find_map(|open| Some((open.records?.first, open.settled_before)));
        let oldest = oldest.filter(|_| !failpoints::is_enabled(Failpoint::OpenRecordsRead));
        let (stable, visible) = oldest.unwrap_or((self.next_offset(), transactions.settled_end));
        let end = match isolation {
            Isolation::Visible => visible,
            Isolation::Committed => stable,
            Isolation::Uncommitted | Isolation::Unaborted | Isolation::Settled => self.next_offset(),
        };
        end.max(self.log_start())
    }

    /// Where the partition ends for hcube's own readers.
    pub fn visible_end(&self) -> VisibleEnd {
        VisibleEnd(self.end_for(Isolation::Visible))
    }

    /// `None` if the partition has never had a transaction.
    pub fn isolated_ends(&self) -> Option<IsolatedEnds> {
        self.transactions().map(|_| IsolatedEnds {
            committed: self.end_for(Isolation::Committed),
            uncommitted: self.next_offset(),
        })
    }

    /// Appends an admitted batch, see [`Self::push`].
    pub(super) fn push_marked(
        &mut self,
        batch: &Batch,
        timestamp_ms: u64,
        index: u64,
        mark: Option<&TransactionMark>,
    ) {
        let first = self.next_offset();
        if let Some(mark @ (TransactionMark::Begin(head) | TransactionMark::BeginTentatively(head, _))) = mark
        {
            let producer = batch.producer().id;
            assert_ne!(producer, ProducerId::NONE, "a transaction without a producer");
            let records = TransactionRecords { producer, first, end: first, count: 0, bytes: 0 };
            self.used_transactions().begin(head, timestamp_ms, Some(records)).tentative = mark
                .tentative_connection()
                .map(|connection| TentativeStart { connection, checksums: Vec::new() });
        }
        self.push(batch, timestamp_ms, index);
        let end = self.next_offset();
        let clear_below = self.compaction().decision.clear_below;
        // The partition has never had a transaction.
        let Some(transactions) = self.transactions_mut() else { return };
        transactions.add(batch, end);
        if let Some(TransactionMark::End { id, commits }) = mark {
            let aborts = transactions.aborted.all().len();
            transactions.end(id, *commits);
            if transactions.aborted.all().len() > aborts {
                transactions.aborted.extend_if_passed(clear_below, end);
            }
        }
        let mut changes = None;
        for open in transactions.open.iter_mut().filter(|open| !open.held.is_empty()) {
            changes.get_or_insert_with(|| OffsetChanges::of(batch)).remove_from(&mut open.held);
        }
    }

    /// Whether the transaction of a mark is open if it ends, and only then.
    pub(super) fn fits(&self, mark: &TransactionMark) -> bool {
        match mark {
            TransactionMark::Begin(head) | TransactionMark::BeginTentatively(head, _) => {
                !self.is_open(&head.id)
            }
            TransactionMark::End { id, .. } => self.is_open(id),
        }
    }

    fn is_open(&self, id: &TransactionalId) -> bool {
        self.open_transactions().iter().any(|open| open.head.id == *id)
    }

    pub(super) fn end_if_open(&mut self, id: &TransactionalId, commits: bool) {
        if self.is_open(id) {
            self.used_transactions().end(id, commits);
        }
    }

    /// Appends offsets without a message, up to an end. Readers pass them as they pass the markers of transactions.
    pub(super) fn push_hole(&mut self, end: u64, timestamp_ms: u64, index: u64) {
        while self.next_offset() < end {
            self.used_transactions();
            self.push(
                &Batch::hole(u32::try_from(end - self.next_offset()).unwrap_or(u32::MAX)),
                timestamp_ms,
                index,
            );
        }
    }

    pub(super) fn used_transactions(&mut self) -> &mut PartitionTransactions {
        if self.transactions().is_none() {
            self.set_transactions(PartitionTransactions {
                settled_end: self.next_offset(),
                ..Default::default()
            });
        }
        self.transactions_mut().expect("set above")
    }

    fn hold(&mut self, head: &TransactionHead, time_ms: u64, batch: &Bytes, index: u64) {
        if self.open_transactions().iter().all(|open| open.head != *head) {
            // Only a loss leaves an earlier one open.
            self.end_if_open(&head.id, false);
            self.used_transactions().begin(head, time_ms, None);
        }
        let open = self.used_transactions().open.iter_mut().filter(|open| open.head == *head);
        open.for_each(|open| held::hold(&mut open.held, batch, index));
    }
}

impl SlotStateMachine {
    /// The number of aborted transactions whose records this replica still has.
    pub fn aborted_count(&self) -> usize {
        self.partitions.values().filter_map(PartitionState::aborted).map(|list| list.all().len()).sum()
    }

    /// The most that the first batch of a transaction in a partition adds to the encoded state.
    pub(super) fn opening_bytes(&self, partition: PartitionId, head: &TransactionHead) -> usize {
        let is_used = self.partition(partition).is_some_and(|state| state.transactions().is_some());
        OPEN_BYTES + head.id.bytes() + if is_used { 0 } else { USED_BYTES }
    }

    /// The most that a command adds to the encoded state.
    pub(super) fn transaction_bytes(&self, command: &TransactionCommand) -> usize {
        match command {
            TransactionCommand::Change { id, change, .. } => self.transactional_ids.added_bytes(id, change),
            TransactionCommand::Hold { partition, head, batch, .. } => {
                self.opening_bytes(*partition, head) + 4 + batch.len()
            }
            TransactionCommand::ForgetIdle { .. }
            | TransactionCommand::ForgetIdleOf { .. }
            | TransactionCommand::Discard { .. } => 0,
        }
    }

    pub(super) fn apply_transaction(&mut self, index: u64, command: &TransactionCommand) -> Applied {
        let ids = &mut self.transactional_ids;
        match command {
            TransactionCommand::Change { id, change, term, time_ms } => {
                let before = ids.state_bytes_of(id);
                let result = ids.apply(id, change, Serial { term: *term, index }, *time_ms);
                self.state_bytes = self.state_bytes + ids.state_bytes_of(id) - before;
                Applied::Transaction(result)
            }
            TransactionCommand::ForgetIdle { before_ms } => {
                ids.forget_idle(None, *before_ms);
                self.count_state_bytes();
                Applied::Done
            }
            TransactionCommand::ForgetIdleOf { tenant, before_ms } => {
                ids.forget_idle(Some(tenant), *before_ms);
                self.count_state_bytes();
                Applied::Done
            }
            TransactionCommand::Hold { partition, head, time_ms, batch } => {
                self.change_partition(*partition, |state| state.hold(head, *time_ms, batch, index))
            }
            TransactionCommand::Discard { partition, id } => {
                self.change_partition(*partition, |state| state.end_if_open(id, false))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::record::{BatchProducer, Record};
    use proptest::prelude::*;

    use super::*;
    use crate::transaction::{ProducerEpoch, TransactionalId};

    proptest! {
        /// Producer 0 has no transactions. A step publishes, commits or aborts.
        #[test]
        fn readers_reach_all_that_is_committed_and_nothing_else(steps in prop::collection::vec((0..4u8, 0..4u8), 0..60)) {
            let mut state = PartitionState::default();
            // For each offset, its producer while it is open, and whether it has a committed record.
            let mut log: Vec<(Option<u8>, bool)> = Vec::new();
            let mut visible = 0;
            for (number, action) in steps {
                let id = TransactionalId { scope: String::new(), name: number.to_string() };
                let is_open = log.iter().any(|(open, _)| *open == Some(number));
                if is_open && action >= 2 {
                    let commits = action == 2;
                    state.push_marked(&Batch::hole(1), 0, 0, Some(&TransactionMark::End { id, commits }));
                    log.iter_mut().filter(|(open, _)| *open == Some(number)).for_each(|entry| *entry = (None, commits));
                    log.push((None, false));
                } else {
                    let producer = BatchProducer { id: ProducerId(number.into()), ..BatchProducer::default() };
                    let head = TransactionHead { id, serial: Serial { term: 0, index: 0 }, producer: ProducerEpoch::first(0) };
                    let mark = (number > 0 && !is_open).then_some(TransactionMark::Begin(head));
                    state.push_marked(&Batch::build(producer, &[Record::default()]).unwrap(), 0, 0, mark.as_ref());
                    log.push((Some(number).filter(|number| *number > 0), number == 0));
                }
                let stable = log.iter().position(|(open, _)| open.is_some()).unwrap_or(log.len());
                prop_assert_eq!(state.end_for(Isolation::Committed), stable as u64);
                let end = usize::try_from(state.visible_end().0).unwrap();
                prop_assert!((visible..=stable).contains(&end) && (end == 0 || log[end - 1].1));
                prop_assert!(stable < log.len() || log[end..].iter().all(|(_, is_committed)| !is_committed));
                prop_assert_eq!(state.messages(&(0..u64::MAX)), log.iter().filter(|entry| entry.1).count() as u64);
                visible = end;
            }
            let count = |from: u64| {
                let rest = || log.iter().skip(usize::try_from(from).unwrap());
                (rest().filter(|entry| entry.1).count() as u64, rest().filter(|entry| entry.0.is_some()).count() as u64)
            };
            for from in 0..=state.next_offset() {
                let tally = state.tally(from);
                prop_assert_eq!(tally.count.all() == 0, count(from) == (0, 0));
                let (exact_from, exact) = tally.estimated.map_or((from, tally.count), |(part, rest)| (part.end, rest));
                prop_assert_eq!((exact.committed, exact.open), count(exact_from));
                state.truncate_below(from, state.deleted_messages(from).as_ref());
                prop_assert_eq!(count(state.complete_from()), count(from), "a deleted message counts as a hole");
            }
        }
    }
}
