//! Checks what was read of the compacted topic against what was written. Pure.

use hcube_core::key::Partitioner;

use super::history::{FinalTables, KeyHistory, KeyId, KeyRead, KeyTable, KeyValue, KeyWrites, key_name};
use crate::verify::check::Violations;

/// Checks that each read by key saw the last write that was acknowledged before it, or a later one.
pub fn check_reads(history: &KeyHistory, violations: &mut Violations) {
    for read in &history.reads {
        let writes = &history.keys[read.key];
        if !is_possible(writes, read) {
            violations.stale_reads += 1;
            violations.example(|| describe("a read by key", writes, read));
        }
    }
}

/// Checks that each table has the last acknowledged write of each key, or a later one, and that the replicas agree.
pub fn check_tables(history: &KeyHistory, tables: &FinalTables, violations: &mut Violations) {
    let partitions = u16::try_from(tables.replicas.len()).unwrap_or(u16::MAX);
    let all = 0..history.keys.len();
    check_table(history, &tables.listed, &all.clone().collect::<Vec<_>>(), violations);
    for (&partition, replicas) in &tables.replicas {
        let is_here = |key: &KeyId| partition_of(*key, partitions) == partition;
        let keys: Vec<KeyId> = all.clone().filter(is_here).collect();
        let Some(first) = replicas.first() else {
            violations.uncompared += 1;
            violations.example(|| format!("partition {partition} of the compacted topic has no replica"));
            continue;
        };
        for table in replicas {
            check_table(history, table, &keys, violations);
            if let Some(&key) = keys.iter().find(|key| table.get(**key) != first.get(**key)) {
                violations.diverged += 1;
                violations.example(|| {
                    let has = |table: &KeyTable| format!("{} in {}", table.get(key), table.source);
                    format!("{} has {}, but {}", key_name(key), has(table), has(first))
                });
            }
        }
    }
}

fn partition_of(key: KeyId, partitions: u16) -> u16 {
    Partitioner::default().partition(key_name(key).as_bytes(), partitions)
}

/// `keys` are those that belong into the table, in ascending order.
fn check_table(history: &KeyHistory, table: &KeyTable, keys: &[KeyId], violations: &mut Violations) {
    let others = table.values.keys().filter(|key| keys.binary_search(key).is_err());
    if let foreign @ 1.. = table.foreign + others.count() as u64 {
        violations.foreign += foreign;
        violations.example(|| format!("{} has keys that were never published to it", table.source));
    }
    for &key in keys {
        let writes = &history.keys[key];
        let read = KeyRead {
            key,
            acknowledged: writes.acknowledged,
            sent: writes.values.len(),
            value: table.get(key),
        };
        if is_possible(writes, &read) {
            continue;
        }
        match (writes.after(writes.acknowledged), read.value) {
            (KeyValue::Absent, KeyValue::Set(_)) => violations.resurrected += 1,
            _ => violations.wrong_values += 1,
        }
        violations.example(|| describe(&table.source, writes, &read));
    }
}

fn is_possible(writes: &KeyWrites, read: &KeyRead) -> bool {
    (read.acknowledged..=read.sent).any(|count| writes.after(count) == read.value)
}

fn describe(source: &str, writes: &KeyWrites, read: &KeyRead) -> String {
    let KeyRead { key, acknowledged, value, .. } = *read;
    let expected = writes.after(acknowledged);
    format!(
        "{source} has {value} for {}, but {acknowledged} acknowledged writes left {expected}",
        key_name(key)
    )
}

#[cfg(test)]
mod tests {
    use KeyValue::{Absent, Foreign, Set};

    use super::*;

    /// One key. `s` sets it and `d` deletes it; `?` at the end means that the last write has an unknown outcome.
    fn history(writes: &str) -> KeyHistory {
        let mut key = KeyWrites::default();
        for write in writes.trim_end_matches('?').chars() {
            key.send(write == 'd');
        }
        key.acknowledged = key.values.len() - usize::from(writes.ends_with('?'));
        KeyHistory { keys: vec![key], reads: Vec::new() }
    }

