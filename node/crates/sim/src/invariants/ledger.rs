//! A transaction has one outcome, the one that was acknowledged. Readers see all of its records after a commit, and none otherwise.
//!
//! The decisions in the coordinators' state are the truth. The value of each record is the number of its transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use hcube_core::record::Record;
use hcube_protocol::held::ChangedOffsets;
use hcube_protocol::slot::{PartitionEnds, SlotStateMachine};
use hcube_protocol::transaction::{ProducerEpoch, Serial};

use super::check;
use super::tables::Records;

/// The partition whose records are held until their commit, like the offsets of Kafka's groups.
pub(crate) const HELD_PARTITION: u16 = 3;

/// A transaction as its producer knows it. A publish without a transaction counts as a committed one without a producer.
#[derive(Debug, Default)]
pub(crate) struct Attempted {
    pub producer: Option<ProducerEpoch>,
    /// `None` if the producer has a new epoch for each transaction.
    pub serials: Option<BTreeSet<Serial>>,
    /// Whether its producer asked for the commit, and was not known to be fenced then.
    pub may_commit: bool,
    /// The outcome that was reported to its producer.
    pub reported: Option<bool>,
    /// The acknowledged records, by partition and offset.
    pub records: Vec<(u16, u64, Record)>,
    pub has_held: bool,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub transactions: Vec<Attempted>,
    /// The ends of all partitions, noted during a pause of commits.
    pub cuts: Vec<Vec<PartitionEnds>>,
    /// The transactions whose late requests were accepted, each with the one that accepted it.
    pub late: Vec<(usize, Serial)>,
    decisions: BTreeMap<ProducerEpoch, BTreeMap<Serial, bool>>,
    reads: Vec<(u16, Range<u64>, Records)>,
}

pub(crate) fn number_of(record: &Record) -> usize {
    std::str::from_utf8(&record.value)
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .expect("each value is a number")
}

impl Ledger {
    pub fn begin(&mut self, transaction: Attempted) -> usize {
        self.transactions.push(transaction);
        self.transactions.len() - 1
    }

    pub fn observe_slot(&mut self, slot: &SlotStateMachine) {
        for transaction in slot.transactional_ids().iter().filter_map(|(_, state)| state.transaction.as_ref())
        {
            let Some(commits) = transaction.commits else { continue };
            let first = self
                .decisions
                .entry(transaction.producer)
                .or_default()
                .entry(transaction.serial)
                .or_insert(commits);
            check!(
                "a transaction has one outcome",
                *first == commits,
                "{transaction:?} has had the other one"
            );
        }
    }

    pub fn is_committed(&self, transaction: &Attempted) -> bool {
        let Some(producer) = transaction.producer else { return true };
        let mut decisions = self.decisions.get(&producer).into_iter().flatten();
        decisions.any(|(serial, commits)| {
            *commits && transaction.serials.as_ref().is_none_or(|own| own.contains(serial))
        })
    }

    /// A reader of committed records has received all of those in some offsets.
    pub fn observe_read(&mut self, partition: u16, offsets: Range<u64>, records: Records) {
        for (offset, record) in &records {
            let transaction = &self.transactions[number_of(record)];
            check!(
                "readers see only committed transactions",
                self.is_committed(transaction),
                "offset {offset} of partition {partition} belongs to {transaction:?}"
            );
        }
        self.reads.push((partition, offsets, records));
    }

    /// The committed records of a partition.
    pub fn log(&self, partition: u16) -> BTreeMap<u64, &Record> {
        let committed = self.transactions.iter().filter(|transaction| self.is_committed(transaction));
        let records =
            committed.flat_map(|transaction| &transaction.records).filter(|(of, ..)| *of == partition);
        records.map(|(_, offset, record)| (*offset, record)).collect()
    }

