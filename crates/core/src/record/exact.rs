//! Records with all that Kafka clients can see, for backups and copies.

use bytes::Bytes;

use super::kafka::{self, KafkaBatch, TimeSource};
use super::{
    Batch, BatchError, BatchProducer, CheckedRecords, ExactRecord, HEADER_BYTES, NULL_VALUE,
    NULL_VALUE_HEADER, Record,
};
use crate::limits::LARGE_BATCH_BYTES_MAX;

impl ExactRecord {
    /// The record that Kafka clients receive for one of hcube.
    #[must_use]
    pub fn new(record: Record, timestamp_ms: i64) -> Self {
        let has_value = !record.has_null_value();
        let headers = record.headers.into_iter().filter(|(name, _)| has_value || name != NULL_VALUE_HEADER);
        let headers = headers.map(|(name, value)| (name.into(), Some(value))).collect();
        Self { timestamp_ms, key: record.key, value: has_value.then_some(record.value), headers }
    }

    /// The record that clients of hcube receive.
    #[must_use]
    pub fn to_record(&self) -> Record {
        let plain = |(name, value): &(Bytes, Option<Bytes>)| {
            (String::from_utf8_lossy(name).into_owned(), value.clone().unwrap_or_default())
        };
        let null =
            self.value.is_none().then(|| (NULL_VALUE_HEADER.to_owned(), Bytes::from_static(NULL_VALUE)));
        let headers = self.headers.iter().map(plain).chain(null).collect();
        Record { key: self.key.clone(), headers, value: self.value.clone().unwrap_or_default() }
    }
}

impl Batch {
    /// Encodes records in format version 2, without compression. All of them keep their time.
    ///
    /// # Errors
    /// [`BatchError::Kafka`] if there are none, or if they are too large.
    pub fn build_exact(producer: BatchProducer, records: &[ExactRecord]) -> Result<Self, BatchError> {
        let sent = KafkaBatch::parse(kafka::encode_exact(records).into())?;
        Ok(Self::from_kafka(producer, &sent, LARGE_BATCH_BYTES_MAX)?.0)
    }

    /// Checks a client's batch of [`Self::build_exact`], and returns it in the form in which it is stored.
    ///
    /// # Errors
    /// [`BatchError::Magic`] for another format or for compressed records, [`BatchError::Kafka`].
    pub fn check_exact(&self) -> Result<(Self, CheckedRecords), BatchError> {
        let sent =
            self.is_kafka().then(|| KafkaBatch::parse(self.bytes.slice(HEADER_BYTES..))).transpose()?;
        let sent = sent.filter(|sent| !sent.is_compressed()).ok_or(BatchError::Magic)?;
        Self::from_kafka(self.producer(), &sent, LARGE_BATCH_BYTES_MAX)
    }

    /// Decodes all records. `leader_ms` is the time at which the leader received them, and `has_append_times` the setting of the
    /// topic.
    ///
    /// # Errors
    /// [`BatchError::Kafka`] or [`BatchError::Record`] if they cannot be decoded.
    pub fn exact_records(
        &self,
        leader_ms: u64,
        has_append_times: bool,
    ) -> Result<Vec<ExactRecord>, BatchError> {
        if self.is_sparse() {
            return self
                .dense()
                .map_or(Ok(Vec::new()), |dense| dense.exact_records(leader_ms, has_append_times));
        }
        let timestamp_ms = leader_ms.cast_signed();
        if !self.is_kafka() {
            return self.each_record().map(|record| Ok(ExactRecord::new(record?, timestamp_ms))).collect();
        }
        let mut records = kafka::decode_exact(&self.bytes.slice(HEADER_BYTES..), self.records_count())?;
        if !self.has_producer_times(has_append_times) {
            records.iter_mut().for_each(|record| record.timestamp_ms = timestamp_ms);
        }
        Ok(records)
    }

    /// Whether Kafka consumers receive the times of the producer, in a topic with this setting.
    #[must_use]
    pub fn has_producer_times(&self, has_append_times: bool) -> bool {
        match self.time_source() {
            TimeSource::Unknown => !has_append_times,
            source => source == TimeSource::Producer,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option::of;
    use proptest::prelude::*;

    use super::*;

    fn record() -> impl Strategy<Value = ExactRecord> {
        let bytes = || vec(any::<u8>(), 0..4).prop_map(Bytes::from);
        (-1..i64::MAX, of(bytes()), of(bytes()), vec((bytes(), of(bytes())), 0..4))
            .prop_map(|(timestamp_ms, key, value, headers)| ExactRecord { timestamp_ms, key, value, headers })
    }

    proptest! {
        #[test]
        fn records_stay_as_they_are(records in vec(record(), 1..5)) {
            let built = Batch::build_exact(BatchProducer::default(), &records).unwrap();
            let (stored, _) = Batch::parse(built.bytes().clone()).unwrap().check_exact().unwrap();
            prop_assert_eq!(&stored, &built);
            prop_assert_eq!(&stored.exact_records(7, true).unwrap(), &records);
            let plain: Vec<Record> = records.iter().map(ExactRecord::to_record).collect();
            prop_assert_eq!(&stored.records().unwrap(), &plain);
            let again = stored.plain().unwrap().exact_records(7, false).unwrap();
            prop_assert!(again.iter().all(|record| record.timestamp_ms == 7));
            prop_assert_eq!(again.iter().map(ExactRecord::to_record).collect::<Vec<_>>(), plain);
        }
    }
}
