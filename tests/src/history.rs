//! Compares acknowledged messages with the stored ones. Shares no code with hcube.

use std::collections::{BTreeMap, BTreeSet};

/// An acknowledged message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acked {
    pub partition: u16,
    pub offset: u64,
    /// The value, see [`value`].
    pub value: String,
}

/// A stored message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMessage {
    pub offset: u64,
    pub value: String,
    pub key: Option<String>,
}

/// All messages of a topic by partition, in the order in which they were read.
pub type Reading = BTreeMap<u16, Vec<StoredMessage>>;

/// The value of a publisher's n-th message, unique within a test.
pub fn value(publisher: &str, number: u64) -> String {
    format!("{publisher}#{number}")
}

/// The inverse of [`value`].
fn parse(value: &str) -> Option<(&str, u64)> {
    let (publisher, number) = value.rsplit_once('#')?;
    Some((publisher, number.parse().ok()?))
}

/// Lists all violations of these rules:
/// - Offsets are dense and start at 0.
/// - Each acknowledged message is stored at its acknowledged offset.
/// - No value is stored twice, acknowledged or not.
/// - Within a partition, the messages of each publisher are in the order of their numbers.
pub fn violations(acked: &[Acked], reading: &Reading) -> Vec<String> {
    let mut violations = Vec::new();
    let mut seen: BTreeMap<&str, (u16, u64)> = BTreeMap::new();
    for (&partition, messages) in reading {
        let mut last: BTreeMap<&str, u64> = BTreeMap::new();
        for (expected, message) in (0u64..).zip(messages) {
            let StoredMessage { offset, value, .. } = message;
            let here = format!("partition {partition}, offset {offset}");
            if *offset != expected {
                violations.push(format!("{here}: expected offset {expected}"));
            }
            if let Some(before) = seen.insert(value, (partition, *offset)) {
                violations.push(format!("{here}: {value:?} is also at {before:?}"));
            }
            let Some((publisher, number)) = parse(value) else {
                violations.push(format!("{here}: unknown value {value:?}"));
                continue;
            };
            if let Some(before) = last.insert(publisher, number).filter(|before| *before >= number) {
                violations.push(format!("{here}: {value:?} comes after number {before}"));
            }
        }
    }
    let mut positions = BTreeSet::new();
    for Acked { partition, offset, value } in acked {
        match seen.get(value.as_str()) {
            Some(position) if *position == (*partition, *offset) => {}
            Some(position) => violations.push(format!(
                "{value:?}: acknowledged at {:?}, stored at {position:?}",
                (partition, offset)
            )),
            None => {
                violations.push(format!("{value:?}: acknowledged at {:?}, not stored", (partition, offset)))
            }
        }
        if !positions.insert((partition, offset)) {
            violations.push(format!("{value:?}: {:?} was acknowledged twice", (partition, offset)));
        }
    }
    violations
}

/// Asserts that there are no [`violations`].
#[track_caller]
pub fn check(what: &str, acked: &[Acked], reading: &Reading) {
    let violations = violations(acked, reading);
    let shown: Vec<&String> = violations.iter().take(20).collect();
    assert!(violations.is_empty(), "{what}: {} violations, such as {shown:#?}", violations.len());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(values: &[&str]) -> Reading {
        let messages = (0..).zip(values).map(|(offset, value)| StoredMessage {
            offset,
            value: (*value).into(),
            key: None,
        });
        BTreeMap::from([(0, messages.collect())])
    }

    fn acked(offset: u64, value: &str) -> Acked {
        Acked { partition: 0, offset, value: value.into() }
    }

    #[track_caller]
    fn assert_violation(acked: &[Acked], reading: &Reading, what: &str) {
        let found = violations(acked, reading);
        assert!(found.len() == 1 && found[0].contains(what), "{found:?}");
    }

    #[test]
    fn unacknowledged_messages_may_be_stored() {
        let reading = stored(&["a#0", "b#0", "a#1"]);
        assert!(violations(&[acked(0, "a#0"), acked(2, "a#1")], &reading).is_empty());
    }

    #[test]
    fn every_kind_of_violation_is_found() {
        assert_violation(&[acked(1, "a#1")], &stored(&["a#0"]), "not stored");
        assert_violation(&[acked(1, "a#0")], &stored(&["a#0"]), "stored at");
        assert_violation(&[], &stored(&["a#1", "a#0"]), "comes after");
        assert_violation(&[], &stored(&["x"]), "unknown value");
        assert_violation(&[acked(0, "a#0"), acked(0, "a#0")], &stored(&["a#0"]), "acknowledged twice");
        let twice = violations(&[], &stored(&["a#0", "a#0"]));
        assert!(twice[0].contains("is also at"), "{twice:?}");
        let mut gap = stored(&["a#0", "a#1"]);
        gap.entry(0).or_default().remove(0);
        assert_violation(&[], &gap, "expected offset");
    }
}
