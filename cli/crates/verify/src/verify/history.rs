//! The history of a run: all published, acknowledged and received records.

use std::collections::BTreeMap;
use std::fmt;

/// A partition, by the number of its topic in the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionKey {
    pub topic: u16,
    pub partition: u16,
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic {} partition {}", self.topic, self.partition)
    }
}

/// Identifies a record within its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    /// Number of the producer.
    pub producer: u32,
    /// Number of the record among those of the producer in the partition, from 0.
    pub number: u64,
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.producer, self.number)
    }
}

impl RecordId {
    /// Encodes the ID as a message value, padded to `bytes`.
    pub fn to_value(self, bytes: usize) -> String {
        let id = format!("{self} ");
        format!("{id:.<bytes$}")
    }

    /// Decodes a message value. Returns `None` if it was not created by [`RecordId::to_value`].
    pub fn of_value(value: &[u8]) -> Option<Self> {
        let (id, padding) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        let (producer, number) = id.split_once('#')?;
        let id = Self { producer: producer.parse().ok()?, number: number.parse().ok()? };
        padding.bytes().all(|byte| byte == b'.').then_some(id)
    }
}

/// An acknowledged record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckedRecord {
    pub id: RecordId,
    pub key: PartitionKey,
    /// `None` if the record's own outcome was unknown, and librdkafka concluded it from the success of the next one.
    pub offset: Option<u64>,
}

/// An acknowledgement for a Kafka producer without idempotence. `kcat` does not print which record it is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlainAck {
    pub key: PartitionKey,
    pub offset: u64,
    /// The peer that received the record.
    pub broker: i32,
    /// The records below this number were under way at an earlier refusal, so the client may have repeated them.
    pub repeatable_below: u64,
}

/// The producers without idempotence, by their numbers.
pub type PlainAcks = BTreeMap<u32, Vec<PlainAck>>;

/// A record that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadRecord {
    pub offset: u64,
    /// `None` if the run did not publish it.
    pub id: Option<RecordId>,
}

/// Records that a subscription delivered, in order.
#[derive(Debug, Clone, Default)]
pub struct SubscriptionLog {
    /// Kind and topic, for messages.
    pub name: String,
    pub records: BTreeMap<PartitionKey, Vec<ReadRecord>>,
}

/// Summary of the records in one replica of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaDigest {
    pub label: String,
    pub records: u64,
    /// Covers offset, timestamp, key, headers and value of all records.
    pub checksum: u64,
}

/// All observations of a run.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Acknowledged records in arbitrary order.
    pub acked: Vec<AckedRecord>,
    pub plain: PlainAcks,
    /// All records of each partition, read at the end.
    pub stored: BTreeMap<PartitionKey, Vec<ReadRecord>>,
    /// Digest of `stored`.
    pub reference: BTreeMap<PartitionKey, ReplicaDigest>,
    /// Subscriptions that started before the first publish.
    pub subscriptions: Vec<SubscriptionLog>,
    /// Records that were read at random positions during the run.
    pub samples: Vec<(PartitionKey, ReadRecord)>,
    /// Digests of all replicas.
    pub replicas: BTreeMap<PartitionKey, Vec<ReplicaDigest>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_id_round_trips_through_a_value() {
        let id = RecordId { producer: 7, number: 1_234_567 };
        let value = id.to_value(100);
        assert_eq!(value.len(), 100);
        assert_eq!(RecordId::of_value(value.as_bytes()), Some(id));
        assert_eq!(RecordId::of_value(id.to_value(0).as_bytes()), Some(id));
        for foreign in ["", "7#1", "7#1 x", "a#1 ", "7 1 "] {
            assert_eq!(RecordId::of_value(foreign.as_bytes()), None, "{foreign:?}");
        }
    }
}
