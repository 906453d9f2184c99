//! How far topics are compacted, as their leaders report it.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use hcube_api::Problem;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::topics::{CompactionMode, PartitionCompaction, TopicCompaction};
use hcube_broker::request::StartPosition;
use hcube_broker::slot::COUNTED_BYTES_MAX;
use hcube_broker::{Answer, Request};
use hcube_core::feature;
use hcube_core::meta::{Meta, Topic};

use super::broker::{BrokerClient, topic_ref};
use super::error::unexpected_answer;
use super::reader::{ReadLimits, TopicReader};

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
        let answer = self
            .request(Request::DescribeCompaction { topic: topic_ref(topic), partition, from })
            .await?
            .answer;
        let Answer::Compaction { state, mut messages, estimated } = answer else {
            return Err(unexpected_answer(&answer));
        };
        if let Some((offsets, estimate)) = estimated {
            messages = messages - estimate
                + self.count_messages(topic, partition, &offsets).await.unwrap_or(estimate);
        }
        let mut compaction = PartitionCompaction::default();
        compaction.messages = messages;
        compaction.compacted = state.marks.compacted;
        compaction.horizon = state.decision.horizon.max(state.marks.dropped);
        Ok(compaction)
    }

    /// The number of messages at these offsets, if one read returns all of them.
    async fn count_messages(&self, topic: &Topic, partition: u16, offsets: &Range<u64>) -> Option<u64> {
        let reader = TopicReader {
            broker: self.clone(),
            topic: Arc::new(topic.clone()),
            replica: None,
            leader: true,
            skips_deleted: true,
            isolation: Default::default(),
            may_lag: false,
        };
        let limits = ReadLimits { records: u32::MAX, bytes: COUNTED_BYTES_MAX, wait_ms: 0 };
        let chunk = reader.read_stored(partition, StartPosition::Offset(offsets.start), limits).await.ok()?;
        let frames = chunk.stored_frames().ok().filter(|_| chunk.next_offset() >= Some(offsets.end))?;
        Some(frames.iter().flat_map(BatchFrame::offsets).filter(|offset| offsets.contains(offset)).count()
            as u64)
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
