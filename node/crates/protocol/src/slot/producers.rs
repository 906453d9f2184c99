//! Deduplication of batches by producer ID, epoch and sequence number.

use std::collections::btree_map::{BTreeMap, Entry};
use std::collections::{BTreeSet, VecDeque};

use hcube_core::ids::ProducerId;
use hcube_core::limits;
use hcube_core::record::{Batch, BatchProducer};
use serde::{Deserialize, Serialize};

/// A stored batch, for the detection of duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchMetadata {
    /// Sequence number of the first record.
    pub sequence: u64,
    pub records: u32,
    pub base_offset: u64,
    pub timestamp_ms: u64,
}

/// The last batch of a producer in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerView {
    pub id: ProducerId,
    pub epoch: u32,
    pub last: BatchMetadata,
}

/// The latest epoch and batches of one producer in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerState {
    epoch: u32,
    /// The last batches, oldest first; at most [`limits::DEDUPLICATION_BATCHES`].
    batches: VecDeque<BatchMetadata>,
}

/// Result of the sequence check of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The batch may be appended.
    New,
    /// The batch is already stored.
    Duplicate(BatchMetadata),
    Refused(SequenceError),
}

/// Why a batch does not follow the previous ones of its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceError {
    /// Records before the batch are missing.
    Gap { expected: u64 },
    /// The sequence number was used before, but the batch is too old to detect a duplicate.
    TooOld,
    /// A newer registration of the same publisher is active, with this epoch.
    Fenced { epoch: u32 },
    /// The producer is unknown or expired, and its sequence does not start at 0.
    UnknownProducer,
}

/// Compares epochs. They wrap around (serial number arithmetic, RFC 1982), so that every epoch has a later one.
pub fn is_later_epoch(epoch: u32, than: u32) -> bool {
    epoch != than && epoch.wrapping_sub(than) < 1 << 31
}

impl ProducerState {
    pub fn first(producer: BatchProducer, batch: BatchMetadata) -> Self {
        Self { epoch: producer.epoch, batches: VecDeque::from([batch]) }
    }

    /// Checks whether a batch follows the previous ones.
    pub fn admit(state: Option<&Self>, batch: &Batch) -> Admission {
        let (producer, records) = (batch.producer(), batch.records_count());
        let first = |error| if producer.sequence == 0 { Admission::New } else { Admission::Refused(error) };
        let Some(state) = state else { return first(SequenceError::UnknownProducer) };
        if is_later_epoch(producer.epoch, state.epoch) {
            // A new registration starts at sequence 0.
            return first(SequenceError::Gap { expected: 0 });
        }
        if producer.epoch != state.epoch {
            return Admission::Refused(SequenceError::Fenced { epoch: state.epoch });
        }
        let is_same =
            |batch: &&BatchMetadata| (batch.sequence, batch.records) == (producer.sequence, records);
        if let Some(original) = state.batches.iter().find(is_same) {
            return Admission::Duplicate(*original);
        }
        let after = |last: &BatchMetadata| batch.sequence_after(last.sequence, last.records);
        let expected = state.batches.back().map_or(0, after);
        match producer.sequence.cmp(&expected) {
            std::cmp::Ordering::Equal => Admission::New,
            std::cmp::Ordering::Greater => Admission::Refused(SequenceError::Gap { expected }),
            std::cmp::Ordering::Less => Admission::Refused(SequenceError::TooOld),
        }
    }

    /// Adds an admitted batch.
    pub fn add_batch(&mut self, producer: BatchProducer, batch: BatchMetadata) {
        if producer.epoch != self.epoch {
            self.epoch = producer.epoch;
            self.batches.clear();
        }
        self.batches.push_back(batch);
        if self.batches.len() > limits::DEDUPLICATION_BATCHES {
            self.batches.pop_front();
        }
    }

    pub fn last(&self) -> Option<&BatchMetadata> {
        self.batches.back()
    }

    fn last_timestamp_ms(&self) -> u64 {
        self.last().map_or(0, |last| last.timestamp_ms)
    }
}

/// All producers of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Producers(BTreeMap<ProducerId, ProducerState>);

impl Producers {
    pub fn get(&self, id: ProducerId) -> Option<&ProducerState> {
        self.0.get(&id)
    }

