//! The timestamps that Kafka consumers see: those of a Kafka producer, or else the one that the leader gave the batch.
//!
//! All are in milliseconds since 1970.

use super::kafka::{KafkaBatchError, TimeSource};
use super::sparse::content;
use super::{Batch, BatchError, HEADER_BYTES, KAFKA_MAGIC, field_u32, kafka};

/// The greatest timestamp of a stored batch. `None` if its records have to be decoded to find it.
#[must_use]
pub fn greatest_timestamp_ms(encoded: &[u8], leader_ms: u64) -> Option<i64> {
    let encoded = content(encoded);
    if encoded.is_empty() {
        return Some(kafka::NO_TIMESTAMP);
    }
    match time_source(encoded) {
        TimeSource::Unknown => None,
        TimeSource::Producer => Some(kafka::greatest_timestamp_ms(&encoded[HEADER_BYTES..])),
        TimeSource::Leader => Some(leader_ms.cast_signed()),
    }
}

fn time_source(encoded: &[u8]) -> TimeSource {
    let is_kafka =
        encoded.len() >= HEADER_BYTES + kafka::HEADER_BYTES && field_u32(encoded, 0) == KAFKA_MAGIC;
    if is_kafka { kafka::time_source(&encoded[HEADER_BYTES..]) } else { TimeSource::Leader }
}

impl Batch {
    /// Where the timestamps come from. Other functions take those of the producer if that is unknown.
    #[must_use]
    pub fn time_source(&self) -> TimeSource {
        time_source(content(&self.bytes))
    }

    /// The greatest timestamp of the records.
    ///
    /// # Errors
    /// [`BatchError::Kafka`].
    pub fn greatest_timestamp_ms(&self, leader_ms: u64) -> Result<i64, BatchError> {
        if let Some(known) = greatest_timestamp_ms(&self.bytes, leader_ms) {
            return Ok(known);
        }
        let mut all = self.timestamps_ms()?;
        all.try_fold(kafka::NO_TIMESTAMP, |greatest, timestamp| Ok(greatest.max(timestamp?)))
    }

    /// Offset delta and timestamp of the first record whose timestamp is not less than `from_ms`.
    ///
    /// # Errors
    /// [`BatchError::Kafka`].
    pub fn find_timestamp(&self, leader_ms: u64, from_ms: i64) -> Result<Option<(u32, i64)>, BatchError> {
        if greatest_timestamp_ms(&self.bytes, leader_ms).is_some_and(|greatest| greatest < from_ms) {
            return Ok(None);
        }
        if self.time_source() == TimeSource::Leader {
            return Ok(self.deltas().next().map(|delta| (delta, leader_ms.cast_signed())));
        }
        let all = self.timestamps_ms()?;
        for (index, timestamp) in self.deltas().zip(all) {
            let timestamp = timestamp?;
            if timestamp >= from_ms {
                return Ok(Some((index, timestamp)));
            }
        }
        Ok(None)
    }

    /// Calls `visit` with the delta of each record, and the timestamp of its Kafka producer if it has one.
    ///
    /// # Errors
    /// [`BatchError::Kafka`].
    pub fn each_timestamp(&self, mut visit: impl FnMut(u32, i64)) -> Result<(), BatchError> {
        if self.time_source() != TimeSource::Leader {
            for (delta, timestamp_ms) in self.deltas().zip(self.timestamps_ms()?) {
                visit(delta, timestamp_ms?);
            }
        }
        Ok(())
    }

    /// Those of a batch in Kafka's format.
    fn timestamps_ms(
        &self,
    ) -> Result<impl Iterator<Item = Result<i64, KafkaBatchError>> + use<>, KafkaBatchError> {
        kafka::timestamps_ms(
            &self.bytes.slice_ref(&content(&self.bytes)[HEADER_BYTES..]),
            self.messages_count(),
        )
    }
}
