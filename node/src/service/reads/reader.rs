//! Reads the partitions of a topic and decodes their batches.

pub(crate) mod kafka_chunk;
pub(crate) mod partitions;
pub(crate) mod slow_reads;
pub(crate) mod time_search;

use std::sync::Arc;

use bytes::Bytes;
use hcube_api::messages::frames::{BatchFrame, HEADER_BYTES};
use hcube_api::messages::{Message, PullQuery};
use hcube_api::{Code, Problem};
use hcube_core::ends::StoredEnd;
use hcube_core::ids::{NodeId, Vertex};
use hcube_core::record::kafka::NO_TIMESTAMP;
use hcube_core::record::{
    Batch, BatchError, ExactRecord, Record, is_large, is_sparse, messages_count, plain_bytes,
};
use hcube_metadata::Topic;
use hcube_protocol::request::answer::Pulled;
use hcube_protocol::request::{Pull, StartPosition, StoredBatch};
use hcube_protocol::transaction::{IsolatedEnds, Isolation};
use hcube_protocol::{Error, ReadBounds};

use crate::service::broker::{BrokerClient, BrokerReply, FailedRequest, topic_ref};
use crate::service::error::RequestKind;
use crate::service::limits::blocking::run_expanding;

/// Reads partitions of one topic. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct TopicReader {
    pub broker: BrokerClient,
    pub topic: Arc<Topic>,
    /// Reads from this node only.
    pub replica: Option<NodeId>,
    /// Reads from the leader only.
    pub leader: bool,
    /// Whether a read from an offset that was deleted continues with the first stored record. Otherwise it fails, because
    /// the client wants this record, or must learn that it missed some.
    pub skips_deleted: bool,
    pub isolation: Isolation,
    /// See [`Pull::may_lag`].
    pub may_lag: bool,
}

/// Limits of one read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadLimits {
    pub records: u32,
    pub bytes: u32,
    /// How long the read waits for the first record.
    pub wait_ms: u32,
}

impl ReadLimits {
    /// Reads only the offsets of the partition.
    pub const OFFSETS: Self = Self { records: 0, bytes: 1, wait_ms: 0 };
    /// Reads the batch with the first record.
    pub const ONE: Self = Self { records: 1, ..Self::OFFSETS };
}

/// Batches that were read from a partition.
#[derive(Debug, Default)]
pub(crate) struct TopicChunk {
    pub partition: u16,
    /// The offset at which the read began. The first batch may begin before it.
    pub from: u64,
    pub batches: Vec<StoredBatch>,
    /// Where the partition ends for this reader.
    pub high_watermark: u64,
    /// Only if the partition has had a transaction.
    pub ends: Option<IsolatedEnds>,
    /// The first offset that is not deleted. Peers of feature level 1 return complete batches, which may begin before it.
    pub log_start: u64,
    pub path: Vec<Vertex>,
}

impl TopicReader {
    /// Reads from any replica, and fails at a deleted offset.
    pub fn new(broker: &BrokerClient, topic: &Arc<Topic>) -> Self {
        Self {
            broker: broker.clone(),
            topic: Arc::clone(topic),
            replica: None,
            leader: false,
            skips_deleted: false,
            isolation: Isolation::Visible,
            may_lag: false,
        }
    }

    /// Only the leader is sure to have the newest records.
    pub fn at_leader(broker: &BrokerClient, topic: &Arc<Topic>) -> Self {
        Self { leader: true, skips_deleted: true, ..Self::new(broker, topic) }
    }

    /// Reads from one partition. The limit of bytes counts for the messages as clients receive them. Of a large batch,
    /// only a part is returned.
    ///
    /// # Errors
    /// The broker's error as a problem.
    pub async fn read(
        &self,
        partition: u16,
        from: StartPosition,
        limits: ReadLimits,
    ) -> Result<TopicChunk, Problem> {
        let mut chunk = self.read_stored(partition, from, limits).await?;
        chunk.shorten(limits.bytes as usize);
        if let Some(stored) = chunk.batches.first_mut().filter(|stored| is_large(&stored.batch)) {
            let (large, from) = (stored.clone(), chunk.from.max(stored.base_offset));
            let isolation = self.isolation;
            *stored =
                run_expanding(move || part_from(large, from, isolation).map_err(|error| damaged(&error)))
                    .await?;
        }
        Ok(chunk)
    }

    /// Reads from one partition. The limit of bytes counts for the batches as they are stored.
    ///
    /// # Errors
    /// The broker's error as a problem.
    pub async fn read_stored(
        &self,
        partition: u16,
        from: StartPosition,
        limits: ReadLimits,
    ) -> Result<TopicChunk, Problem> {
        let mut from = from;
        loop {
            let failed = match self.read_at(partition, from, limits).await {
                Ok(chunk) => return Ok(chunk),
                Err(failed) => failed,
            };
            let first = failed.cause().and_then(first_stored).filter(|_| self.skips_deleted);
            from = first.ok_or(failed.problem)?;
        }
    }

