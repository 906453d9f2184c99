//! What a watch adds to a subscription: a filter of keys, the moment when it has caught up, and a check for missed deletions.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::cursor::Cursor;
use hcube_api::keys::{DELETIONS_MISSED, KeysQuery};
use hcube_api::{Code, Problem};
use hcube_broker::request::StartPosition;

use crate::service::reader::partitions::CONCURRENCY;
use crate::service::reader::{ReadLimits, TopicChunk, TopicReader};

#[derive(Debug)]
pub(super) struct WatchState {
    pub query: KeysQuery,
    /// The end of each partition at the start. `None` once the watch has reached all of them.
    ends: Option<BTreeMap<u16, u64>>,
    /// The client has no value whose tombstone is below this offset of a partition.
    safe: BTreeMap<u16, u64>,
}

impl WatchState {
    /// # Errors
    /// Those of the leaders.
    pub async fn begin(reader: &TopicReader, query: KeysQuery) -> Result<Self, Problem> {
        let is_new = |partition| query.from.as_ref().and_then(|cursor| cursor.get(partition)).is_none();
        let describe = |partition| {
            let asks = is_new(partition) && reader.broker.may_have_holes(&reader.topic);
            async move {
                // A leader delivers no value whose tombstone is below its horizon.
                let safe = if asks {
                    reader.broker.partition_compaction(&reader.topic, partition, 0).await?.horizon
                } else {
                    0
                };
                let end = reader
                    .read_stored(
                        partition,
                        StartPosition::Latest,
                        ReadLimits { records: 0, bytes: 1, wait_ms: 0 },
                    )
                    .await?;
                Ok::<_, Problem>(((partition, end.high_watermark), (partition, safe)))
            }
        };
        let requests: Vec<_> = (0..reader.topic.partitions).map(describe).collect();
        let (ends, safe) = stream::iter(requests).buffered(CONCURRENCY).try_collect().await?;
        Ok(Self { query, ends: Some(ends), safe })
    }

    /// Call it before a chunk is sent.
    ///
    /// # Errors
    /// `offset-out-of-range` if the client may have missed a tombstone; those of the leader.
    pub async fn examine(&mut self, reader: &TopicReader, chunk: &TopicChunk) -> Result<(), Problem> {
        if chunk.first_hole().is_none() {
            return Ok(());
        }
        // The message that replaces a missing one may be behind the end.
        let end = self.ends.as_mut().and_then(|ends| ends.get_mut(&chunk.partition));
        end.into_iter().for_each(|end| *end = chunk.high_watermark.max(*end));
        let horizon =
            reader.broker.partition_compaction(&reader.topic, chunk.partition, u64::MAX).await?.horizon;
        if horizon <= chunk.from.max(self.safe.get(&chunk.partition).copied().unwrap_or(0)) {
            return Ok(());
        }
        let detail = format!(
            "this watch may have missed deletions in partition {}, because tombstones only stay for delete.retention.ms; begin again \
             without a cursor, and with an empty table",
            chunk.partition
        );
        Err(Problem::new(Code::OffsetOutOfRange, detail).with("reason", DELETIONS_MISSED))
    }

    /// Returns true once, when the cursor has reached all ends.
    pub fn catches_up(&mut self, cursor: &Cursor) -> bool {
        self.ends
            .take_if(|ends| ends.iter().all(|(partition, end)| cursor.get(*partition).unwrap_or(0) >= *end))
            .is_some()
    }
}
