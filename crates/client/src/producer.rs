//! The producer: publishes messages in order within each partition, and stores each message once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use hcube_api::messages::PublishAck;
use hcube_api::{Code, Problem};
use hcube_core::limits;
use hcube_core::record::Record;
use tokio::sync::{Semaphore, oneshot};

mod accumulator;
mod builder;
mod delivery;
mod identity;
mod partition;
mod partitioner;
mod shared;

pub use builder::ProducerBuilder;
pub use delivery::{BatchFailure, Delivery, FlushError, SendError};

use delivery::PendingRecord;
use partition::PartitionHandle;
use shared::{ProducerConfig, ProducerShared};

/// Publishes messages to one topic; see [`Client::producer`](crate::Client::producer). Clones share the same producer.
///
/// The messages of a partition are sent in batches, with up to four batches in flight. Each batch has the next sequence of
/// the producer. A batch with an unknown result is therefore retried, if necessary through another peer, and is stored
/// only once. Partitions are independent of each other.
///
/// If a batch is not acknowledged within the delivery timeout, its partition fails: later messages are not sent, because
/// that would change their order. [`Producer::flush`] and [`Producer::close`] report the failed partitions. To continue,
/// create another producer.
///
/// A producer that is dropped without [`Producer::close`] still sends the messages in its buffer while the runtime exists,
/// but errors are lost.
#[derive(Debug, Clone)]
pub struct Producer {
    inner: Arc<ProducerInner>,
}

#[derive(Debug)]
struct ProducerInner {
    shared: Arc<ProducerShared>,
    /// Free bytes of the buffer for messages that are not acknowledged yet.
    buffer: Arc<Semaphore>,
    partitions: Mutex<Partitions>,
}

#[derive(Debug)]
struct Partitions {
    handles: BTreeMap<u16, PartitionHandle>,
    is_closed: bool,
}

impl Producer {
    fn new(shared: Arc<ProducerShared>) -> Self {
        let buffer = Arc::new(Semaphore::new(shared.config.buffer_bytes as usize));
        let partitions = Mutex::new(Partitions { handles: BTreeMap::new(), is_closed: false });
        Self { inner: Arc::new(ProducerInner { shared, buffer, partitions }) }
    }

    /// Returns the number of partitions of the topic, as far as this producer knows. Each acknowledgement contains it.
    #[must_use]
    pub fn partitions(&self) -> u16 {
        self.inner.shared.partitioner.partitions()
    }

    /// Returns the maximum size of key, headers and value of one message, in bytes.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.inner.shared.config.message_bytes_limit()
    }

    /// Publishes a message and waits until a majority of the replicas has written it to disk. To batch messages, call it
    /// from several tasks or use [`Producer::enqueue`].
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send(&self, record: Record) -> Result<PublishAck, SendError> {
        self.enqueue(record).await?.await
    }

    /// Adds a message to the buffer and waits while the buffer is full. The message is published whether or not the
    /// returned [`Delivery`] is awaited. Messages of a partition are published in the order in which these calls return.
    ///
    /// The key selects the partition. Messages without a key fill a batch in one partition, then in the next one.
    ///
    /// # Errors
    /// [`SendError`], if the message is invalid or its partition has failed.
    pub async fn enqueue(&self, record: Record) -> Result<Delivery, SendError> {
        self.push(None, record).await
    }

    /// Like [`Producer::enqueue`], for the given partition.
    ///
    /// # Errors
    /// [`SendError`]; `unknown-partition` if the topic does not have the partition.
    pub async fn enqueue_to(&self, partition: u16, record: Record) -> Result<Delivery, SendError> {
        let count = self.partitions();
        if partition >= count {
            let detail = format!("partition {partition} does not exist; the topic has {count}");
            return Err(SendError::Refused(Problem::new(Code::UnknownPartition, detail).into()));
        }
        self.push(Some(partition), record).await
    }

    /// Waits until all messages in the buffer have been acknowledged or have failed.
    ///
    /// # Errors
    /// [`FlushError`], with all partitions that have failed since the producer was created.
    pub async fn flush(&self) -> Result<(), FlushError> {
        let flushes: Vec<oneshot::Receiver<()>> =
            self.lock().handles.values().map(PartitionHandle::flush).collect();
        for flushed in flushes {
            // An error means that the task has ended, so the partition has no messages left.
            let _ = flushed.await;
        }
        let partitions = self.lock();
        let handles = partitions.handles.values();
        let failed = handles.filter_map(|handle| Some((handle.failure()?, handle.not_sent())));
        FlushError::from_failures(failed.collect())
    }

    /// Closes this producer and its clones for new messages, and flushes it.
    ///
    /// # Errors
    /// See [`Producer::flush`].
    pub async fn close(&self) -> Result<(), FlushError> {
        // Also wakes the callers that wait for the buffer.
        self.inner.buffer.close();
        self.lock().is_closed = true;
        self.flush().await
    }

    async fn push(&self, partition: Option<u16>, record: Record) -> Result<Delivery, SendError> {
        let ProducerInner { shared, buffer, .. } = &*self.inner;
        let bytes = check(&record, &shared.config)?;
        // A message larger than the buffer waits until the buffer is empty.
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).min(shared.config.buffer_bytes);
        let permit = buffer.clone().acquire_many_owned(permits).await;
        let permit = permit.map_err(|_closed| SendError::Closed)?;
        let mut partitions = self.lock();
        if partitions.is_closed {
            return Err(SendError::Closed);
        }
        let partition = match (partition, &record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => shared.config.partitioner.partition(key, self.partitions()),
            (None, None) => shared.partitioner.select(bytes, |partition| {
                partitions.handles.get(&partition).is_some_and(|handle| handle.failure().is_some())
            }),
        };
        let start = || PartitionHandle::start(shared.clone(), partition);
        let handle = partitions.handles.entry(partition).or_insert_with(start);
        if let Some(failure) = handle.failure() {
            handle.count_not_sent();
            return Err(SendError::NotSent(failure));
        }
        let (pending, delivery) = PendingRecord::new(record, permit);
        handle.push(pending);
        Ok(delivery)
    }

    fn lock(&self) -> MutexGuard<'_, Partitions> {
        self.inner.partitions.lock().expect("no panic while the partitions are locked")
    }
}

/// Returns the encoded size of a message. Refuses messages that every peer would refuse, since they would fail their batch.
fn check(record: &Record, config: &ProducerConfig) -> Result<usize, SendError> {
    let refuse = |code, detail: String| Err(SendError::Refused(Problem::new(code, detail).into()));
    let (payload, bytes) = (record.payload_bytes(), record.encoded_bytes());
    let limit = config.message_bytes_limit();
    if payload > limit {
        return refuse(
            Code::MessageTooLarge,
            format!("the message has {payload} bytes; the limit is {limit}"),
        );
    }
    if record.headers.len() > limits::HEADERS_MAX {
        let (count, limit) = (record.headers.len(), limits::HEADERS_MAX);
        return refuse(
            Code::InvalidArgument,
            format!("the message has {count} headers; the limit is {limit}"),
        );
    }
    Ok(bytes)
}