    async fn read_at(
        &self,
        partition: u16,
        from: StartPosition,
        limits: ReadLimits,
    ) -> Result<TopicChunk, FailedRequest> {
        let pull = Pull {
            topic: topic_ref(&self.topic),
            partition,
            from,
            max_records: limits.records,
            max_bytes: limits.bytes,
            wait_ms: limits.wait_ms,
            replica: self.replica,
            isolation: self.isolation,
            may_lag: self.may_lag,
            // Followers would only redirect the read.
            leader: self.leader
                || (self.replica.is_none() && self.broker.handle.meta().may_have_holes(self.topic.id)),
        };
        let timeout_ms = self.broker.timeout_ms.saturating_add(limits.wait_ms);
        let BrokerReply { answer, path } =
            self.broker.try_request(pull, RequestKind::Other, timeout_ms).await?;
        let Pulled { from, batches, high_watermark, log_start, ends } = answer;
        Ok(TopicChunk { partition, from, batches, high_watermark, ends, log_start, path })
    }
}

impl TopicChunk {
    pub fn bounds(&self) -> ReadBounds {
        ReadBounds::new(self.log_start, self.high_watermark, self.ends)
    }

    pub fn stored_end(&self) -> StoredEnd {
        StoredEnd(self.bounds().uncommitted)
    }

    /// The size of the batches as clients receive them. Those of Kafka producers may be compressed.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|stored| plain_bytes(&stored.batch)).sum()
    }

    /// The size of the batches as they are stored.
    pub fn stored_bytes(&self) -> usize {
        self.batches.iter().map(|stored| stored.batch.len()).sum()
    }

    /// Removes the last batches if there are more bytes than this. The first one stays. A large one stays only alone.
    fn shorten(&mut self, bytes_max: usize) {
        let mut bytes = 0;
        let fits = |stored: &&StoredBatch| {
            bytes += plain_bytes(&stored.batch);
            bytes <= bytes_max && !is_large(&stored.batch)
        };
        let count = self.batches.iter().take_while(fits).count().max(1);
        self.batches.truncate(count);
    }

    /// The index of the first batch that has a hole, or follows one.
    pub fn first_hole(&self) -> Option<usize> {
        let mut next = self.from;
        self.batches.iter().position(|stored| {
            let has_hole = stored.base_offset > next || is_sparse(&stored.batch);
            next = stored.base_offset + u64::from(messages_count(&stored.batch));
            has_hole
        })
    }

    /// The offset after the last record. `None` if there is no batch or the last one is damaged.
    pub fn next_offset(&self) -> Option<u64> {
        let last = self.batches.last()?;
        let records = Batch::parse_stored(last.batch.clone()).ok()?.records_count();
        Some(last.base_offset + u64::from(records))
    }

    /// The batches as frames that all clients can read, without deleted records.
    ///
    /// # Errors
    /// `damaged`.
    pub fn frames(&self) -> Result<Vec<BatchFrame>, Problem> {
        let mut frames = self.stored_frames()?;
        for frame in &mut frames {
            frame.batch = frame.batch.plain().map_err(|error| damaged(&error))?;
        }
        Ok(frames)
    }

    /// The batches as they are stored, without deleted records. Parsing verifies their checksums.
    ///
    /// # Errors
    /// `damaged`.
    pub fn stored_frames(&self) -> Result<Vec<BatchFrame>, Problem> {
        let mut frames = Vec::with_capacity(self.batches.len());
        for stored in &self.batches {
            frames.extend(self.undeleted(stored).map_err(|error| damaged(&error))?);
        }
        Ok(frames)
    }

    /// Verifies the checksum of a batch, and trims its deleted records. `None` if none is left.
    fn undeleted(&self, stored: &StoredBatch) -> Result<Option<BatchFrame>, BatchError> {
        let frame = self.frame(stored, Batch::parse(stored.batch.clone())?);
        (frame.end() > self.log_start).then(|| frame.within(&(self.log_start..u64::MAX))).transpose()
    }

    fn frame(&self, stored: &StoredBatch, batch: Batch) -> BatchFrame {
        let StoredBatch { base_offset, timestamp_ms, .. } = *stored;
        BatchFrame { partition: self.partition, base_offset, timestamp_ms, batch }
    }

    /// Like [`Self::stored_frames`], but the rest of a batch with deleted records keeps its format too.
    ///
    /// # Errors
    /// `damaged`.
    pub fn exact_frames(&self) -> Result<Vec<BatchFrame>, Problem> {
        let mut frames = Vec::with_capacity(self.batches.len());
        for StoredBatch { base_offset, timestamp_ms, batch } in self.batches.iter().cloned() {
            let batch = Batch::parse(batch).map_err(|error| damaged(&error))?;
            let whole = BatchFrame { partition: self.partition, base_offset, timestamp_ms, batch };
            if base_offset >= self.log_start {
                frames.push(whole);
                continue;
            }
            let mut next = self.log_start;
            while next < whole.end() {
                let part = whole.batch.part(u32::try_from(next - base_offset).unwrap_or(u32::MAX));
                let part =
                    BatchFrame { base_offset: next, batch: part.map_err(|error| damaged(&error))?, ..whole };
                next = part.end();
                frames.push(part);
            }
        }
        Ok(frames)
    }

    /// Like [`Self::messages`]. Those with the time of a Kafka producer get it as a header.
    ///
    /// # Errors
    /// `damaged`.
    pub fn messages_with_times(
        &self,
        has_append_times: bool,
        complete: impl Fn(&mut Record, &ExactRecord),
    ) -> Result<Vec<Message>, Problem> {
        let mut messages = Vec::new();
        for frame in self.exact_frames()? {
            let BatchFrame { partition, timestamp_ms, ref batch, .. } = frame;
            let has_times = batch.has_producer_times(has_append_times);
            let records =
                batch.exact_records(timestamp_ms, has_append_times).map_err(|error| damaged(&error))?;
            for (offset, exact) in frame.offsets().zip(records).filter(|(offset, _)| *offset >= self.from) {
                let mut record = exact.to_record();
                if has_times && exact.timestamp_ms != NO_TIMESTAMP {
                    record.headers.push((
                        PullQuery::PRODUCER_TIME_HEADER.to_owned(),
                        exact.timestamp_ms.to_string().into(),
                    ));
                }
                complete(&mut record, &exact);
                messages.push(Message { partition, offset, timestamp_ms, record });
            }
        }
        Ok(messages)
    }

    /// The frames in one buffer.
    ///
    /// # Errors
    /// `damaged`.
    pub fn encoded_frames(&self) -> Result<Bytes, Problem> {
        let mut out = Vec::with_capacity(self.bytes() + self.batches.len() * HEADER_BYTES);
        for frame in self.frames()? {
            out.extend_from_slice(&frame.header());
            out.extend_from_slice(frame.batch.bytes());
        }
        Ok(out.into())
    }

    /// The messages from the start offset on.
    ///
    /// # Errors
    /// `damaged`.
    pub fn messages(&self) -> Result<Vec<Message>, Problem> {
        let mut messages = Vec::new();
        for frame in self.stored_frames()? {
            messages.extend(frame.messages(self.from).map_err(|error| damaged(&error))?);
        }
        Ok(messages)
    }
}

