//! Publishes messages with their times, each once and in the order of its partition. The last message of a key becomes its newest one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::Code;
use hcube_api::topics::{MessageBytes, PatchRetention, PatchTopic};
use hcube_cli_common::output::{Output, grouped, message_count};
use hcube_client::{Client, Name};
use hcube_core::limits::BATCH_RECORDS_MAX;
use hcube_core::record::{Batch, BatchProducer, ExactRecord, Record};
use tokio::time::{Instant, sleep_until};

use super::size_limit::SizeLimit;
use super::waves;

/// Size of a batch, unless it has a single message. It is within the default of Kafka's consumers.
const BATCH_BYTES: usize = 900 << 10;
/// Bytes that are collected before they are sent.
const BUFFER_BYTES: usize = 16 << 20;
/// Partitions that receive their batches concurrently.
const CONCURRENCY: usize = 16;
/// No stored record has fewer bytes beside its key, headers and value, unless it is compressed.
const RECORD_BYTES_MIN: u64 = 7;
/// Retention lets a partition exceed its size limit by less than this share.
const EXCESS_SHARE: u64 = 32;
/// The pause before a wave outlasts the differences between the clocks of the leaders. It gets shorter if a buffer has many waves.
const PAUSE_MAX: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSES_OF_BUFFER: Duration = Duration::from_secs(5);

pub struct TopicWriter<'w> {
    client: &'w Client,
    topic: &'w Name,
    limit: SizeLimit<'w>,
    producer: BatchProducer,
    partitions: BTreeMap<u16, PartitionWriter>,
    /// With their partitions and sizes.
    buffered: Vec<(u16, ExactRecord, usize)>,
    buffered_bytes: usize,
    /// When the last wave with keys was acknowledged.
    last_wave: Option<Instant>,
    /// The size limit of a partition at the start, and now.
    retention_bytes: Option<(u64, u64)>,
}

#[derive(Default)]
struct PartitionWriter {
    /// With their sizes.
    records: Vec<(ExactRecord, usize)>,
    sequence: u64,
    without_time: u64,
    /// Of all its messages, also those of an earlier attempt.
    bytes: u64,
}

impl<'w> TopicWriter<'w> {
    /// `limit` replaces the size limit of the topic, unless it is `None`.
    pub async fn new(
        client: &'w Client,
        topic: &'w Name,
        limit: Option<MessageBytes>,
    ) -> anyhow::Result<Self> {
        let limit = SizeLimit::new(client, topic, limit).await?;
        let publisher = client.register_publisher(None).await?;
        let producer = BatchProducer { id: publisher.producer_id, epoch: publisher.epoch, sequence: 0 };
        Ok(Self {
            client,
            topic,
            limit,
            producer,
            partitions: BTreeMap::new(),
            buffered: Vec::new(),
            buffered_bytes: 0,
            last_wave: None,
            retention_bytes: None,
        })
    }

    /// Raises this size limit of the topic if its retention would delete messages that are added. They are written without compression.
    pub fn protect_from_retention(&mut self, bytes: Option<u64>) {
        self.retention_bytes = bytes.map(|bytes| (bytes, bytes));
    }

    /// Counts a message that the topic has already.
    pub fn skip(&mut self, partition: u16, record: &ExactRecord) {
        self.partitions.entry(partition).or_default().bytes +=
            record.to_record().payload_bytes() as u64 + RECORD_BYTES_MIN;
    }

