//! The stored records of several partitions in order of time, for event streams.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::Problem;
use hcube_protocol::request::{StartPosition, StoredBatch};
use tokio::sync::{Semaphore, mpsc};

use super::memory::ChunkMemory;
use super::{BufferedChunk, Disconnected, StartOffsets, SubscribedChunk, SubscriptionMemory};
use crate::service::reads::reader::partitions::CONCURRENCY;
use crate::service::reads::reader::{ReadLimits, TopicChunk, TopicReader};
use crate::service::reads::shared_chunk::SharedChunk;

/// Subscriptions to more partitions receive stored records in any order of partitions. Sorting needs some of each in memory.
const PARTITIONS_MAX: usize = 64;

/// The next stored batches of a partition.
#[derive(Default)]
struct Queue {
    partition: u16,
    /// The offset after the last record that was sent.
    from: u64,
    /// The offset after the last record in `batches`.
    next: u64,
    high_watermark: u64,
    /// The first offset that is not deleted.
    log_start: u64,
    batches: VecDeque<StoredBatch>,
    memory: ChunkMemory,
}

/// Sends all stored records, oldest first. Returns the offsets after them.
///
/// Stops early if a partition cannot be read, or without memory for some records of each. The subscription then reads each
/// partition by itself, and retries.
pub(super) async fn send(
    reader: &TopicReader,
    limits: ReadLimits,
    (permits, memory): (&Semaphore, &SubscriptionMemory),
    offsets: StartOffsets,
    chunks: &mpsc::Sender<SubscribedChunk>,
) -> Result<StartOffsets, Disconnected> {
    let queue = |&(partition, from): &(u16, Option<u64>)| {
        from.map(|from| Queue { partition, from, next: from, high_watermark: u64::MAX, ..Queue::default() })
    };
    let queues: Option<Vec<Queue>> = offsets.iter().map(queue).collect();
    let Some(mut queues) = queues.filter(|queues| (2..=PARTITIONS_MAX).contains(&queues.len())) else {
        return Ok(offsets);
    };
    let limits = ReadLimits { wait_ms: 0, ..limits };
    loop {
        // The oldest record may be in any partition without a batch in memory.
        let empty = queues.iter_mut().filter(|queue| queue.batches.is_empty());
        let reads: Vec<_> = empty.map(|queue| queue.fill(reader, limits, permits, memory)).collect();
        if stream::iter(reads).buffer_unordered(CONCURRENCY).try_collect::<()>().await.is_err() {
            break;
        }
        let Some(chunk) = take_oldest(&mut queues) else { break };
        chunks.send(Ok(chunk)).await.map_err(|_| Disconnected)?;
    }
    Ok(queues.into_iter().map(|queue| (queue.partition, Some(queue.from))).collect())
}

impl Queue {
    /// Reads the next batches, unless the end was reached before.
    async fn fill(
        &mut self,
        reader: &TopicReader,
        limits: ReadLimits,
        permits: &Semaphore,
        memory: &SubscriptionMemory,
    ) -> Result<(), Problem> {
        if self.next >= self.high_watermark {
            return Ok(());
        }
        let _permit = permits.acquire().await;
        let chunk = reader.read(self.partition, StartPosition::Offset(self.next), limits).await?;
        self.memory = memory.reserve(chunk.bytes())?;
        self.from = chunk.from;
        // A damaged batch has no end. The client gets a problem when it is encoded.
        self.next = chunk.next_offset().unwrap_or(u64::MAX);
        self.high_watermark = chunk.high_watermark;
        self.log_start = chunk.log_start;
        self.batches = chunk.batches.into();
        Ok(())
    }

    fn time_ms(&self) -> Option<u64> {
        Some(self.batches.front()?.timestamp_ms)
    }
}

/// Takes the batches of one partition that are older than those of all others. `None` without any batch.
fn take_oldest(queues: &mut [Queue]) -> Option<BufferedChunk> {
    let mut times: Vec<(u64, usize)> =
        queues.iter().enumerate().filter_map(|(at, queue)| Some((queue.time_ms()?, at))).collect();
    times.sort_unstable();
    let (_, oldest) = *times.first()?;
    let until_ms = times.get(1).map_or(u64::MAX, |(time_ms, _)| *time_ms);
    let queue = &mut queues[oldest];
    let count = queue.batches.iter().take_while(|batch| batch.timestamp_ms <= until_ms).count();
    let Queue { partition, from, high_watermark, log_start, .. } = *queue;
    let batches = queue.batches.drain(..count).collect();
    let chunk =
        TopicChunk { partition, from, batches, high_watermark, ends: None, log_start, path: Vec::new() };
    queue.from = chunk.next_offset().unwrap_or(from);
    let shared = Arc::new(SharedChunk::new(chunk, queue.from));
    Some(BufferedChunk { shared, memory: queue.memory.clone() })
}

#[cfg(test)]
mod tests {
    use hcube_core::record::{Batch, BatchProducer, Record};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn batches_are_taken_in_order_of_time(
            times in prop::collection::vec(prop::collection::vec(0..20u64, 0..8), 2..5),
        ) {
            let batch = Batch::build(BatchProducer::default(), &[Record::default(), Record::default()]).unwrap();
            let mut queues: Vec<Queue> = (0..).zip(times.clone()).map(|(partition, mut times)| {
                times.sort_unstable();
                let stored = |(index, timestamp_ms): (u64, u64)| {
                    StoredBatch { base_offset: 2 * index, timestamp_ms, batch: batch.bytes().clone() }
                };
                let next = 2 * times.len() as u64;
                let batches = (0..).zip(times).map(stored).collect();
                Queue { partition, from: 0, next, high_watermark: next, log_start: 0, batches, memory: None }
            }).collect();
            let mut taken = Vec::new();
            while let Some(BufferedChunk { shared, .. }) = take_oldest(&mut queues) {
                let chunk = &shared.chunk;
                prop_assert_eq!(shared.end, chunk.from + 2 * chunk.batches.len() as u64);
                taken.extend(chunk.batches.iter().map(|batch| batch.timestamp_ms));
            }
            let mut all = times.concat();
            all.sort_unstable();
            prop_assert_eq!(taken, all);
        }
    }
}
