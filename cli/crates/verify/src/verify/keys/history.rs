//! What was written to the compacted topic, and what was read of it.

use std::collections::BTreeMap;
use std::fmt;

use hcube_client::Record;

use crate::verify::load_state::VALUE_BYTES;

/// Keys are numbered from 0.
pub type KeyId = usize;

pub fn key_name(key: KeyId) -> String {
    format!("key-{key}")
}

/// The value of the write with this number.
pub fn value_of(key: KeyId, number: usize) -> String {
    format!("{:.<VALUE_BYTES$}", format!("{key}#{number} "))
}

/// The state of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyValue {
    /// It was never set, or it is deleted.
    Absent,
    /// It has the value of the write with this number, counted from 0 for each key.
    Set(usize),
    /// It has a value that was never written to it.
    Foreign,
}

impl KeyValue {
    pub fn parse(key: KeyId, value: &[u8]) -> Self {
        let number = || std::str::from_utf8(value).ok()?.split(['#', ' ']).nth(1)?.parse().ok();
        number().filter(|number| value_of(key, *number).as_bytes() == value).map_or(Self::Foreign, Self::Set)
    }
}

impl fmt::Display for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("no value"),
            Self::Set(number) => write!(f, "value {number}"),
            Self::Foreign => f.write_str("a foreign value"),
        }
    }
}

/// The writes of a key. Each is sent after the acknowledgement of the one before it, so only the last can have an unknown outcome.
#[derive(Debug, Clone, Default)]
pub struct KeyWrites {
    /// The state after each write.
    pub values: Vec<KeyValue>,
    pub acknowledged: usize,
}

impl KeyWrites {
    /// Adds a write before it is sent.
    pub fn send(&mut self, deletes: bool) -> KeyValue {
        let value = if deletes { KeyValue::Absent } else { KeyValue::Set(self.values.len()) };
        self.values.push(value);
        value
    }

    /// The state after this many writes.
    pub fn after(&self, writes: usize) -> KeyValue {
        writes.checked_sub(1).map_or(KeyValue::Absent, |last| self.values[last])
    }
}

/// A read by key.
#[derive(Debug, Clone, Copy)]
pub struct KeyRead {
    pub key: KeyId,
    /// Writes of the key that were acknowledged before the request.
    pub acknowledged: usize,
    /// Writes of the key that were sent before the response.
    pub sent: usize,
    pub value: KeyValue,
}

#[derive(Debug, Clone, Default)]
pub struct KeyHistory {
    /// By their IDs.
    pub keys: Vec<KeyWrites>,
    pub reads: Vec<KeyRead>,
}

impl KeyHistory {
    pub fn add_key(&mut self) -> KeyId {
        self.keys.push(KeyWrites::default());
        self.keys.len() - 1
    }
}

/// The result of reading messages in their order.
#[derive(Debug, Clone, Default)]
pub struct KeyTable {
    /// Where it was read, for messages.
    pub source: String,
    /// With the deleted keys whose tombstones were read.
    pub values: BTreeMap<KeyId, KeyValue>,
    pub messages: u64,
    /// Messages whose keys the run did not write.
    pub foreign: u64,
}

impl KeyTable {
    pub fn new(source: String) -> Self {
        Self { source, ..Self::default() }
    }

    pub fn add(&mut self, record: &Record) {
        self.messages += 1;
        let key = || std::str::from_utf8(record.key.as_deref()?).ok()?.strip_prefix("key-")?.parse().ok();
        let Some(key) = key() else {
            self.foreign += 1;
            return;
        };
        let value =
            if record.has_null_value() { KeyValue::Absent } else { KeyValue::parse(key, &record.value) };
        self.values.insert(key, value);
    }

    pub fn get(&self, key: KeyId) -> KeyValue {
        self.values.get(&key).copied().unwrap_or(KeyValue::Absent)
    }
}

/// The compacted topic at the end of a run.
#[derive(Debug, Clone, Default)]
pub struct FinalTables {
    /// The tables of the replicas, for each partition of the topic.
    pub replicas: BTreeMap<u16, Vec<KeyTable>>,
    /// The list of all current values.
    pub listed: KeyTable,
    /// Sum of the end offsets.
    pub offsets: u64,
}

impl FinalTables {
    /// Each partition's replica with the fewest messages.
    fn most_compacted(&self) -> impl Iterator<Item = &KeyTable> {
        self.replicas.values().filter_map(|replicas| replicas.iter().min_by_key(|table| table.messages))
    }

    pub fn removed_messages(&self) -> u64 {
        self.offsets.saturating_sub(self.most_compacted().map(|table| table.messages).sum())
    }

    /// The number of keys that had messages and have none now.
    pub fn removed_keys(&self, history: &KeyHistory) -> u64 {
        let is_stored = |key| self.most_compacted().any(|table| table.values.contains_key(&key));
        let written = history.keys.iter().enumerate().filter(|(_, writes)| writes.acknowledged > 0);
        written.filter(|(key, _)| !is_stored(*key)).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::record::NULL_VALUE_HEADER;

    use super::*;

    #[test]
    fn a_table_has_the_latest_message_of_each_key() {
        let record = |key: &str, value: String| Record {
            key: Some(key.to_owned().into()),
            value: value.into(),
            ..Record::default()
        };
        let null = vec![(NULL_VALUE_HEADER.to_owned(), "true".into())];
        let mut table = KeyTable::default();
        for record in [
            record("key-0", value_of(0, 0)),
            record("key-0", value_of(0, 1)),
            record("key-1", value_of(1, 0)),
            Record { headers: null, ..record("key-1", String::new()) },
            record("key-2", value_of(0, 1)),
            record("key-3", String::new()),
            record("other", value_of(0, 0)),
        ] {
            table.add(&record);
        }
        let expected = [KeyValue::Set(1), KeyValue::Absent, KeyValue::Foreign, KeyValue::Foreign];
        assert_eq!([0, 1, 2, 3].map(|key| table.get(key)), expected);
        assert_eq!((table.messages, table.foreign), (7, 1));
    }
}
