//! Delivers messages to the consumers of a group, and stores their acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join_all};
use hcube_api::groups::{GroupAcks, LeaseId, PullGroup};
use hcube_api::messages::frames::BatchFrame;
use hcube_api::messages::{PullQuery, unknown_partition};
use hcube_api::{Code, Problem};
use hcube_broker::holes::{DeliveryLimits, fit_lease};
use hcube_core::ids::Vertex;
use hcube_protocol::Error;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::request::{LeasedRun, StartPosition, StoredBatch, Take};
use tokio::time::Instant;

use super::GroupClient;
use super::availability::GroupRegistry;
use crate::service::error::{RequestKind, from_broker};
use crate::service::reads::read_cache::{ReadCache, ReadSource};
use crate::service::reads::reader::{ReadLimits, TopicReader};
use crate::service::reads::shared_chunk::SharedChunk;

/// Bytes of the reason of a dead message that are stored.
const REASON_BYTES_MAX: usize = 200;

/// Bytes of batches after which a delivery ends. Leases are limited by the size of the stored batches, which may be compressed.
const DELIVERY_BYTES_MAX: usize = 16 << 20;

/// Runs of consecutive offsets in one delivery from a compacted topic.
const RUNS_MAX: usize = 250;

/// How many pulls in a row take messages from one partition, on average. Their acknowledgements are in the same log entry.
const PULLS_PER_PARTITION: u32 = 8;

/// Changes of one partition, each with the lease that it came from.
type PartitionAcks = Vec<(LeaseId, GroupChange)>;

/// The result of [`GroupClient::settle`].
#[derive(Default)]
struct Settled<'a> {
    /// Leases whose outcome does not count.
    lost: Vec<LeaseId>,
    /// The messages that were taken, if any, and whether there are more.
    taken: Option<(Option<LeasedMessages<'a>>, bool)>,
    path: Vec<Vertex>,
}

/// The result of [`GroupClient::take`].
pub(crate) struct GroupDelivery<'a> {
    pub leased: Option<LeasedMessages<'a>>,
    /// Leases whose outcome does not count.
    pub lost: Vec<LeaseId>,
    pub path: Vec<Vertex>,
}

/// Messages of one partition that are leased for this request. They are released unless they are
/// [delivered](Self::delivered).
pub(crate) struct LeasedMessages<'a> {
    client: &'a Arc<GroupClient>,
    partition: u16,
    run: LeasedRun,
    /// The batches with the messages, once they are read.
    pub batches: Vec<BatchFrame>,
    /// Whether some offsets between them may have no message.
    pub has_holes: bool,
    is_delivered: bool,
}

impl LeasedMessages<'_> {
    pub fn lease(&self) -> LeaseId {
        let LeasedRun { lease, first, end, .. } = self.run;
        LeaseId { partition: self.partition, number: lease, first, end }
    }

    /// The number of this delivery, from 1.
    pub fn attempt(&self) -> u16 {
        self.run.failures.saturating_add(1)
    }

    /// Reads the batches with these messages from any replica. If they are too large together, the last messages are released. Returns
    /// false if a compaction has removed all of them.
    async fn read(&mut self, cache: &ReadCache, limits: DeliveryLimits) -> Result<bool, Problem> {
        let read = self.client.read(cache, self.partition, self.run);
        self.batches = if self.client.broker.handle.meta().archive.tiering.is_some() {
            // A lease that ran out while the store is slow would count as a failed attempt.
            let timeout = Duration::from_millis(u64::from(self.client.group.settings.lease_ms) / 2);
            let slow = |_| from_broker(&Error::Store("too slow for the lease".into()), RequestKind::Other);
            tokio::time::timeout(timeout, read).await.map_err(slow)??
        } else {
            read.await?
        };
        let mut end = self.run.first;
        let is_dense = self.batches.iter().all(|frame| {
            frame.base_offset <= std::mem::replace(&mut end, frame.end()) && !frame.batch.is_sparse()
        });
        let end = self.batches.last().map_or(self.run.end, BatchFrame::end);
        if is_dense && self.run.end - self.run.first <= limits.records {
            if end < self.run.end {
                self.release_from(end);
                self.run.end = end;
            }
            return Ok(true);
        }
        let fit = |limits| {
            let offsets =
                self.batches.iter().flat_map(BatchFrame::offsets).filter(|offset| *offset >= self.run.first);
            fit_lease(&self.run, offsets, end, limits)
        };
        let mut fitted = fit(limits);
        match self.client.consume(self.partition, std::mem::take(&mut fitted.changes), None).await {
            // The state of the slot has no room for so many runs.
            Err(problem) if problem.code == Code::LimitReached && limits.runs > 1 => {
                fitted = fit(DeliveryLimits { runs: 1, ..limits });
                self.client.consume(self.partition, fitted.changes, None).await?
            }
            consumed => consumed?,
        };
        let offsets = fitted.offsets;
        (self.run.first, self.run.end) = (offsets.start, offsets.end);
        self.batches.retain(|frame| frame.base_offset < offsets.end && frame.end() > offsets.start);
        self.has_holes = !is_dense;
        self.is_delivered = offsets.is_empty();
        Ok(!offsets.is_empty())
    }

    /// Returns the messages from this offset on to the group.
    fn release_from(&self, first: u64) {
        let LeasedRun { lease, end, .. } = self.run;
        let (client, partition) = (Arc::clone(self.client), self.partition);
        let task = async move {
            let release = GroupChange::Settle { outcome: DeliveryOutcome::Release, lease, first, end };
            if let Err(problem) = client.consume(partition, vec![release], None).await {
                tracing::debug!(%problem, "cannot release messages; another consumer gets them when the lease ends");
            }
        };
        tokio::spawn(task.boxed());
    }

    /// Keeps the messages leased for the consumer.
    pub fn delivered(mut self) {
        self.is_delivered = true;
    }
}

