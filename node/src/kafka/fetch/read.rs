//! Waits for the partitions of a fetch, and reads those that have records.

use std::time::Duration;

use futures_util::future::join_all;
use hcube_protocol::{LocalRecords, ProbeMode, ReadBounds, WatchRequest, WatchedPartition, WatchedTopic};
use tokio::time::{Instant, sleep, timeout_at};

use super::polls::{PollState, RemotePolls};
use crate::kafka::error::read_code;
use crate::kafka::request::KafkaContext;
use crate::service::broker::topic_ref;
use crate::service::reads::reader::TopicReader;
use crate::service::reads::reader::kafka_chunk::KafkaChunk;
use crate::service::reads::reader::partitions::read_concurrency;
use crate::service::reads::reader::slow_reads::SlowReads;

/// How often the partitions are read at most while they have records, but fewer than `fetch.min.bytes`.
const READS_MAX: u32 = 10;
/// Changes that do not end a watch are noticed after this time.
const WATCH_MAX: Duration = Duration::from_secs(1);

/// The records of a partition, or Kafka's error code.
pub(super) type PartitionRead = Result<KafkaChunk, i16>;

/// A partition that exists, and that the client may read.
pub(super) struct FetchPosition {
    /// An index of [`FetchReader::topics`].
    pub topic: usize,
    pub partition: u16,
    pub offset: u64,
    pub bytes_max: usize,
}

/// Reads the records of one response.
pub(super) struct FetchReader<'c> {
    pub context: &'c KafkaContext,
    pub topics: Vec<TopicReader>,
    /// Those of a topic follow each other.
    pub positions: Vec<FetchPosition>,
    pub mode: ProbeMode,
    pub bytes_min: usize,
    pub bytes_max: usize,
    /// How long to wait for `bytes_min`.
    pub timeout: Duration,
}

/// What the wait has found in a partition.
#[derive(Clone, Copy)]
struct ReadStep {
    found: PollState,
    /// Whether the local replica has decided. Otherwise a poll has, or nothing is known.
    is_local: bool,
}