    /// Checks all records of the partition whose records were held.
    pub fn check_held(&self, records: &Records) {
        let held: Vec<_> =
            records.iter().filter_map(|(_, record)| Some(ChangedOffsets::of(record)?.held_index)).collect();
        check!("the later offset wins", held.is_sorted_by(|a, b| a < b), "offsets were held at {held:?}");
        let mut latest = BTreeMap::new();
        for number in records.iter().map(|(_, record)| number_of(record)) {
            let before = latest.insert(self.transactions[number].producer, number);
            check!("the later offset wins", before <= Some(number), "{number} is held behind {before:?}");
        }
        let found: BTreeSet<usize> = records.iter().map(|(_, record)| number_of(record)).collect();
        let is_lost = |(number, one): &(usize, &Attempted)| {
            one.has_held && self.is_committed(one) && !found.contains(number)
        };
        let lost = self.transactions.iter().enumerate().find(is_lost);
        check!(
            "committed transactions are whole",
            lost.is_none(),
            "the held records of {lost:?} are missing"
        );
    }

    fn check_cuts(&self, transaction: &Attempted) {
        let producer = transaction.producer.map(|producer| producer.number.into());
        for cut in &self.cuts {
            let contains = |(partition, offset, _): &&(u16, u64, Record)| {
                let ends = &cut[usize::from(*partition)];
                let is_open = ends
                    .open
                    .iter()
                    .flatten()
                    .any(|open| Some(open.producer.0) == producer && open.first <= *offset);
                *offset < ends.stored.0 && !is_open
            };
            let count = transaction.records.iter().filter(contains).count();
            check!(
                "a cut has whole transactions",
                count == 0 || count == transaction.records.len(),
                "{cut:?} has {count} records of {transaction:?}"
            );
        }
    }

    /// Compares all observations with the decisions. Call it when all transactions have ended.
    pub fn check(&self, is_compacted: bool) {
        for (sender, serial) in &self.late {
            let is_other = |(number, other): &(usize, &Attempted)| {
                number != sender
                    && other.producer == self.transactions[*sender].producer
                    && other.serials.as_ref().is_some_and(|serials| serials.contains(serial))
            };
            let other = self.transactions.iter().enumerate().find(is_other);
            check!(
                "no late request changes another transaction",
                other.is_none(),
                "{sender} has changed {other:?}"
            );
        }
        for transaction in self.transactions.iter().filter(|transaction| transaction.producer.is_some()) {
            let is_committed = self.is_committed(transaction);
            if is_committed {
                self.check_cuts(transaction);
            }
            check!(
                "no fenced producer commits",
                !is_committed || transaction.may_commit,
                "{transaction:?} is committed"
            );
            check!(
                "reported outcomes are true",
                transaction.reported.is_none_or(|reported| reported == is_committed),
                "{transaction:?} has the other one"
            );
        }
        for partition in 0..HELD_PARTITION {
            let log = self.log(partition);
            let latest: BTreeMap<&Option<Bytes>, u64> =
                log.iter().map(|(offset, record)| (&record.key, *offset)).collect();
            for (_, offsets, records) in self.reads.iter().filter(|(of, ..)| *of == partition) {
                let wrong = records.iter().find(|(offset, record)| log.get(offset) != Some(&record));
                check!(
                    "no duplicate records",
                    wrong.is_none(),
                    "partition {partition} has {wrong:?}, which was not acknowledged there"
                );
                let must_stay =
                    |(offset, record): &(&u64, &&Record)| !is_compacted || latest[&record.key] == **offset;
                let mut wanted = log.range(offsets.clone()).filter(must_stay);
                let lost = wanted
                    .find(|(offset, _)| records.binary_search_by_key(*offset, |(read, _)| *read).is_err());
                check!(
                    "committed transactions are whole",
                    lost.is_none(),
                    "{offsets:?} of partition {partition} has {:?}, and lacks {:?}",
                    records.iter().map(|(offset, _)| offset).collect::<Vec<_>>(),
                    lost.map(|(offset, record)| (offset, &self.transactions[number_of(record)]))
                );
            }
        }
    }
}