    fn table(value: KeyValue) -> KeyTable {
        KeyTable { values: [(0, value)].into(), ..KeyTable::default() }
    }

    /// One partition, whose list agrees with its first replica.
    fn tables(replicas: &[KeyValue]) -> FinalTables {
        let listed = table(replicas[0]);
        FinalTables {
            replicas: [(0, replicas.iter().copied().map(table).collect())].into(),
            listed,
            offsets: 0,
        }
    }

    fn counts(history: &KeyHistory, tables: &FinalTables) -> Vec<(&'static str, u64)> {
        let mut violations = Violations::default();
        check_tables(history, tables, &mut violations);
        assert_eq!(violations.examples.is_empty(), violations.total() == 0);
        violations.counts().into_iter().filter(|(_, count)| *count > 0).collect()
    }

    #[test]
    fn a_table_may_have_the_last_acknowledged_write_or_an_unknown_one() {
        for (writes, value) in [
            ("ss", Set(1)),
            ("sd", Absent),
            ("sds", Set(2)),
            ("s?", Absent),
            ("s?", Set(0)),
            ("sd?", Set(0)),
            ("sd?", Absent),
            ("sds?", Absent),
            ("sds?", Set(2)),
        ] {
            assert_eq!(counts(&history(writes), &tables(&[value; 3])), [], "{writes}: {value}");
        }
    }

    #[test]
    fn a_deleted_key_that_comes_back_on_one_replica_is_found() {
        for writes in ["sd", "sds?", "sdd?"] {
            let found = counts(&history(writes), &tables(&[Absent, Absent, Set(0)]));
            assert_eq!(found, [("different replicas", 1), ("deleted keys that came back", 1)], "{writes}");
        }
    }

    #[test]
    fn old_lost_and_foreign_values_are_found_even_if_all_replicas_agree() {
        for (writes, value) in [
            ("ss", Set(0)),
            ("ss", Absent),
            ("ss?", Absent),
            ("ssd?", Set(0)),
            ("s", Set(1)),
            ("sd", Foreign),
        ] {
            let found = counts(&history(writes), &tables(&[value; 3]));
            assert_eq!(found, [("wrong values", 4)], "{writes}: {value} in the list and three replicas");
        }
    }

    #[test]
    fn an_unknown_write_has_the_same_outcome_on_all_replicas() {
        assert_eq!(counts(&history("sd?"), &tables(&[Absent, Set(0)])), [("different replicas", 1)]);
    }

    #[test]
    fn keys_in_other_partitions_and_partitions_without_replicas_are_found() {
        let own = partition_of(0, 2);
        let mut tables = tables(&[Set(0)]);
        tables.replicas = [(own, Vec::new()), (1 - own, vec![table(Set(0))])].into();
        assert_eq!(counts(&history("s"), &tables), [("foreign", 1), ("unchecked partitions", 1)]);
    }

    #[test]
    fn a_read_sees_the_writes_between_its_request_and_its_response() {
        for (acknowledged, sent, value, is_stale) in [
            (0, 1, Absent, false),
            (1, 1, Set(0), false),
            (1, 3, Set(1), false),
            (1, 3, Absent, false),
            (1, 2, Absent, true),
            (2, 2, Set(0), true),
            (3, 3, Set(1), true),
            (3, 3, Set(3), true),
            (4, 4, Absent, true),
            (0, 4, Foreign, true),
        ] {
            let read = KeyRead { key: 0, acknowledged, sent, value };
            let mut violations = Violations::default();
            check_reads(&KeyHistory { reads: vec![read], ..history("ssds") }, &mut violations);
            assert_eq!(
                (violations.stale_reads, violations.total()),
                (is_stale.into(), is_stale.into()),
                "{read:?}"
            );
        }
    }
}