impl Drop for LeasedMessages<'_> {
    fn drop(&mut self) {
        if !self.is_delivered {
            self.release_from(self.run.first);
        }
    }
}

impl GroupClient {
    /// Stores outcomes. Returns the leases whose outcome does not count, and the path of a request.
    ///
    /// # Errors
    /// `unknown-partition`; those of the leaders.
    pub async fn acknowledge(
        self: &Arc<Self>,
        acks: &GroupAcks,
    ) -> Result<(Vec<LeaseId>, Vec<Vertex>), Problem> {
        let Settled { lost, path, .. } = self.settle(self.changes(acks)?, None).await?;
        Ok((lost, path))
    }

    /// The changes of each partition, in the order in which they apply.
    fn changes(&self, acks: &GroupAcks) -> Result<BTreeMap<u16, PartitionAcks>, Problem> {
        let settle = |outcome| {
            move |lease: &LeaseId| {
                let LeaseId { number, first, end, .. } = *lease;
                (*lease, GroupChange::Settle { outcome, lease: number, first, end })
            }
        };
        let reject = acks.dead.iter().map(|rejected| {
            let LeaseId { number, first, end, .. } = rejected.lease;
            let reason = rejected.reason[..rejected.reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
            (rejected.lease, GroupChange::Reject { lease: number, first, end, reason })
        });
        let mut done = acks.done.clone();
        // In an ordered group, a message only counts after those before it.
        done.sort_unstable_by_key(|lease| lease.first);
        let changes = done.iter().map(settle(DeliveryOutcome::Done));
        let changes = changes.chain(acks.retry.iter().map(settle(DeliveryOutcome::Retry))).chain(reject);
        let changes = changes.chain(acks.release.iter().map(settle(DeliveryOutcome::Release)));
        let mut by_partition: BTreeMap<u16, PartitionAcks> = BTreeMap::new();
        for (lease, change) in changes.chain(acks.renew.iter().map(settle(DeliveryOutcome::Renew))) {
            if lease.partition >= self.topic.partitions {
                return Err(unknown_partition(lease.partition, self.topic.partitions));
            }
            by_partition.entry(lease.partition).or_default().push((lease, change));
        }
        Ok(by_partition)
    }

    /// Stores outcomes, and takes messages from one partition at the same time.
    async fn settle(
        self: &Arc<Self>,
        mut acks: BTreeMap<u16, PartitionAcks>,
        take: Option<(u16, Take)>,
    ) -> Result<Settled<'_>, Problem> {
        if let Some((partition, _)) = take {
            acks.entry(partition).or_default();
        }
        let requests = acks.into_iter().map(|(partition, changes)| async move {
            let take = take.filter(|(from, _)| *from == partition).map(|(_, take)| take);
            let (leases, changes): (Vec<_>, Vec<_>) = changes.into_iter().unzip();
            let consumed = self.consume(partition, changes, take).await?;
            let lost = consumed.lost.iter().filter_map(|at| leases.get(*at as usize).copied()).collect();
            let leased = consumed.run.map(|run| LeasedMessages {
                client: self,
                partition,
                run,
                batches: Vec::new(),
                has_holes: false,
                is_delivered: false,
            });
            let taken = take.map(|_| (leased, consumed.available));
            Ok::<Settled<'_>, Problem>(Settled { lost, taken, path: consumed.path })
        });
        let path = vec![self.broker.view().status.vertex];
        let mut all = Settled { path, ..Settled::default() };
        for settled in join_all(requests).await {
            let settled = settled?;
            all.lost.extend(settled.lost);
            all.taken = all.taken.or(settled.taken);
            all.path = settled.path;
        }
        Ok(all)
    }

