//! Orders the offsets that transactions hold among the other changes of their groups: the later request wins.
//!
//! A slot cannot read the entries of a group. So from [`ORDERED_OFFSETS`](hcube_core::feature::ORDERED_OFFSETS) on, a header names the
//! offsets that a record changes. Its append removes them from the headers of earlier held records with the same key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::ids::TopicId;
use hcube_core::record::{Batch, BatchProducer, Record};
use serde::{Deserialize, Serialize};

use crate::PartitionId;

const HEADER: &str = "hcube.offsets";

/// The offsets that a record commits or deletes. Encoded with postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedOffsets {
    pub is_all: bool,
    pub topics: BTreeSet<TopicId>,
    pub partitions: BTreeSet<PartitionId>,
    /// The process that has received a commit, and a number that rises there. A repeated request may arrive after a later one.
    pub order: Option<(u32, u64)>,
    /// The log entry that has held the record. The maximum if there is none.
    pub held_index: u64,
}

impl Default for ChangedOffsets {
    fn default() -> Self {
        Self {
            is_all: false,
            topics: BTreeSet::new(),
            partitions: BTreeSet::new(),
            order: None,
            held_index: u64::MAX,
        }
    }
}

impl ChangedOffsets {
    pub fn of(record: &Record) -> Option<Self> {
        postcard::from_bytes(&record.headers.iter().find(|(name, _)| name == HEADER)?.1).ok()
    }

    /// Replaces the headers of a record.
    pub fn write(&self, record: &mut Record) {
        let value = postcard::to_extend(self, Vec::new()).expect("offsets can be encoded");
        record.headers = vec![(HEADER.to_owned(), value.into())];
    }

    fn remove_from(&self, held: &mut Self) {
        let is_late =
            self.order.zip(held.order).is_some_and(|(own, other)| own.0 == other.0 && own.1 < other.1);
        if is_late || self.held_index < held.held_index {
            return;
        }
        held.partitions = &held.partitions - &self.partitions;
        held.partitions.retain(|(topic, _)| !self.is_all && !self.topics.contains(topic));
    }
}

/// The changes in a batch, by group.
#[derive(Debug)]
pub struct OffsetChanges(BTreeMap<Option<Bytes>, Vec<ChangedOffsets>>);

impl OffsetChanges {
    pub fn of(batch: &Batch) -> Self {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for record in batch.each_record().flatten() {
            if let Some(changed) = ChangedOffsets::of(&record) {
                groups.entry(record.key).or_default().push(changed);
            }
        }
        Self(groups)
    }

    /// Removes the offsets that these changes replace from held batches, and the records that have no others.
    pub fn remove_from(&self, held: &mut Vec<Bytes>) {
        if self.0.is_empty() {
            return;
        }
        held.retain_mut(|batch| {
            let mut records = held_records(batch);
            let mut has_changed = false;
            records.retain_mut(|record| {
                let Some(changes) = self.0.get(&record.key) else { return true };
                let Some(mut offsets) = ChangedOffsets::of(record) else { return true };
                let before = offsets.partitions.len();
                changes.iter().for_each(|change| change.remove_from(&mut offsets));
                if offsets.partitions.len() == before {
                    return true;
                }
                has_changed = true;
                offsets.write(record);
                !offsets.partitions.is_empty()
            });
            if has_changed && !records.is_empty() {
                *batch = build(&records).bytes().clone();
            }
            !records.is_empty()
        });
    }
}

/// Adds the batch of the log entry `index` to those that a transaction holds.
pub fn hold(held: &mut Vec<Bytes>, batch: &Bytes, index: u64) {
    let mut records = held_records(batch);
    for record in &mut records {
        if let Some(offsets) = ChangedOffsets::of(record) {
            ChangedOffsets { held_index: index, ..offsets }.write(record);
        }
    }
    let batch = build(&records);
    OffsetChanges::of(&batch).remove_from(held);
    held.push(batch.bytes().clone());
}

/// All held records as one batch. `None` if there are none.
pub fn joined(held: &[Bytes]) -> Option<Batch> {
    (!held.is_empty()).then(|| build(&held.iter().flat_map(held_records).collect::<Vec<_>>()))
}

pub fn held_records(batch: &Bytes) -> Vec<Record> {
    Batch::parse_stored(batch.clone())
        .and_then(|batch| batch.records())
        .expect("the leader has checked held batches")
}

fn build(records: &[Record]) -> Batch {
    Batch::build(BatchProducer::default(), records).expect("the leader has checked the size of held batches")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: TopicId = TopicId(1);

    fn commit(partitions: &[u16]) -> ChangedOffsets {
        ChangedOffsets {
            partitions: partitions.iter().map(|one| (TOPIC, *one)).collect(),
            ..Default::default()
        }
    }

    fn batch(group: &'static str, offsets: &ChangedOffsets) -> Batch {
        let mut record = Record { key: Some(group.into()), ..Record::default() };
        offsets.write(&mut record);
        build(&[record])
    }

    fn partitions(held: &[Bytes]) -> Vec<u16> {
        let offsets = held.iter().flat_map(held_records).map(|record| ChangedOffsets::of(&record).unwrap());
        offsets.flat_map(|offsets| offsets.partitions).map(|(_, partition)| partition).collect()
    }

    #[test]
    fn only_later_changes_of_the_same_offsets_replace_held_ones() {
        for (group, change, left) in [
            ("g", commit(&[1, 2]), &[0][..]),
            ("other", commit(&[1]), &[0, 1]),
            ("g", ChangedOffsets { is_all: true, ..commit(&[]) }, &[]),
            ("g", ChangedOffsets { topics: [TOPIC].into(), ..commit(&[]) }, &[]),
            ("g", ChangedOffsets { topics: [TopicId(2)].into(), ..commit(&[]) }, &[0, 1]),
            ("g", ChangedOffsets { held_index: 6, ..commit(&[1]) }, &[0, 1]),
            ("g", ChangedOffsets { held_index: 8, ..commit(&[1]) }, &[0]),
            ("g", ChangedOffsets { order: Some((1, 4)), ..commit(&[1]) }, &[0, 1]),
            ("g", ChangedOffsets { order: Some((2, 4)), ..commit(&[1]) }, &[0]),
        ] {
            let mut held = Vec::new();
            hold(
                &mut held,
                batch("g", &ChangedOffsets { order: Some((1, 5)), ..commit(&[0, 1]) }).bytes(),
                7,
            );
            OffsetChanges::of(&batch(group, &change)).remove_from(&mut held);
            assert_eq!(partitions(&held), left, "{group} {change:?}");
            assert_eq!(joined(&held).is_none(), left.is_empty());
        }
    }

    #[test]
    fn repeated_offsets_need_no_further_space() {
        let mut held = Vec::new();
        (0..600).for_each(|index| hold(&mut held, batch("g", &commit(&[0, 1])).bytes(), index));
        assert_eq!((held.len(), partitions(&held)), (1, vec![0, 1]));
    }
}
