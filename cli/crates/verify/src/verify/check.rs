//! Checks the history of a run against the guarantees of a hypercube. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::history::{History, PartitionKey, PlainAck, ReadRecord, RecordId, SubscriptionLog};

/// Maximum number of violations that are described; further ones are only counted.
const EXAMPLES_MAX: usize = 20;

/// Number of violations of each guarantee.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Violations {
    /// Acknowledged records that are missing.
    pub lost: u64,
    /// Records at another offset than acknowledged, or offsets that were acknowledged twice.
    pub misplaced: u64,
    /// Records that are stored more than once.
    pub duplicated: u64,
    /// Records stored after a later one of the same producer.
    pub reordered: u64,
    /// Missing records of a producer that has later records, acknowledged or not.
    pub skipped: u64,
    /// Records that were never published.
    pub foreign: u64,
    /// Offsets that are not the previous one plus 1.
    pub gaps: u64,
    /// Records that a subscription did not deliver.
    pub undelivered: u64,
    /// Records that a subscription delivered at the wrong position.
    pub misdelivered: u64,
    /// Records that changed or disappeared after they were read.
    pub changed: u64,
    /// Replicas that differ from the others.
    pub diverged: u64,
    /// Partitions without any readable replica.
    pub uncompared: u64,
    /// Keys of the compacted topic that lack their latest value, counted for each replica.
    pub wrong_values: u64,
    /// Deleted keys that have a value again, counted for each replica.
    pub resurrected: u64,
    /// Reads by key that missed an acknowledged write.
    pub stale_reads: u64,
    /// Messages of aborted transactions, counted for each reader and replica.
    pub aborted_reads: u64,
    /// Committed transactions without any message.
    pub lost_transactions: u64,
    /// Transactions with only some of their messages.
    pub torn_transactions: u64,
    /// Readers that did not reach the end of a partition with transactions.
    pub stalled_readers: u64,
    /// Descriptions of the first violations.
    pub examples: Vec<String>,
}

