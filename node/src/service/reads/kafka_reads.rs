//! Reads that Kafka's consumers share: a batch is read and converted once for all that want it within a second.
//!
//! While a consumer that is behind decodes a response, its next one is read ahead.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use hcube_api::Problem;
use hcube_protocol::ReadBounds;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use super::read_cache::{ReadCache, ReadSource, SourceOffset, TTL};
use super::reader::TopicReader;
use super::reader::kafka_chunk::{KafkaChunk, read_placed};
use super::shared_chunk::SharedChunk;

/// Each of its readers continues it, so it does not depend on a slow client.
type SharedRead = Shared<BoxFuture<'static, Result<Arc<SharedChunk>, Problem>>>;

/// The shared reads of a peer. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct KafkaReads {
    recent: ReadCache,
    /// Reads in progress. Those ahead stay until a consumer takes them, so that other reads do not evict them.
    pending: Arc<Mutex<BTreeMap<SourceOffset, PendingRead>>>,
    /// One permit for each byte that may be read ahead.
    ahead: Arc<Semaphore>,
}

#[derive(Debug)]
struct PendingRead {
    read: SharedRead,
    _ahead: Option<OwnedSemaphorePermit>,
}

/// Removes a pending read when it is dropped. Those who wait for the read still get its result.
struct PendingGuard(KafkaReads, SourceOffset);

impl Drop for PendingGuard {
    fn drop(&mut self) {
        let _removed = self.0.pending().remove(&self.1);
    }
}

impl KafkaReads {
    pub fn new(recent: ReadCache, ahead_bytes_max: usize) -> Self {
        Self { recent, pending: Arc::default(), ahead: Arc::new(Semaphore::new(ahead_bytes_max)) }
    }

    /// Like [`KafkaChunk::read`], for a partition that is not compacted. The offset is within its current bounds.
    ///
    /// # Errors
    /// Those of [`KafkaChunk::read`].
    pub async fn read(
        &self,
        reader: &TopicReader,
        (partition, from): (u16, u64),
        bounds: ReadBounds,
        bytes_max: usize,
    ) -> Result<KafkaChunk, Problem> {
        let source = ReadSource::new(reader, partition).for_kafka(bounds.log_start);
        let mut out = KafkaChunk::empty(bounds);
        let mut next = from;
        let mut left = bytes_max;
        while next < bounds.end {
            let chunk = match self.recent.containing((source, next)) {
                Some(chunk) => chunk,
                None if left <= bytes_max / 2 => {
                    self.read_ahead(reader, (source, next), bytes_max);
                    break;
                }
                None => match self.load(reader, (source, next), left).await {
                    Ok(chunk) => chunk,
                    Err(problem) if out.batches.is_empty() => return Err(problem),
                    Err(_reported_with_the_next_read) => break,
                },
            };
            out.bounds = out.bounds.later(chunk.chunk.bounds());
            let batches = &chunk.kafka[chunk.kafka.partition_point(|batch| batch.end <= next)..];
            for batch in batches {
                if batch.bytes() > left && !out.batches.is_empty() {
                    return Ok(out);
                }
                left = left.saturating_sub(batch.bytes());
                out.batches.push(batch.clone());
            }
            let Some(last) = batches.last() else { break };
            next = last.end;
        }
        Ok(out)
    }

    /// Joins the pending read at this offset, or begins one.
    async fn load(
        &self,
        reader: &TopicReader,
        key: SourceOffset,
        bytes: usize,
    ) -> Result<Arc<SharedChunk>, Problem> {
        let begin = || PendingRead { read: shared_read(reader, key, bytes), _ahead: None };
        let read = self.pending().entry(key).or_insert_with(begin).read.clone();
        let _guard = PendingGuard(self.clone(), key);
        let chunk = read.await?;
        if !chunk.kafka.is_empty() {
            self.recent.put(key, &chunk);
        }
        Ok(chunk)
    }

    /// Begins a read that a consumer will probably want, if there is memory for it.
    fn read_ahead(&self, reader: &TopicReader, key: SourceOffset, bytes: usize) {
        // A read returns at least one batch.
        let batch_bytes = reader.broker.handle.meta().typed_settings(reader.topic.id).message_bytes_limit();
        let cost = u32::try_from(bytes.max(batch_bytes)).unwrap_or(u32::MAX);
        let Ok(permit) = Arc::clone(&self.ahead).try_acquire_many_owned(cost) else { return };
        let begin = || PendingRead { read: shared_read(reader, key, bytes), _ahead: Some(permit) };
        let read = self.pending().entry(key).or_insert_with(begin).read.clone();
        let guard = PendingGuard(self.clone(), key);
        let task = async move {
            if read.await.is_ok() {
                sleep(TTL).await;
            }
            drop(guard);
        };
        tokio::spawn(task.boxed());
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<SourceOffset, PendingRead>> {
        self.pending.lock()
    }
}

fn shared_read(reader: &TopicReader, (source, from): SourceOffset, bytes: usize) -> SharedRead {
    let reader = reader.clone();
    let read = async move {
        let (chunk, batches) = read_placed(&reader, source.partition, from, bytes).await?;
        Ok(Arc::new(SharedChunk::for_kafka(chunk, batches)))
    };
    read.boxed().shared()
}
