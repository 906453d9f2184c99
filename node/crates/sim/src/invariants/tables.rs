//! A compaction only removes what a later record replaces, and a deleted key never comes back.
//!
//! Readers may see records before their publisher does. So their observations are kept, and compared when the whole log is known.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use hcube_core::record::{Batch, Record};
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::CompactionDecision;

use super::check;

/// Records with their offsets.
pub(crate) type Records = Vec<(u64, Record)>;
/// The value of each key.
pub(crate) type ReaderTable = BTreeMap<Option<Bytes>, Bytes>;

/// The records in batches from an offset on, and the offset after the last batch.
pub(crate) fn records(from: u64, batches: &[StoredBatch]) -> (Records, u64) {
    let (mut records, mut end) = (Vec::new(), from);
    for stored in batches {
        let batch = Batch::parse(stored.batch.clone()).expect("a batch that was read is valid");
        let offsets = batch.deltas().map(|delta| stored.base_offset + u64::from(delta));
        let all = offsets.zip(batch.records().expect("a batch that was read is valid"));
        records.extend(all.filter(|(offset, _)| *offset >= from));
        end = stored.base_offset + u64::from(batch.records_count());
    }
    (records, end)
}

pub(crate) fn apply(table: &mut ReaderTable, record: &Record) {
    if record.has_null_value() {
        table.remove(&record.key);
    } else {
        table.insert(record.key.clone(), record.value.clone());
    }
}

/// How long tombstones stay, in milliseconds.
pub(crate) const TOMBSTONE_MS: u64 = 3_000;
/// A reader has at least this long to get from a value to its tombstone. The clocks of peers differ by half a second.
pub(crate) const IN_TIME_US: u64 = (TOMBSTONE_MS - 1_000) * 1_000;

/// All records in a range of offsets.
struct Read {
    sent_us: u64,
    offsets: Range<u64>,
    records: Records,
    /// The furthest decision at the time of the response.
    decision: CompactionDecision,
}

/// The history of one compacted partition.
#[derive(Default)]
pub(crate) struct TableHistory {
    /// All acknowledged records.
    log: BTreeMap<u64, Record>,
    /// The furthest decision that any replica has applied.
    pub decision: CompactionDecision,
    /// The time at which the horizon reached each of its values, in microseconds.
    horizons: BTreeMap<u64, u64>,
    reads: Vec<Read>,
    /// The tables of readers, with the offset that they had reached.
    tables: Vec<(u64, ReaderTable)>,
}

impl TableHistory {
    pub fn acknowledge(&mut self, base_offset: u64, records: Vec<Record>) {
        for (offset, record) in (base_offset..).zip(records) {
            let before = self.log.insert(offset, record);
            check!(
                "the record at an offset never changes",
                before.is_none(),
                "offset {offset} was used twice"
            );
        }
    }

    pub fn observe_decision(&mut self, decision: CompactionDecision, now_us: u64) {
        self.horizons.entry(decision.horizon).or_insert(now_us);
        self.decision.below = self.decision.below.max(decision.below);
        self.decision.horizon = self.decision.horizon.max(decision.horizon);
    }

    pub fn observe_read(&mut self, sent_us: u64, offsets: Range<u64>, records: Records) {
        self.reads.push(Read { sent_us, offsets, records, decision: self.decision });
    }

    /// A reader has this table after it has read up to the end.
    pub fn observe_table(&mut self, end: u64, table: ReaderTable) {
        self.tables.push((end, table));
    }

    /// The offset after the last acknowledged record.
    pub fn end(&self) -> u64 {
        self.log.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    pub fn tables(&self) -> usize {
        self.tables.len()
    }

    /// The records that are left once the furthest decision is carried out.
    pub fn survivors(&self) -> Records {
        let successors = self.successors();
        let stays =
            |(offset, _): &(&u64, &Record)| !self.may_be_removed(**offset, &successors, self.decision);
        self.log.iter().filter(stays).map(|(offset, record)| (*offset, record.clone())).collect()
    }

    /// The other records.
    pub fn removed(&self) -> impl Iterator<Item = &Record> {
        let successors = self.successors();
        let removed = self
            .log
            .iter()
            .filter(move |(offset, _)| self.may_be_removed(**offset, &successors, self.decision));
        removed.map(|(_, record)| record)
    }

    /// For each record that is replaced, the offset of the next one with its key.
    fn successors(&self) -> BTreeMap<u64, u64> {
        let mut last = BTreeMap::new();
        let keyed = self.log.iter().filter_map(|(offset, record)| Some((*offset, record.key.as_ref()?)));
        keyed.filter_map(|(offset, key)| Some((last.insert(key, offset)?, offset))).collect()
    }

    fn may_be_removed(
        &self,
        offset: u64,
        successors: &BTreeMap<u64, u64>,
        decision: CompactionDecision,
    ) -> bool {
        successors.get(&offset).is_some_and(|successor| *successor < decision.below)
            || (offset < decision.horizon && self.log[&offset].has_null_value())
    }

    /// Checks that the tombstone of a value that was read stayed for long enough afterwards. A record below `below` may have replaced
    /// that tombstone in the part that a replica has fetched. The reader gets that one then.
    fn check_tombstone_stays(&self, offset: u64, read_us: u64, below: u64, successors: &BTreeMap<u64, u64>) {
        let replacing = |replaced: &&u64| successors.get(replaced).filter(|next| **next < below);
        let last = std::iter::successors(successors.get(&offset), replacing).last();
        let Some(successor) = last.filter(|successor| self.log[successor].has_null_value()) else { return };
        let gone_us = self.horizons.range(successor + 1..).map(|(_, time_us)| *time_us).min();
        check!(
            "tombstones outlast their values",
            gone_us.is_none_or(|gone_us| gone_us >= read_us + IN_TIME_US),
            "offset {offset} was read at {read_us}, and its tombstone {successor} went at {gone_us:?}"
        );
    }

    /// Compares all observations with the log. Call it when all publishes are acknowledged.
    pub fn check(&self) {
        check!(
            "no duplicate records",
            self.log.len() as u64 == self.end(),
            "some offsets were never acknowledged"
        );
        let successors = self.successors();
        for Read { sent_us, offsets, records, decision } in &self.reads {
            records.iter().for_each(|(offset, _)| {
                self.check_tombstone_stays(*offset, *sent_us, decision.below, &successors)
            });
            let mut records = records.iter().peekable();
            for offset in offsets.clone() {
                match records.next_if(|(read, _)| *read == offset) {
                    Some((_, record)) => check!(
                        "the record at an offset never changes",
                        self.log.get(&offset) == Some(record),
                        "offset {offset} changed"
                    ),
                    None => check!(
                        "a compaction only removes replaced records and old tombstones",
                        self.may_be_removed(offset, &successors, *decision),
                        "offset {offset} was missing in {offsets:?} under {decision:?}"
                    ),
                }
            }
            check!("offsets rise", records.next().is_none(), "a read of {offsets:?} is out of order");
        }
        for (end, table) in &self.tables {
            let mut expected = ReaderTable::new();
            self.log.range(..end).for_each(|(_, record)| apply(&mut expected, record));
            let wrong = table.keys().chain(expected.keys()).find(|key| table.get(key) != expected.get(key));
            check!(
                "a deleted key never comes back",
                wrong.is_none(),
                "at offset {end}, a reader has a wrong {wrong:?}"
            );
        }
    }
}
