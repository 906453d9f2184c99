//! How far topics are compacted, and how many messages are between their holes, as their leaders report it.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hcube_api::Problem;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::topics::{CompactionMode, PartitionCompaction, TopicCompaction};
use hcube_core::feature;
use hcube_metadata::{Meta, Topic};
use hcube_protocol::request::{StartPosition, ask};
use hcube_protocol::slot::{COUNTED_BYTES_MAX, MessageCount, Tally};
use hcube_protocol::transaction::Isolation;

use super::reader::{ReadLimits, TopicReader};
use crate::service::broker::{BrokerClient, topic_ref};

/// Partitions that are described concurrently.
const CONCURRENCY: usize = 32;

/// `None` if the topic has never asked for compaction, and has had no transaction.
pub(crate) fn mode(meta: &Meta, topic: &Topic) -> Option<CompactionMode> {
    let settings = meta.typed_settings(topic.id);
    match (settings.compacts, settings.may_have_holes) {
        (true, true) => Some(CompactionMode::On),
        (true, false) => Some(CompactionMode::Requested),
        (false, true) => Some(CompactionMode::Off),
        (false, false) => meta.has_transactions(topic.id).then_some(CompactionMode::Never),
    }
}

impl BrokerClient {
    /// Whether some offsets of a topic may have no message.
    pub fn may_have_holes(&self, topic: &Topic) -> bool {
        let meta = self.handle.meta();
        meta.feature_level >= feature::COMPACTION
            && (meta.may_have_holes(topic.id) || meta.has_transactions(topic.id))
    }

    /// The compaction of a partition, with its messages from an offset on. Call it only if there are holes, or [may be](Self::may_have_holes).
    ///
    /// # Errors
    /// Those of the leader.
    pub async fn partition_compaction(
        &self,
        topic: &Topic,
        partition: u16,
        from: u64,
    ) -> Result<PartitionCompaction, Problem> {
        let Tally { ends, compaction: state, count, .. } = self.tally(topic, partition, from).await?;
        let mut compaction = PartitionCompaction::default();
        compaction.messages = count.committed;
        compaction.open = count.open;
        compaction.compacted = state.marks.compacted;
        compaction.compacting = state.decision.below;
        compaction.horizon = state.decision.horizon.max(state.marks.dropped);
        compaction.stored_end = ends.open.is_some().then_some(ends.stored);
        if count.committed > 0 && ends.open.is_some_and(|open| !open.is_empty()) {
            let behind = self.tally(topic, partition, from.max(ends.visible.0)).await?;
            compaction.waiting = behind.count.committed.min(count.committed);
        }
        Ok(compaction)
    }

    /// Counts the messages of a partition with holes, from an offset to its stored end.
    ///
    /// # Errors
    /// Those of the leader.
    pub async fn tally(&self, topic: &Topic, partition: u16, from: u64) -> Result<Tally, Problem> {
        let request = ask::DescribeCompaction { topic: topic_ref(topic), partition, from };
        let mut tally = self.request(request).await?.answer;
        let Some((offsets, rest)) = tally.estimated.take() else { return Ok(tally) };
        let count = |isolation| self.count_messages(topic, partition, &offsets, isolation).boxed();
        let committed = count(Isolation::Settled).await;
        let all = if tally.count.open > 0 { count(Isolation::Unaborted).await } else { committed };
        if let Some((committed, all)) = committed.zip(all) {
            tally.count = MessageCount {
                committed: rest.committed + committed,
                open: rest.open + all.saturating_sub(committed),
            };
        }
        Ok(tally)
    }

    /// Reads some offsets to count their messages.
    async fn count_messages(
        &self,
        topic: &Topic,
        partition: u16,
        offsets: &Range<u64>,
        isolation: Isolation,
    ) -> Option<u64> {
        let reader = TopicReader { isolation, ..TopicReader::at_leader(self, &Arc::new(topic.clone())) };
        let mut next = offsets.start;
        let mut count = 0;
        while next < offsets.end {
            let records = u32::try_from(offsets.end - next).unwrap_or(u32::MAX);
            let limits = ReadLimits { records, bytes: COUNTED_BYTES_MAX, wait_ms: 0 };
            let chunk = reader.read_stored(partition, StartPosition::Offset(next), limits).await.ok()?;
            let frames = chunk.stored_frames().ok()?;
            count += frames
                .iter()
                .flat_map(BatchFrame::offsets)
                .filter(|offset| (next..offsets.end).contains(offset))
                .count() as u64;
            next = chunk.next_offset().filter(|end| *end > next)?;
        }
        Some(count)
    }

    /// The compaction of a topic, if it has a [`mode`]. Partitions whose leader does not respond in time are unknown.
    pub async fn topic_compaction(&self, topic: &Topic, timeout_ms: u32) -> Option<TopicCompaction> {
        let mode = mode(&self.handle.meta(), topic)?;
        let (broker, count) = (
            &Self { timeout_ms, ..self.clone() },
            if self.may_have_holes(topic) { topic.partitions } else { 0 },
        );
        let requests: Vec<_> =
            (0..count).map(|partition| broker.partition_compaction(topic, partition, 0)).collect();
        Some(TopicCompaction::new(
            mode,
            stream::iter(requests).buffered(CONCURRENCY).map(Result::ok).collect().await,
        ))
    }
}
