//! Checks what the readers saw against the outcomes of the transactions. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{FinalReads, TransactionHistory, TransactionOutcome};
use crate::verify::check::Violations;
use crate::verify::history::{PartitionKey, ReadRecord};

pub fn check(history: &TransactionHistory, reads: &FinalReads, violations: &mut Violations) {
    let mut is_complete = true;
    for (key, stored) in &reads.stored {
        let source = format!("the final read of {key} of the transactions");
        check_messages(history, &source, stored, violations);
        is_complete &= check_progress(&source, stored, reads.ends[key], violations);
    }
    // Transactions behind an open one would seem lost.
    if is_complete {
        check_atomicity(history, reads, violations);
    }
    check_commits(history, violations);
    for reader in &reads.readers {
        for (key, records) in &reader.records {
            let source = format!("{} in {key} of the transactions", reader.name);
            check_messages(history, &source, records, violations);
            if is_complete {
                check_reader(reads, &source, *key, records, violations);
            }
        }
    }
}

/// Finds aborted reads, duplicates, and messages that were never published.
fn check_messages(
    history: &TransactionHistory,
    source: &str,
    records: &[ReadRecord],
    violations: &mut Violations,
) {
    let mut seen = BTreeSet::new();
    for &ReadRecord { offset, id } in records {
        let known = id.and_then(|id| Some((id, history.transactions.get(id.producer as usize)?)));
        let Some((id, transaction)) = known.filter(|(id, transaction)| id.number < transaction.messages)
        else {
            violations.foreign += 1;
            violations
                .example(|| format!("{source} has a message at offset {offset} that was never published"));
            continue;
        };
        let kind = transaction.kind;
        if transaction.outcome == TransactionOutcome::Aborted {
            violations.aborted_reads += 1;
            violations.example(|| format!("{source} has {id} of an aborted {kind} at offset {offset}"));
        }
        if !seen.insert(id) {
            violations.duplicated += 1;
            violations.example(|| format!("{source} has {id} ({kind}) again at offset {offset}"));
        }
    }
}

/// Returns whether a reader has reached the last probe.
fn check_progress(source: &str, records: &[ReadRecord], end: u64, violations: &mut Violations) -> bool {
    let next = records.last().map_or(0, |record| record.offset + 1);
    if next < end {
        violations.stalled_readers += 1;
        violations.example(|| format!("{source} stands still at offset {next} of {end}"));
    }
    next >= end
}

/// Finds lost and torn transactions.
fn check_atomicity(history: &TransactionHistory, reads: &FinalReads, violations: &mut Violations) {
    let mut found: BTreeMap<u32, BTreeSet<u64>> = BTreeMap::new();
    let mut settled = BTreeSet::new();
    for (key, stored) in &reads.stored {
        for record in stored {
            let Some(id) = record.id else { continue };
            found.entry(id.producer).or_default().insert(id.number);
            if record.offset < reads.settled[key] {
                settled.insert(id.producer);
            }
        }
    }
    for (number, transaction) in (0u32..).zip(&history.transactions) {
        let count = found.get(&number).map_or(0, BTreeSet::len) as u64;
        let is_committed = transaction.outcome == TransactionOutcome::Committed || transaction.commits > 0;
        if count >= transaction.messages || !(is_committed || settled.contains(&number)) {
            continue;
        }
        if count == 0 {
            violations.lost_transactions += 1;
        } else {
            violations.torn_transactions += 1;
        }
        violations.example(|| {
            format!(
                "transaction {number} ({}) has {count} of {} messages",
                transaction.kind, transaction.messages
            )
        });
    }
}

/// Finds repeated requests that were not recognized as duplicates.
fn check_commits(history: &TransactionHistory, violations: &mut Violations) {
    for (number, transaction) in history.transactions.iter().enumerate().filter(|(_, one)| one.commits > 1) {
        violations.duplicated += 1;
        violations.example(|| format!("transaction {number} was committed {} times", transaction.commits));
    }
}

/// Compares a reader with the final read. This also finds aborted reads of transactions with an unknown outcome.
fn check_reader(
    reads: &FinalReads,
    source: &str,
    key: PartitionKey,
    records: &[ReadRecord],
    violations: &mut Violations,
) {
    let Some(stored) = reads.stored.get(&key) else { return };
    let Some((read, expected)) = records.iter().zip(stored).find(|(read, expected)| read != expected) else {
        check_progress(source, records, reads.ends[&key], violations);
        return;
    };
    violations.misdelivered += 1;
    violations.example(|| {
        let text = |record: &ReadRecord| {
            let id = record.id.map_or_else(|| "a foreign message".to_owned(), |id| id.to_string());
            format!("{id} at offset {}", record.offset)
        };
        format!("{source} has {} instead of {}", text(read), text(expected))
    });
}

