//! Where in a partition to look for a timestamp that Kafka consumers see. Producers choose these, so they have no order.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{Chunk, SlotStateMachine};
use crate::PartitionId;

/// Smaller neighbours are combined into one span. A read of this size costs little more than a smaller one.
const SPAN_BYTES: u64 = 1 << 20;

/// Consecutive records of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeSpan {
    pub offsets: Range<u64>,
    /// See [`Chunk::greatest_ms`].
    pub greatest_ms: Option<i64>,
}

impl SlotStateMachine {
    /// All stored records of a partition, in order.
    pub fn time_spans(&self, partition: PartitionId) -> Vec<TimeSpan> {
        let Some(state) = self.partition(partition) else { return Vec::new() };
        let mut spans: Vec<Chunk> = Vec::new();
        for chunk in state.chunks() {
            match spans.last_mut() {
                Some(last) if last.bytes + chunk.bytes <= SPAN_BYTES => *last = last.followed_by(*chunk),
                _ => spans.push(*chunk),
            }
        }
        let span = |chunk: Chunk| TimeSpan {
            offsets: chunk.first.max(state.log_start())..chunk.end,
            greatest_ms: chunk.greatest_ms,
        };
        spans.into_iter().map(span).collect()
    }

    /// Remembers the greatest timestamp of records that were all read. It is not replicated, but part of the next snapshot.
    pub fn learn_time_span(&mut self, partition: PartitionId, span: &TimeSpan) {
        // The topic was deleted since the read.
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        let log_start = state.log_start();
        for chunk in state.chunks_mut() {
            if span.offsets.start <= chunk.first.max(log_start) && chunk.end <= span.offsets.end {
                chunk.greatest_ms = chunk.greatest_ms.or(span.greatest_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_core::ids::TopicId;
    use hcube_core::record::{Batch, BatchProducer, Record};
    use hcube_log::SortedFileId;

    use super::*;
    use crate::command::SlotCommand;

    const PARTITION: PartitionId = (TopicId(1), 0);

    /// Three chunks in files, each with one batch of two records.
    fn slot() -> SlotStateMachine {
        let mut slot = SlotStateMachine::default();
        slot.apply(1, &SlotCommand::Open { partition: PARTITION, version: 1 });
        let record = Record { value: vec![0; 400_000].into(), ..Record::default() };
        let batch = Batch::build(BatchProducer::default(), [&record, &record]).unwrap();
        for number in 0..3 {
            let batch = batch.bytes().clone();
            let publish = SlotCommand::Publish {
                partition: PARTITION,
                base_offset: 2 * number,
                timestamp_ms: 10 + number,
                batch,
                mark: None,
            };
            slot.apply(2 + number, &publish);
        }
        slot.apply(5, &SlotCommand::LogStart { partition: PARTITION, offset: 1, messages: None });
        slot.flushed(5, &BTreeSet::new(), Some(SortedFileId::default()));
        slot
    }

    fn span(offsets: Range<u64>, greatest_ms: Option<i64>) -> TimeSpan {
        TimeSpan { offsets, greatest_ms }
    }

    #[test]
    fn snapshots_keep_the_greatest_timestamps() {
        let decoded = SlotStateMachine::decode(&slot().encode()).unwrap();
        assert_eq!(
            decoded.time_spans(PARTITION),
            [span(1..2, Some(10)), span(2..4, Some(11)), span(4..6, Some(12))]
        );
    }

    #[test]
    fn chunks_of_older_snapshots_learn_their_timestamps() {
        let encoded = slot().encode();
        // The number of chunks, and two bytes for each.
        let mut old = SlotStateMachine::decode(&encoded.slice(..encoded.len() - 7)).unwrap();
        old.learn_time_span(PARTITION, &span(1..5, Some(11)));
        assert_eq!(old.time_spans(PARTITION), [span(1..2, Some(11)), span(2..4, Some(11)), span(4..6, None)]);
    }
}