/// The records of a batch from this offset on, as far as clients can receive them at once.
fn part_from(stored: StoredBatch, from: u64, isolation: Isolation) -> Result<StoredBatch, BatchError> {
    let batch = Batch::parse(stored.batch.clone())?;
    if !batch.is_kafka() && !batch.is_sparse() {
        return Ok(stored);
    }
    let part = batch.part(u32::try_from(from - stored.base_offset).unwrap_or(u32::MAX))?;
    // The reader of a cut recognizes transactions by their producers.
    let part = if isolation == Isolation::Settled { part.of_producer(batch.producer().id) } else { part };
    Ok(StoredBatch { base_offset: from, batch: part.bytes().clone(), ..stored })
}

/// Where to continue if a read failed because the record at its offset was deleted.
fn first_stored(error: &Error) -> Option<StartPosition> {
    let Error::OutOfRange { wanted, log_start, .. } = *error else { return None };
    (wanted < log_start).then_some(StartPosition::Offset(log_start))
}

/// The problem of a stored batch that cannot be decoded. Logs the error.
pub(crate) fn damaged(error: &BatchError) -> Problem {
    tracing::error!(%error, "a stored batch is damaged");
    damaged_batch()
}

/// The problem of a stored batch that cannot be decoded.
pub(crate) fn damaged_batch() -> Problem {
    Problem::new(Code::Damaged, "a stored batch is damaged on this replica; read it from another one")
}

#[cfg(test)]
mod tests {
    use hcube_core::record::{BatchProducer, Record};

    use super::*;

    #[test]
    fn deleted_records_are_trimmed() {
        let records = ["a", "b", "c"].map(|value| Record { value: value.into(), ..Record::default() });
        let batch = Batch::build(BatchProducer::default(), &records).unwrap().bytes().clone();
        let batches =
            [3, 6].map(|base_offset| StoredBatch { base_offset, timestamp_ms: 5, batch: batch.clone() });
        for (log_start, first) in [(0, 3), (3, 3), (4, 4), (5, 5)] {
            let (batches, path) = (batches.to_vec(), Vec::new());
            let chunk =
                TopicChunk { partition: 0, from: 5, batches, high_watermark: 9, ends: None, log_start, path };
            let frames = chunk.frames().unwrap();
            assert_eq!((frames[0].base_offset, frames[0].end(), frames[1].base_offset), (first, 6, 6));
            let offsets: Vec<u64> = chunk.messages().unwrap().iter().map(|message| message.offset).collect();
            assert_eq!(offsets, [5, 6, 7, 8]);
        }
    }

    #[test]
    fn only_deleted_offsets_are_skipped() {
        let continues = |wanted| first_stored(&Error::OutOfRange { wanted, log_start: 5, high_watermark: 8 });
        assert_eq!([4, 9].map(continues), [Some(StartPosition::Offset(5)), None]);
        assert_eq!(first_stored(&Error::Overloaded), None);
    }
}