    /// Adds an admitted batch.
    pub fn add_batch(&mut self, producer: BatchProducer, batch: BatchMetadata) {
        if producer.id == ProducerId::NONE {
            return;
        }
        match self.0.entry(producer.id) {
            Entry::Occupied(mut state) => state.get_mut().add_batch(producer, batch),
            Entry::Vacant(entry) => _ = entry.insert(ProducerState::first(producer, batch)),
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The timestamp of each producer's last batch.
    pub fn last_timestamps_ms(&self) -> impl Iterator<Item = u64> {
        self.0.values().map(ProducerState::last_timestamp_ms)
    }

    /// Lowers all later timestamps to this one.
    pub fn limit_timestamps(&mut self, timestamp_ms: u64) {
        for batch in self.0.values_mut().flat_map(|state| &mut state.batches) {
            batch.timestamp_ms = batch.timestamp_ms.min(timestamp_ms);
        }
    }

    /// Removes the producers whose last batch is older than this timestamp, except for some.
    pub fn expire(&mut self, timestamp_ms: u64, kept: &BTreeSet<ProducerId>) {
        self.0.retain(|id, state| state.last_timestamp_ms() >= timestamp_ms || kept.contains(id));
    }

    pub fn views(&self) -> impl Iterator<Item = ProducerView> {
        self.0.iter().filter_map(|(id, state)| {
            Some(ProducerView { id: *id, epoch: state.epoch, last: *state.last()? })
        })
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::record::Record;

    use super::*;

    fn producer(epoch: u32, sequence: u64) -> BatchProducer {
        BatchProducer { id: ProducerId(1), epoch, sequence }
    }

    fn metadata(sequence: u64, records: u32, base_offset: u64) -> BatchMetadata {
        BatchMetadata { sequence, records, base_offset, timestamp_ms: base_offset }
    }

    fn after(batches: &[(u64, u32)]) -> Producers {
        let mut producers = Producers::default();
        for (sequence, records) in batches {
            producers.add_batch(producer(1, *sequence), metadata(*sequence, *records, 100 + sequence));
        }
        producers
    }

    fn admit(producers: &Producers, producer: BatchProducer, records: usize) -> Admission {
        let batch = Batch::build(producer, &vec![Record::default(); records]).unwrap();
        ProducerState::admit(producers.get(producer.id), &batch)
    }

    #[test]
    fn sequences_are_consecutive() {
        let producers = after(&[(0, 2), (2, 3)]);
        assert_eq!(admit(&producers, producer(1, 5), 1), Admission::New);
        assert_eq!(
            admit(&producers, producer(1, 6), 1),
            Admission::Refused(SequenceError::Gap { expected: 5 })
        );
        assert_eq!(admit(&producers, producer(1, 2), 3), Admission::Duplicate(metadata(2, 3, 102)));
        assert_eq!(admit(&producers, producer(1, 3), 2), Admission::Refused(SequenceError::TooOld));
    }

    #[test]
    fn a_newer_epoch_fences_older_ones_and_restarts_the_sequence() {
        let producers = after(&[(0, 2)]);
        assert_eq!(
            admit(&producers, producer(0, 2), 1),
            Admission::Refused(SequenceError::Fenced { epoch: 1 })
        );
        assert_eq!(
            admit(&producers, producer(2, 2), 1),
            Admission::Refused(SequenceError::Gap { expected: 0 })
        );
        assert_eq!(admit(&producers, producer(2, 0), 1), Admission::New);
        // Epochs wrap around: the largest comes before 0.
        assert_eq!(
            admit(&producers, producer(u32::MAX, 0), 1),
            Admission::Refused(SequenceError::Fenced { epoch: 1 })
        );
    }

    #[test]
    fn an_unknown_producer_starts_at_sequence_zero() {
        let none = Producers::default();
        assert_eq!(admit(&none, producer(1, 0), 1), Admission::New);
        assert_eq!(admit(&none, producer(1, 4), 1), Admission::Refused(SequenceError::UnknownProducer));
    }

    #[test]
    fn only_retries_of_the_last_batches_are_detected() {
        let producers = after(&[(0, 1), (1, 1), (2, 1), (3, 1), (4, 1), (5, 1)]);
        assert_eq!(admit(&producers, producer(1, 0), 1), Admission::Refused(SequenceError::TooOld));
        assert_eq!(admit(&producers, producer(1, 1), 1), Admission::Duplicate(metadata(1, 1, 101)));
    }

    #[test]
    fn every_epoch_has_a_later_one() {
        for epoch in [0, 7, (1 << 31) - 1, 1 << 31, u32::MAX] {
            let next = epoch.wrapping_add(1);
            assert!(
                is_later_epoch(next, epoch) && !is_later_epoch(epoch, next) && !is_later_epoch(epoch, epoch)
            );
        }
    }
}
