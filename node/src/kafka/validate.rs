//! Checks the batch of a producer against the settings of its topic, as Kafka does.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_core::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX, MESSAGE_BYTES_DEFAULT};
use hcube_core::record::kafka::{CheckedRecords, KafkaBatch, KafkaBatchError, NO_TIMESTAMP, TimeSource};
use hcube_core::record::{Batch, BatchError, BatchProducer};
use hcube_core::topic::Name;
use hcube_metadata::TypedSettings;
use kacrab_protocol::generated::ErrorCode;

use super::error::KafkaError;
use crate::service::access::caller::Caller;
use crate::service::broker::BrokerClient;
use crate::service::error::needs_level;
use crate::service::limits::blocking::{run_blocking, run_expanding};
use crate::service::topics::topic_settings::{BATCH_BYTES_DEFAULT, is_exempt_from_compact_rules};

/// Batches that are compressed may become this many times larger. It only matters for the choice of the thread.
const COMPRESSION_RATIO: usize = 16;
/// An error names this many records of a batch.
const REFUSED_RECORDS_MAX: usize = 10_000;

/// Reads the header of a batch.
///
/// # Errors
/// `invalid-batch`, `batch-too-large`.
pub(super) fn parse_batch(caller: &Caller, bytes: Bytes) -> Result<(BatchProducer, KafkaBatch), KafkaError> {
    let sent = KafkaBatch::parse(bytes).map_err(|error| Problem::from(BatchError::from(error)))?;
    let Ok(number) = u64::try_from(sent.producer_id) else { return Ok((BatchProducer::default(), sent)) };
    let sequence = u64::try_from(sent.sequence).map_err(|_| {
        KafkaError::exactly(ErrorCode::InvalidRecord, "a batch with a producer ID needs a sequence")
    })?;
    let epoch = sent.producer_epoch.cast_unsigned().into();
    Ok((BatchProducer { id: caller.producer_id(number), epoch, sequence }, sent))
}

/// Checks a batch, and returns it in the form in which it is stored.
///
/// # Errors
/// `batch-too-large`, and problems with one of Kafka's codes for invalid records.
pub(super) async fn validate(
    broker: &BrokerClient,
    topic: &Name,
    settings: &TypedSettings,
    producer: BatchProducer,
    mut sent: KafkaBatch,
) -> Result<Batch, KafkaError> {
    if sent.has_large_window() && broker.handle.meta().feature_level < feature::LARGE_WINDOWS {
        let detail = needs_level("zstd above level 19", feature::LARGE_WINDOWS).detail;
        return Err(KafkaError::exactly(ErrorCode::InvalidRecord, detail));
    }
    let bytes = sent.bytes_count();
    let too_large = || {
        let limit = settings.message_bytes_max.unwrap_or(BATCH_BYTES_DEFAULT);
        let detail = format!("the batch has {bytes} bytes, and topic {topic} has max.message.bytes={limit}");
        Err(Problem::new(Code::BatchTooLarge, detail).into())
    };
    // Without a limit of its own, a topic also takes larger batches of messages that are within the default.
    if bytes > settings.message_bytes_max.unwrap_or(BATCH_BYTES_MAX) {
        return too_large();
    }
    if settings.has_append_times {
        sent.time_source = TimeSource::Leader;
    }
    let (batch, records) = decode(producer, sent).await?;
    let is_oversized = bytes > BATCH_BYTES_DEFAULT && records.payload_bytes_max > MESSAGE_BYTES_DEFAULT;
    if is_oversized && settings.message_bytes_max.is_none() {
        return too_large();
    }
    check_timestamps(topic, settings, &batch, &records).await?;
    if settings.compacts && !records.have_keys && !is_exempt_from_compact_rules(&broker.handle.meta(), topic)
    {
        let find = move |found: &mut dyn FnMut(u32)| {
            batch.each_key(|index, record| {
                if record.key.is_none() {
                    found(index)
                }
            })
        };
        let detail = format!("topic {topic} is compacted, so each message needs a key");
        return Err(refuse_records(ErrorCode::InvalidRecord, detail, find).await);
    }
    let level = broker.handle.meta().feature_level;
    if level < feature::LARGE_BATCHES && !records.have_simple_headers {
        let what = "a message with more than 64 headers, or with one whose name is not UTF-8,";
        return Err(KafkaError::exactly(
            ErrorCode::InvalidRecord,
            needs_level(what, feature::LARGE_BATCHES).detail,
        ));
    }
    // The peers of an older level refuse a large batch in any format.
    if batch.is_large() { Ok(batch) } else { Ok(batch.for_level(level).map_err(Problem::from)?) }
}

/// Decodes all records. Most batches are small after decompression too. The others wait for each other.
async fn decode(producer: BatchProducer, sent: KafkaBatch) -> Result<(Batch, CheckedRecords), KafkaError> {
    let bytes = sent.bytes_count() * if sent.is_compressed() { COMPRESSION_RATIO } else { 1 };
    let copy = sent.clone();
    let decoded =
        match run_blocking(bytes, move || Ok(Batch::from_kafka(producer, &copy, BATCH_BYTES_MAX))).await? {
            Err(BatchError::Kafka(KafkaBatchError::TooLarge)) => {
                run_expanding(move || Ok(Batch::from_kafka(producer, &sent, DECOMPRESSED_BYTES_MAX))).await?
            }
            decoded => decoded,
        };
    decoded.map_err(|error| match error {
        // The checksum is right, so the producer must not send the batch again.
        BatchError::Kafka(KafkaBatchError::Record(_)) => {
            KafkaError::exactly(ErrorCode::InvalidRecord, error.to_string())
        }
        error => Problem::from(error).into(),
    })
}

/// An error that names the records whose indexes `find` reports.
async fn refuse_records(
    code: ErrorCode,
    detail: String,
    find: impl FnOnce(&mut dyn FnMut(u32)) -> Result<(), BatchError> + Send + 'static,
) -> KafkaError {
    let found = run_expanding(move || {
        let mut indexes = Vec::new();
        find(&mut |index| indexes.extend((indexes.len() < REFUSED_RECORDS_MAX).then_some(index)))?;
        Ok(indexes)
    });
    KafkaError::Records(code, detail, found.await.unwrap_or_default())
}

async fn check_timestamps(
    topic: &Name,
    settings: &TypedSettings,
    batch: &Batch,
    records: &CheckedRecords,
) -> Result<(), KafkaError> {
    let Some(sent) = records.timestamps_ms() else { return Ok(()) };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let allowed = settings.timestamps_ms(i64::try_from(now.as_millis()).unwrap_or(i64::MAX));
    let detail = if sent.end() > allowed.end() {
        format!(
            "timestamp {} is later than message.timestamp.after.max.ms of topic {topic} allows",
            sent.end()
        )
    } else if sent.start() < allowed.start() {
        format!(
            "timestamp {} is earlier than message.timestamp.before.max.ms of topic {topic} allows",
            sent.start()
        )
    } else {
        return Ok(());
    };
    let batch = batch.clone();
    let find = move |found: &mut dyn FnMut(u32)| {
        batch.each_timestamp(|index, timestamp_ms| {
            if timestamp_ms != NO_TIMESTAMP && !allowed.contains(&timestamp_ms) {
                found(index)
            }
        })
    };
    Err(refuse_records(
        ErrorCode::InvalidTimestamp,
        format!("{detail}; timestamps are milliseconds since 1970"),
        find,
    )
    .await)
}