impl Violations {
    /// All counts with their names.
    pub fn counts(&self) -> [(&'static str, u64); 19] {
        [
            ("lost", self.lost),
            ("misplaced", self.misplaced),
            ("duplicated", self.duplicated),
            ("reordered", self.reordered),
            ("skipped", self.skipped),
            ("foreign", self.foreign),
            ("offset gaps", self.gaps),
            ("not delivered", self.undelivered),
            ("wrongly delivered", self.misdelivered),
            ("changed", self.changed),
            ("different replicas", self.diverged),
            ("unchecked partitions", self.uncompared),
            ("wrong values", self.wrong_values),
            ("deleted keys that came back", self.resurrected),
            ("stale reads by key", self.stale_reads),
            ("aborted reads", self.aborted_reads),
            ("lost transactions", self.lost_transactions),
            ("torn transactions", self.torn_transactions),
            ("stalled readers", self.stalled_readers),
        ]
    }

    pub fn total(&self) -> u64 {
        self.counts().iter().map(|(_, count)| count).sum()
    }

    pub fn example(&mut self, text: impl FnOnce() -> String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }
}

/// Checks all guarantees.
pub fn check(history: &History) -> Violations {
    let mut violations = Violations::default();
    let offsets = check_stored(history, &mut violations);
    check_acknowledged(history, &offsets, &mut violations);
    for (producer, acks) in &history.plain {
        check_plain(history, *producer, acks, &mut violations);
    }
    for subscription in &history.subscriptions {
        check_subscription(history, subscription, &mut violations);
    }
    check_samples(history, &mut violations);
    check_replicas(history, &mut violations);
    violations
}

/// Checks for gaps, duplicates and reordering. Returns the offset of each record.
fn check_stored(history: &History, violations: &mut Violations) -> BTreeMap<(PartitionKey, RecordId), u64> {
    let mut offsets = BTreeMap::new();
    // Record numbers start at 0 in each partition, so the partition is part of the key.
    for (&key, stored) in &history.stored {
        let mut numbers: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
        for (expected, &ReadRecord { offset, id }) in (0u64..).zip(stored) {
            if offset != expected {
                violations.gaps += 1;
                violations.example(|| format!("{key}: offset {offset} instead of {expected}"));
            }
            let Some(id) = id else {
                violations.foreign += 1;
                violations.example(|| format!("{key}: the record at offset {offset} was never published"));
                continue;
            };
            let first = *offsets.entry((key, id)).or_insert(offset);
            if first != offset {
                violations.duplicated += 1;
                violations
                    .example(|| format!("{key}: record {id} is stored at offsets {first} and {offset}"));
                continue;
            }
            if history.plain.contains_key(&id.producer) {
                continue;
            }
            let (count, highest) = numbers.entry(id.producer).or_default();
            if *count > 0 && id.number < *highest {
                violations.reordered += 1;
                let highest = *highest;
                violations.example(|| {
                    format!("{key}: record {id} at offset {offset} is stored after number {highest}")
                });
            }
            (*count, *highest) = (*count + 1, id.number.max(*highest));
        }
        for (producer, (count, highest)) in numbers {
            let missing = (highest + 1).saturating_sub(count);
            if missing > 0 {
                violations.skipped += missing;
                violations.example(|| {
                    format!(
                        "{key}: {missing} records of producer {producer} before number {highest} are missing"
                    )
                });
            }
        }
    }
    offsets
}

/// Checks that every acknowledged record is stored at its acknowledged offset.
fn check_acknowledged(
    history: &History,
    offsets: &BTreeMap<(PartitionKey, RecordId), u64>,
    violations: &mut Violations,
) {
    let mut acknowledged = BTreeSet::new();
    for acked in &history.acked {
        let (key, id, offset) = (acked.key, acked.id, acked.offset);
        let stored = offsets.get(&(key, id));
        if stored.is_none() {
            violations.lost += 1;
            let place = offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
            violations.example(|| format!("{key}: record {id}, acknowledged{place}, is missing"));
        }
        let Some(offset) = offset else { continue };
        if let Some(at) = stored.filter(|at| **at != offset) {
            violations.misplaced += 1;
            violations.example(|| format!("{key}: record {id}, acknowledged at offset {offset}, is at {at}"));
        }
        if !acknowledged.insert((key, offset)) {
            violations.misplaced += 1;
            violations
                .example(|| format!("{key}: offset {offset} was acknowledged twice, also for record {id}"));
        }
    }
}

/// Checks a producer without idempotence, which may leave records out. Those that one peer has acknowledged are stored in their
/// order. Records on different connections have no order, and neither have repeated ones.
fn check_plain(history: &History, producer: u32, acks: &[PlainAck], violations: &mut Violations) {
    let mut acks = acks.to_vec();
    acks.sort_by_key(|ack| ack.offset);
    let mut previous = BTreeMap::new();
    for PlainAck { key, offset, broker, repeatable_below } in acks {
        let stored = history.stored.get(&key).and_then(|stored| stored.get(usize::try_from(offset).ok()?));
        let Some(id) = stored.and_then(|record| record.id).filter(|id| id.producer == producer) else {
            violations.lost += 1;
            violations.example(|| format!("{key}: offset {offset} lacks the record of producer {producer}"));
            continue;
        };
        if id.number >= repeatable_below
            && let Some(before) = previous.insert(broker, id.number).filter(|before| *before >= id.number)
        {
            violations.reordered += 1;
            violations.example(|| {
                format!("{key}: record {id} at offset {offset} is stored after number {before}; both went to peer {broker}")
            });
        }
    }
}

/// Checks that a subscription delivered every record once and in order. It started before the first publish.
fn check_subscription(history: &History, subscription: &SubscriptionLog, violations: &mut Violations) {
    for (&key, delivered) in &subscription.records {
        let stored = history.stored.get(&key).map_or(&[][..], Vec::as_slice);
        let mut wrong = 0;
        for (at, record) in delivered.iter().enumerate() {
            if stored.get(at) != Some(record) {
                wrong += 1;
                if wrong == 1 {
                    let offset = record.offset;
                    violations.example(|| {
                        format!(
                            "{key}: {} delivered a wrong record at position {at} (offset {offset})",
                            subscription.name
                        )
                    });
                }
            }
        }
        violations.misdelivered += wrong;
        let missing = stored.len().saturating_sub(delivered.len()) as u64;
        if missing > 0 {
            violations.undelivered += missing;
            violations.example(|| {
                format!("{key}: {} did not deliver the last {missing} records", subscription.name)
            });
        }
    }
}

/// Checks that records which were read during the run are still stored.
fn check_samples(history: &History, violations: &mut Violations) {
    for (key, sample) in &history.samples {
        let stored = history.stored.get(key).map_or(&[][..], Vec::as_slice);
        let at = usize::try_from(sample.offset).ok().and_then(|offset| stored.get(offset));
        if at != Some(sample) {
            violations.changed += 1;
            violations.example(|| {
                format!("{key}: the record at offset {} changed after it was read", sample.offset)
            });
        }
    }
}

/// Checks that all replicas are equal.
fn check_replicas(history: &History, violations: &mut Violations) {
    for (key, reference) in &history.reference {
        let replicas = history.replicas.get(key).map_or(&[][..], Vec::as_slice);
        if replicas.is_empty() {
            violations.uncompared += 1;
            violations.example(|| format!("{key}: no replica could be read"));
        }
        for replica in replicas
            .iter()
            .filter(|replica| (replica.records, replica.checksum) != (reference.records, reference.checksum))
        {
            violations.diverged += 1;
            violations.example(|| {
                format!(
                    "{key}: replica {} has {} records (checksum {:016x}) instead of {} ({:016x})",
                    replica.label, replica.records, replica.checksum, reference.records, reference.checksum
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::history::{AckedRecord, ReplicaDigest};
    use super::*;

    const KEY: PartitionKey = PartitionKey { topic: 0, partition: 1 };

    fn id(number: u64) -> RecordId {
        RecordId { producer: 1, number }
    }

    fn digest(label: &str, records: u64) -> ReplicaDigest {
        ReplicaDigest { label: label.into(), records, checksum: records * 31 }
    }

    /// A history without violations: all records are acknowledged, delivered and replicated.
    fn valid_history(numbers: &[u64]) -> History {
        let seen: Vec<ReadRecord> =
            (0..).zip(numbers).map(|(offset, number)| ReadRecord { offset, id: Some(id(*number)) }).collect();
        let acked = (0..).zip(numbers).map(|(offset, number)| AckedRecord {
            id: id(*number),
            key: KEY,
            offset: Some(offset),
        });
        let records = seen.len() as u64;
        History {
            acked: acked.collect(),
            plain: BTreeMap::new(),
            stored: BTreeMap::from([(KEY, seen.clone())]),
            reference: BTreeMap::from([(KEY, digest("any", records))]),
            subscriptions: vec![SubscriptionLog {
                name: "live".into(),
                records: BTreeMap::from([(KEY, seen.clone())]),
            }],
            samples: seen.iter().map(|seen| (KEY, *seen)).collect(),
            replicas: BTreeMap::from([(KEY, vec![digest("00", records), digest("01", records)])]),
        }
    }

    fn stored(history: &mut History) -> &mut Vec<ReadRecord> {
        history.stored.get_mut(&KEY).unwrap()
    }

    #[track_caller]
    fn assert_only(history: &History, name: &str, count: u64) {
        let violations = check(history);
        for (other, found) in violations.counts() {
            assert_eq!(found, if other == name { count } else { 0 }, "{other}: {violations:?}");
        }
        assert!(!violations.examples.is_empty());
    }

    #[test]
    fn unacknowledged_records_may_be_stored() {
        let mut history = valid_history(&[0, 1, 2, 3]);
        history.acked.remove(2);
        let violations = check(&history);
        assert_eq!((violations.total(), violations.examples.len()), (0, 0), "{violations:?}");
    }

    #[test]
    fn a_missing_last_record_is_lost() {
        let mut history = valid_history(&[0, 1, 2]);
        history.acked.push(AckedRecord { id: id(3), key: KEY, offset: Some(3) });
        assert_only(&history, "lost", 1);
    }

    #[test]
    fn a_record_that_was_acknowledged_without_an_offset_must_be_stored() {
        let mut history = valid_history(&[0, 1, 2]);
        history.acked[1].offset = None;
        assert_eq!(check(&history).total(), 0);
        history.acked.push(AckedRecord { id: id(3), key: KEY, offset: None });
        assert_only(&history, "lost", 1);
    }

    #[test]
    fn a_missing_unacknowledged_record_is_skipped() {
        let mut history = valid_history(&[0, 1, 3, 4]);
        history.acked.clear();
        assert_only(&history, "skipped", 1);
    }

    #[test]
    fn a_duplicate_is_found() {
        let mut history = valid_history(&[0, 1, 2]);
        let again = ReadRecord { offset: 3, id: Some(id(1)) };
        stored(&mut history).push(again);
        history.subscriptions[0].records.get_mut(&KEY).unwrap().push(again);
        assert_only(&history, "duplicated", 1);
    }

    #[test]
    fn reordering_is_found() {
        assert_only(&valid_history(&[0, 2, 1, 3]), "reordered", 1);
    }

    #[test]
    fn a_producer_without_idempotence_keeps_its_order_at_each_peer() {
        let history = |numbers: &[u64], brokers: &[i32]| {
            let ack = |(offset, &broker)| PlainAck { key: KEY, offset, broker, repeatable_below: 0 };
            let acks = (0..).zip(brokers).map(ack);
            History {
                acked: Vec::new(),
                plain: BTreeMap::from([(1, acks.collect())]),
                ..valid_history(numbers)
            }
        };
        assert_eq!(check(&history(&[0, 5, 3, 6], &[0, 1, 0, 1])).total(), 0);
        assert_only(&history(&[0, 5, 3, 6], &[0, 0, 0, 0]), "reordered", 1);
        for (repeatable_below, reordered) in [(3, 1), (4, 0)] {
            let mut repeated = history(&[0, 5, 3, 6], &[0, 0, 0, 0]);
            repeated.plain.get_mut(&1).unwrap()[2].repeatable_below = repeatable_below;
            assert_eq!(check(&repeated).total(), reordered);
        }
        assert_only(&history(&[0, 1], &[0, 0, 0]), "lost", 1);
        assert_only(&history(&[0, 1, 1], &[0, 0]), "duplicated", 1);
    }

    #[test]
    fn a_record_at_another_offset_is_misplaced() {
        let mut history = valid_history(&[0, 1]);
        history.acked[1].offset = Some(5);
        assert_only(&history, "misplaced", 1);
        history.acked[1].offset = Some(0);
        assert_only(&history, "misplaced", 2);
    }

    #[test]
    fn an_offset_gap_is_found() {
        let mut history = valid_history(&[0, 1, 2]);
        stored(&mut history)[2].offset = 3;
        assert_eq!(check(&history).gaps, 1);
    }

    #[test]
    fn an_unpublished_record_is_found() {
        let mut history = valid_history(&[0, 1]);
        let foreign = ReadRecord { offset: 2, id: None };
        stored(&mut history).push(foreign);
        history.subscriptions[0].records.get_mut(&KEY).unwrap().push(foreign);
        assert_only(&history, "foreign", 1);
    }

    #[test]
    fn missing_repeated_and_reordered_deliveries_are_found() {
        let mut short = valid_history(&[0, 1, 2]);
        short.subscriptions[0].records.get_mut(&KEY).unwrap().pop();
        assert_only(&short, "not delivered", 1);
        let mut repeating = valid_history(&[0, 1, 2]);
        let seen = repeating.subscriptions[0].records.get_mut(&KEY).unwrap();
        seen.insert(1, seen[0]);
        assert_eq!(check(&repeating).misdelivered, 3);
        let mut reordering = valid_history(&[0, 1, 2]);
        reordering.subscriptions[0].records.get_mut(&KEY).unwrap().swap(0, 1);
        assert_only(&reordering, "wrongly delivered", 2);
    }

    #[test]
    fn a_record_that_changed_after_a_read_is_found() {
        let mut history = valid_history(&[0, 1, 2]);
        history.samples.push((KEY, ReadRecord { offset: 1, id: Some(id(9)) }));
        history.samples.push((KEY, ReadRecord { offset: 7, id: Some(id(7)) }));
        assert_only(&history, "changed", 2);
    }

    #[test]
    fn different_and_missing_replicas_are_found() {
        let mut history = valid_history(&[0, 1]);
        history.replicas.get_mut(&KEY).unwrap()[1].checksum += 1;
        assert_only(&history, "different replicas", 1);
        history.replicas.clear();
        assert_only(&history, "unchecked partitions", 1);
    }

    #[test]
    fn equal_record_ids_in_other_partitions_are_no_duplicates() {
        let mut history = valid_history(&[0, 1]);
        let other = PartitionKey { topic: 1, partition: 1 };
        history.stored.insert(other, history.stored[&KEY].clone());
        history
            .acked
            .extend(history.acked.clone().into_iter().map(|acked| AckedRecord { key: other, ..acked }));
        assert_eq!(check(&history).total(), 0);
    }
}