    pub async fn add(&mut self, partition: u16, record: ExactRecord) -> anyhow::Result<()> {
        let plain = record.to_record();
        self.limit.make_room(plain.payload_bytes()).await?;
        // Kafka's format needs up to 24 bytes more than hcube's.
        let bytes = plain.encoded_bytes() + 24;
        let writer = self.partitions.entry(partition).or_default();
        writer.bytes += plain.payload_bytes() as u64 + RECORD_BYTES_MIN;
        self.buffered.push((partition, record, bytes));
        self.buffered_bytes += bytes + size_of::<ExactRecord>();
        if self.buffered_bytes >= BUFFER_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Waits until all messages are acknowledged.
    pub async fn finish(mut self, output: &Output) -> anyhow::Result<()> {
        self.flush().await?;
        if let count @ 1.. = self.partitions.values().map(|partition| partition.without_time).sum() {
            output.info(format_args!(
                "{}: {} got the present time; to keep one, all peers need this version, and the message less than 10 MiB",
                self.topic,
                message_count(count)
            ));
        }
        if let Some((before, now)) = self.retention_bytes.filter(|(before, now)| before != now) {
            output.info(format_args!(
                "{0}: the size limit of a partition is {1} bytes instead of {2}, because the messages are not compressed any more; when \
                 they are read, use `hcube topic alter {0} --retention-bytes {before}`",
                self.topic,
                grouped(now),
                grouped(before)
            ));
        }
        self.limit.finish().await
    }

    /// Leaves as much room for new messages as the topic had at most.
    async fn raise_retention(&mut self) -> anyhow::Result<()> {
        let Some((before, now)) = self.retention_bytes else { return Ok(()) };
        let largest = self.partitions.values().map(|partition| partition.bytes).max().unwrap_or(0);
        // The stored records have some more bytes than were counted.
        let wanted = (largest + largest / 2).saturating_add(before);
        if largest > before.saturating_add(before / EXCESS_SHARE) && wanted > now {
            let retention = PatchRetention { age_ms: None, bytes: Some(Some(wanted)) };
            self.client.alter_topic(self.topic, &PatchTopic { retention, partitions: None }).await?;
            self.retention_bytes = Some((before, wanted));
        }
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.raise_retention().await?;
        self.buffered_bytes = 0;
        let keys: Vec<_> =
            self.buffered.iter().map(|(partition, record, _)| (*partition, record.key.as_deref())).collect();
        let has_keys = keys.iter().any(|(_, key)| key.is_some());
        let mut by_wave = BTreeMap::<usize, Vec<_>>::new();
        for (wave, message) in waves::assign(&keys).into_iter().zip(self.buffered.drain(..)) {
            by_wave.entry(wave).or_default().push(message);
        }
        let pause = (PAUSES_OF_BUFFER / u32::try_from(by_wave.len().max(1))?).clamp(PAUSE_MIN, PAUSE_MAX);
        for wave in by_wave.into_values() {
            for (partition, record, bytes) in wave {
                self.partitions.entry(partition).or_default().records.push((record, bytes));
            }
            if let Some(last) = self.last_wave.filter(|_| self.partitions.len() > 1) {
                sleep_until(last + pause).await;
            }
            self.publish_wave().await?;
            self.last_wave = has_keys.then(Instant::now);
        }
        Ok(())
    }

    async fn publish_wave(&mut self) -> anyhow::Result<()> {
        let (client, topic, producer) = (self.client, self.topic, self.producer);
        let flushes = self
            .partitions
            .iter_mut()
            .map(|(partition, writer)| writer.flush(client, (topic, *partition), producer));
        stream::iter(flushes).buffer_unordered(CONCURRENCY).try_collect().await
    }
}

impl PartitionWriter {
    async fn flush(
        &mut self,
        client: &Client,
        (topic, partition): (&Name, u16),
        producer: BatchProducer,
    ) -> anyhow::Result<()> {
        let mut rest = std::mem::take(&mut self.records).into_iter().peekable();
        while let Some((first, mut bytes)) = rest.next() {
            let mut records = vec![first];
            while records.len() < BATCH_RECORDS_MAX as usize
                && let Some((record, more)) = rest.next_if(|(_, more)| bytes + more <= BATCH_BYTES)
            {
                records.push(record);
                bytes += more;
            }
            let producer = BatchProducer { sequence: self.sequence, ..producer };
            let mut stored = Batch::build_exact(producer, &records).ok();
            if let Some(batch) = &stored {
                match client.publish_batch(topic, partition, batch).await {
                    // Peers of earlier versions do not accept the format.
                    Err(error) if error.code() == Some(Code::InvalidBatch) => stored = None,
                    published => drop(published?),
                }
            }
            let batch = if let Some(batch) = stored {
                batch
            } else {
                let plain: Vec<Record> = records.iter().map(ExactRecord::to_record).collect();
                let batch = Batch::build(producer, &plain)?;
                client.publish_batch(topic, partition, &batch).await?;
                self.without_time += u64::from(batch.records_count());
                batch
            };
            self.sequence = batch.sequence_after(self.sequence, batch.records_count());
        }
        Ok(())
    }
}