#[cfg(test)]
mod tests {
    use TransactionOutcome::{Aborted, Committed, Unknown};

    use super::*;
    use crate::verify::history::{RecordId, SubscriptionLog};

    /// Two partitions, divided by `|`. Each character is an offset: a digit is that message of transaction 0, `p` is a probe.
    fn partitions(text: &str) -> BTreeMap<PartitionKey, Vec<ReadRecord>> {
        let partition = |(partition, text): (u16, &str)| {
            let record = |(offset, character): (u64, char)| {
                let id = match character {
                    'p' => RecordId { producer: 1, number: partition.into() },
                    _ => RecordId { producer: 0, number: character.to_digit(10)?.into() },
                };
                Some(ReadRecord { offset, id: Some(id) })
            };
            (PartitionKey { topic: 0, partition }, (0..).zip(text.chars()).filter_map(record).collect())
        };
        (0..).zip(text.split('|')).map(partition).collect()
    }

    /// A transaction of two messages, and the probes at offset 3. Offset 2 is not settled.
    fn run(outcome: TransactionOutcome, stored: &str, live: &str) -> (TransactionHistory, FinalReads) {
        let mut history = TransactionHistory::default();
        for outcome in [outcome, Committed] {
            let number = history.begin("test", 2);
            history.end(number, outcome);
        }
        let stored = partitions(stored);
        let offsets = |offset| stored.keys().map(|key| (*key, offset)).collect();
        let readers = vec![SubscriptionLog { name: "live".to_owned(), records: partitions(live) }];
        (history, FinalReads { settled: offsets(2), ends: offsets(4), stored, readers })
    }

    fn counts((history, reads): (TransactionHistory, FinalReads)) -> Vec<(&'static str, u64)> {
        let mut violations = Violations::default();
        check(&history, &reads, &mut violations);
        assert_eq!(violations.examples.is_empty(), violations.total() == 0);
        violations.counts().into_iter().filter(|(_, count)| *count > 0).collect()
    }

    const ALL: &str = "0..p|.1.p";
    const NONE: &str = "...p|...p";

    #[test]
    fn all_or_nothing_passes() {
        for (outcome, stored) in [(Committed, ALL), (Aborted, NONE), (Unknown, ALL), (Unknown, NONE)] {
            assert_eq!(counts(run(outcome, stored, stored)), [], "{outcome:?}: {stored}");
        }
    }

    #[test]
    fn aborted_reads_are_found_also_if_only_a_live_reader_has_them() {
        assert_eq!(counts(run(Aborted, ALL, ALL)), [("aborted reads", 4)]);
        assert_eq!(counts(run(Aborted, NONE, "0..p|...p")), [("wrongly delivered", 1), ("aborted reads", 1)]);
        assert_eq!(counts(run(Unknown, NONE, "0..p|...p")), [("wrongly delivered", 1)]);
    }

    #[test]
    fn a_lost_transaction_is_found() {
        assert_eq!(counts(run(Committed, NONE, NONE)), [("lost transactions", 1)]);
    }

    #[test]
    fn a_torn_transaction_is_found_unless_it_began_during_the_final_read() {
        for outcome in [Committed, Unknown] {
            assert_eq!(counts(run(outcome, "0..p|...p", "0..p|...p")), [("torn transactions", 1)]);
        }
        assert_eq!(counts(run(Unknown, "..0p|...p", "..0p|...p")), []);
    }

    #[test]
    fn duplicates_are_found_in_messages_and_in_responses() {
        assert_eq!(counts(run(Committed, "00.p|.1.p", "00.p|.1.p")), [("duplicated", 2)]);
        let (mut history, reads) = run(Committed, ALL, ALL);
        history.get_mut(0).commits = 2;
        assert_eq!(counts((history, reads)), [("duplicated", 1)]);
    }

    #[test]
    fn readers_that_stand_still_are_found_and_nothing_counts_as_lost() {
        assert_eq!(counts(run(Committed, ALL, "0|.1.p")), [("stalled readers", 1)]);
        assert_eq!(counts(run(Committed, "|.1.p", "|.1.p")), [("stalled readers", 1)]);
    }

    #[test]
    fn skipped_and_foreign_messages_are_found() {
        assert_eq!(counts(run(Committed, ALL, "...p|.1.p")), [("wrongly delivered", 1)]);
        assert_eq!(counts(run(Committed, "07.p|.1.p", "07.p|.1.p")), [("foreign", 2)]);
    }
}
