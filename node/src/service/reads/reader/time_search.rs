//! Finds records by the timestamps that Kafka consumers see.
//!
//! The leader knows the greatest timestamp in each span of a partition, so only spans that can have the record are read. A span of
//! an older version has none. It is read completely once, and the leader remembers the result.

use std::ops::Range;

use hcube_api::Problem;
use hcube_api::messages::frames::BatchFrame;
use hcube_core::feature;
use hcube_core::record::kafka::{NO_TIMESTAMP, TimeSource};
use hcube_core::record::{BatchError, is_large};
use hcube_protocol::request::{StartPosition, ask};
use hcube_protocol::slot::TimeSpan;

use super::{ReadLimits, TopicChunk, TopicReader, damaged};
use crate::service::broker::topic_ref;
use crate::service::limits::blocking::{run_blocking, run_expanding};

/// Bytes of one read.
const READ_BYTES: u32 = 1 << 20;

/// A record that a search has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimedOffset {
    pub offset: u64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// Which record a search wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeTarget {
    /// The first one whose timestamp is not less than this.
    From(i64),
    /// The first one with the greatest timestamp.
    Greatest,
}

/// Whether consumers see the time of the leader for a batch. `by_topic` is the setting of its topic.
pub(crate) fn has_leader_time(frame: &BatchFrame, by_topic: bool) -> bool {
    match frame.batch.time_source() {
        TimeSource::Unknown => by_topic,
        source => source == TimeSource::Leader,
    }
}

#[derive(Debug, Clone, Copy)]
struct Search {
    target: TimeTarget,
    has_append_times: bool,
    found: Option<TimedOffset>,
    /// The greatest timestamp in the current span, if the leader lacks it.
    learned_ms: Option<i64>,
}

impl Search {
    /// Whether records from this offset on, with at most this timestamp, can be better than the one that was found.
    fn wants(&self, offset: u64, greatest_ms: i64) -> bool {
        match (self.target, self.found) {
            (TimeTarget::From(from_ms), found) => found.is_none() && greatest_ms >= from_ms,
            (TimeTarget::Greatest, None) => true,
            (TimeTarget::Greatest, Some(found)) => (greatest_ms, found.offset) > (found.timestamp_ms, offset),
        }
    }

    fn examine(&mut self, frame: &BatchFrame) -> Result<(), BatchError> {
        let leader_ms = frame.timestamp_ms;
        let stored_ms = frame.batch.greatest_timestamp_ms(leader_ms)?;
        let has_leader_time = has_leader_time(frame, self.has_append_times);
        let greatest_ms = if has_leader_time { leader_ms.cast_signed() } else { stored_ms };
        self.learned_ms = self.learned_ms.map(|learned_ms| learned_ms.max(stored_ms).max(greatest_ms));
        if !self.wants(frame.base_offset, greatest_ms) {
            return Ok(());
        }
        let from_ms = if let TimeTarget::From(from_ms) = self.target { from_ms } else { greatest_ms };
        let found = if has_leader_time {
            frame.batch.deltas().next().map(|delta| (delta, greatest_ms))
        } else {
            frame.batch.find_timestamp(leader_ms, from_ms)?
        };
        if let Some((index, timestamp_ms)) = found {
            self.found = Some(TimedOffset { offset: frame.base_offset + u64::from(index), timestamp_ms });
        }
        Ok(())
    }
}

impl TopicReader {
    /// Finds a record in a partition.
    ///
    /// # Errors
    /// Those of a read.
    pub async fn find_time(
        &self,
        partition: u16,
        target: TimeTarget,
    ) -> Result<Option<TimedOffset>, Problem> {
        let meta = self.broker.handle.meta();
        let has_append_times = meta.typed_settings(self.topic.id).has_append_times;
        let mut spans = if meta.feature_level >= feature::TIME_INDEX {
            self.time_index(partition, None).await?
        } else {
            let end = self.read_stored(partition, StartPosition::Latest, ReadLimits::OFFSETS).await?;
            vec![TimeSpan { offsets: end.log_start..end.high_watermark, greatest_ms: Some(i64::MAX) }]
        };
        if target == TimeTarget::Greatest {
            spans.sort_by_key(|span| std::cmp::Reverse(span.greatest_ms.unwrap_or(i64::MAX)));
        }
        let mut search = Search { target, has_append_times, found: None, learned_ms: None };
        for TimeSpan { offsets, greatest_ms } in spans {
            let bound_ms = greatest_ms.unwrap_or(i64::MAX);
            if !search.wants(offsets.start, bound_ms) {
                continue;
            }
            search.learned_ms = greatest_ms.is_none().then_some(NO_TIMESTAMP);
            search = self.search_span(partition, offsets.clone(), bound_ms, search).await?;
            if search.learned_ms.is_some() {
                self.time_index(partition, Some(TimeSpan { offsets, greatest_ms: search.learned_ms }))
                    .await?;
            }
        }
        Ok(search.found)
    }

    async fn search_span(
        &self,
        partition: u16,
        mut offsets: Range<u64>,
        bound_ms: i64,
        mut search: Search,
    ) -> Result<Search, Problem> {
        while !offsets.is_empty() && (search.learned_ms.is_some() || search.wants(offsets.start, bound_ms)) {
            let records = u32::try_from(offsets.end - offsets.start).unwrap_or(u32::MAX);
            let limits = ReadLimits { records, bytes: READ_BYTES, wait_ms: 0 };
            let chunk = self.read_stored(partition, StartPosition::Offset(offsets.start), limits).await?;
            let has_large = chunk.batches.iter().any(|stored| is_large(&stored.batch));
            let (bytes, end) = (chunk.bytes(), offsets.end);
            let examine = move || examine_all(search, &chunk, end);
            (search, offsets.start) =
                if has_large { run_expanding(examine).await? } else { run_blocking(bytes, examine).await? };
        }
        Ok(search)
    }

    async fn time_index(&self, partition: u16, learned: Option<TimeSpan>) -> Result<Vec<TimeSpan>, Problem> {
        let request = ask::TimeIndex { topic: topic_ref(&self.topic), partition, learned };
        Ok(self.broker.request(request).await?.answer)
    }
}

/// Examines the batches below `end`. Returns the offset behind the chunk as well.
fn examine_all(mut search: Search, chunk: &TopicChunk, end: u64) -> Result<(Search, u64), Problem> {
    let frames = chunk.stored_frames()?;
    for frame in frames.iter().filter(|frame| frame.base_offset < end && frame.batch.messages_count() > 0) {
        search.examine(frame).map_err(|error| damaged(&error))?;
    }
    Ok((search, frames.last().map_or(end, BatchFrame::end)))
}