impl FetchReader<'_> {
    /// Returns a result for each position. Waits if there are fewer records than the consumer wants. The timeout counts
    /// from `began`, when the request arrived.
    pub async fn read(&self, polls: &mut RemotePolls, began: Instant) -> Vec<PartitionRead> {
        let deadline = began + self.timeout;
        loop {
            let steps = self.wait(polls, deadline.min(Instant::now() + WATCH_MAX)).await;
            let results = self.read_all(&steps).await;
            self.begin_polls(polls, &steps, &results);
            let bytes: usize = results.iter().flatten().map(KafkaChunk::batch_bytes).sum();
            let left = deadline.saturating_duration_since(Instant::now());
            if bytes >= self.bytes_min || left.is_zero() || self.is_urgent(&results) {
                return results;
            }
            if bytes > 0 {
                drop(results);
                sleep(left.min(self.timeout / READS_MAX)).await;
            }
        }
    }

    /// Whether to respond with few bytes: with an error, or because more records exist than fit.
    fn is_urgent(&self, results: &[PartitionRead]) -> bool {
        let mut results = self.positions.iter().zip(results);
        results.any(|(position, result)| {
            !result.as_ref().is_ok_and(|chunk| chunk.next_offset(position.offset) >= chunk.bounds.end)
        })
    }

    /// Waits until there is something to do for a partition.
    async fn wait(&self, polls: &mut RemotePolls, until: Instant) -> Vec<ReadStep> {
        // A fetch that does not wait must see all records that were acknowledged before it.
        let poll_of = |polls: &RemotePolls, position: &FetchPosition| {
            polls
                .state(&self.topics[position.topic], position.partition, position.offset)
                .filter(|_| !self.timeout.is_zero())
        };
        polls.update();
        let mut request = WatchRequest { topics: Vec::new(), mode: self.mode, waits: Instant::now() < until };
        for positions in self.positions.chunk_by(|one, next| one.topic == next.topic) {
            let mut partitions = Vec::with_capacity(positions.len());
            for position in positions {
                let poll = poll_of(polls, position);
                request.waits &= poll.is_none_or(|state| matches!(state, Ok(LocalRecords::AtEnd(_))));
                partitions.push(WatchedPartition {
                    partition: position.partition,
                    from: position.offset,
                    is_polled: poll.is_some(),
                });
            }
            request
                .topics
                .push(WatchedTopic { topic: topic_ref(&self.topics[positions[0].topic].topic), partitions });
        }
        let stop = async { _ = timeout_at(until, polls.changed()).await };
        let mut local = self.context.broker.handle.watch(request, stop).await.into_iter();
        polls.update();
        let steps = self.positions.iter().map(|position| match local.next() {
            Some(LocalRecords::Unknown) => {
                let found = poll_of(polls, position).unwrap_or(Ok(LocalRecords::Unknown));
                ReadStep { found, is_local: false }
            }
            found => ReadStep { found: Ok(found.unwrap_or(LocalRecords::Unknown)), is_local: true },
        });
        let steps = steps.collect();
        polls.forget_ended();
        steps
    }

    /// Polls the partitions of other peers that were read to their end.
    fn begin_polls(&self, polls: &mut RemotePolls, steps: &[ReadStep], results: &[PartitionRead]) {
        for ((position, step), result) in self.positions.iter().zip(steps).zip(results) {
            if !step.is_local
                && !matches!(step.found, Ok(LocalRecords::AtEnd(_)))
                && let Ok(chunk) = result
                && let next = chunk.next_offset(position.offset)
                && next >= chunk.bounds.end
                && !self.timeout.is_zero()
            {
                polls.begin(&self.topics[position.topic], position.partition, next, chunk.bounds);
            }
        }
    }

    /// Only the first batch of a response may exceed its limit. Clients close the connection after larger responses.
    async fn read_all(&self, steps: &[ReadStep]) -> Vec<PartitionRead> {
        let mut results = Vec::with_capacity(steps.len());
        let mut unread = Vec::new();
        for step in steps {
            let known = step.found.map(|found| match found {
                LocalRecords::AtEnd(bounds) => bounds,
                _ => {
                    unread.push(results.len());
                    ReadBounds::default()
                }
            });
            results.push(known.map(KafkaChunk::empty));
        }
        let mut left = self.bytes_max;
        for places in unread.chunks(self.concurrency(&unread)) {
            let share = left.div_ceil(places.len());
            let reads = self.read_together(places, steps, share, left < self.bytes_max);
            for (at, mut result) in places.iter().zip(reads.await) {
                if let Ok(chunk) = &mut result {
                    chunk.batches.retain(|batch| {
                        let fits = left == self.bytes_max || batch.bytes() <= left;
                        left = left.saturating_sub(batch.bytes());
                        fits
                    });
                }
                results[*at] = result;
            }
        }
        results
    }

    async fn read_together(
        &self,
        places: &[usize],
        steps: &[ReadStep],
        share: usize,
        has_records: bool,
    ) -> Vec<PartitionRead> {
        let slow = SlowReads::new(self.context.broker.handle.meta().archive.tiering.is_some(), has_records);
        let reads = places.iter().map(async |at| {
            let nothing = async {
                let Ok(LocalRecords::Available { bounds, .. }) = steps[*at].found else {
                    return std::future::pending().await;
                };
                Ok(KafkaChunk::empty(bounds))
            };
            let result = slow.read_or(self.read_one(&self.positions[*at], steps[*at], share), nothing).await;
            if result.as_ref().is_ok_and(|chunk| !chunk.batches.is_empty()) {
                slow.found_records();
            }
            result
        });
        join_all(reads).await
    }

    /// How many of these positions to read at the same time.
    fn concurrency(&self, places: &[usize]) -> usize {
        if places.len() < 2 {
            return 1;
        }
        let meta = self.context.broker.handle.meta();
        let mut topics: Vec<usize> = places.iter().map(|at| self.positions[*at].topic).collect();
        topics.dedup();
        let settings = topics.into_iter().map(|topic| meta.typed_settings(self.topics[topic].topic.id));
        settings.map(|settings| read_concurrency(&settings)).min().unwrap_or(1)
    }

    /// Reads at least one batch, unless the share of the partition is 0.
    async fn read_one(&self, position: &FetchPosition, step: ReadStep, share: usize) -> PartitionRead {
        let FetchPosition { topic, partition, offset, bytes_max } = *position;
        let reader = &self.topics[topic];
        let bytes = bytes_max.max(1).min(share);
        let read = match step.found? {
            LocalRecords::Available { bounds, .. } if bytes == 0 => Ok(KafkaChunk::empty(bounds)),
            LocalRecords::Available { bounds, is_compacted: false } => {
                self.context.service.kafka_reads.read(reader, (partition, offset), bounds, bytes).await
            }
            _ => KafkaChunk::read(reader, partition, offset, bytes).await,
        };
        read.map_err(|problem| read_code(&problem))
    }
}