    /// Stores outcomes, and leases and reads messages of one partition. Waits for messages as long as the request allows. Without
    /// `accepts_holes`, their offsets are consecutive.
    ///
    /// # Errors
    /// `unknown-partition`; `not-ready` if this peer is isolated; those of the leaders.
    pub async fn take(
        self: &Arc<Self>,
        (registry, cache): (&GroupRegistry, &ReadCache),
        accepts_holes: bool,
        request: &PullGroup,
        acks: &GroupAcks,
    ) -> Result<GroupDelivery<'_>, Problem> {
        let availability = registry.group(self);
        let deadline = Instant::now() + Duration::from_millis(request.wait.into());
        let holder = rand::random::<u64>().max(1);
        let take = Take { holder, max_records: request.max, max_bytes: request.max_bytes, wait_ms: 0 };
        let mut acks = self.changes(acks)?;
        let mut has_stored = false;
        let (mut lost, mut path) = (Vec::new(), vec![self.broker.view().status.vertex]);
        let leased = loop {
            let has_acks = !acks.is_empty();
            let stays = !rand::random_ratio(1, PULLS_PER_PARTITION);
            if !stays {
                // Finds messages in other partitions, although this one still has some.
                let _pending = availability.drive(self).now_or_never();
            }
            let same = acks.keys().next().copied().filter(|_| stays);
            let from = match availability.next(same) {
                Some(partition) => Some(partition),
                // Store the outcomes before waiting.
                None if has_acks => acks.keys().next().copied(),
                None if request.wait == 0 => availability.ask(self).await?,
                None => match availability.wait(self, deadline).await {
                    // The outcomes are stored, so the client must not send them to another peer.
                    Err(_) if has_stored => None,
                    from => from?,
                },
            };
            let Some(partition) = from else { break None };
            let settled = self.settle(std::mem::take(&mut acks), Some((partition, take))).await;
            // The next pull tries another partition first.
            let settled = settled.inspect_err(|_| availability.update(partition, false))?;
            has_stored |= has_acks;
            lost.extend(settled.lost);
            path = settled.path;
            let Some((leased, available)) = settled.taken else { continue };
            availability.update(partition, available);
            let Some(mut leased) = leased else { continue };
            let limits = DeliveryLimits {
                records: request.max.into(),
                runs: if accepts_holes { RUNS_MAX } else { 1 },
            };
            let end = leased.run.end;
            let has_messages = leased.read(cache, limits).await?;
            if !has_messages || leased.run.end < end {
                availability.update(partition, true);
            }
            if has_messages {
                break Some(leased);
            }
        };
        Ok(GroupDelivery { leased, lost, path })
    }

    /// Reads the batches of leased messages from any replica.
    async fn read(
        &self,
        cache: &ReadCache,
        partition: u16,
        run: LeasedRun,
    ) -> Result<Vec<BatchFrame>, Problem> {
        let reader = TopicReader::new(&self.broker, &self.topic);
        let (mut batches, mut from, mut bytes) = (Vec::new(), run.first, 0);
        let source = ReadSource::new(&reader, partition);
        while from < run.end && bytes < DELIVERY_BYTES_MAX {
            if let Some(batch) = cache.containing((source, from)).and_then(|chunk| chunk.part(from)) {
                from = batch.end();
                bytes += batch.batch.bytes().len();
                batches.push(batch);
                continue;
            }
            let records = u32::try_from(run.end - from).unwrap_or(u32::MAX);
            let limits = ReadLimits { records, bytes: PullQuery::MAX_BYTES_MAX, wait_ms: 0 };
            let mut chunk = reader.read(partition, StartPosition::Offset(from), limits).await?;
            let read = chunk.frames()?;
            let Some(last) = read.last() else {
                return Err(Problem::new(Code::Damaged, "this replica cannot read the leased messages"));
            };
            from = last.end();
            if from > run.end {
                // The next consumer gets the rest of this batch.
                chunk.from = last.base_offset;
                // A copy, because the batch may share the memory of the whole read.
                let stored = chunk
                    .batches
                    .pop()
                    .map(|stored| StoredBatch { batch: stored.batch.to_vec().into(), ..stored });
                chunk.batches = Vec::from_iter(stored);
                cache.put((source, chunk.from), &Arc::new(SharedChunk::new(chunk, from)));
            }
            bytes += read.iter().map(|frame| frame.batch.bytes().len()).sum::<usize>();
            batches.extend(read);
        }
        Ok(batches)
    }
}
