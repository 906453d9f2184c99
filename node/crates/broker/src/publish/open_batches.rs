//! The batches of a Kafka connection that are neither stored nor refused for ever. They decide two things:
//!
//! - **With which batch a producer may begin** in a partition that does not know it. Kafka accepts any sequence then, so that the
//!   producer continues after its state has expired. If its first batch fails and the second one is accepted, the first one can
//!   never be stored. So only the earliest open batch may begin.
//! - **Whether a gap in the sequences is temporary.** After `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka takes a new epoch, in which
//!   it may store messages twice. So a batch behind an open one gets a temporary error. So does, once, the batch of a
//!   client that may send it ahead of one that has failed on another connection.

use std::collections::BTreeMap;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::record::BatchProducer;

/// A batch that was not sent again for this many milliseconds is forgotten. Its producer has given up, or uses another peer.
const TIMEOUT_MS: u64 = 30_000;
/// Partitions that are remembered for a connection.
const PARTITIONS_MAX: usize = 4_096;
/// After the last sequence number comes 0.
const SEQUENCES: u64 = 1 << 31;

/// The open batches of a connection, by partition.
#[derive(Debug)]
pub struct OpenBatches<Partition>(BTreeMap<Partition, PartitionBatches>);

#[derive(Debug, Default)]
struct PartitionBatches {
    /// The earliest open batch, with the time of its arrival.
    first: Option<(BatchProducer, u64)>,
    /// The batches that would follow the last one that has arrived, and the last one that has ended.
    after_arrived: BatchProducer,
    after_ended: BatchProducer,
    /// The last batch that got a second try after a gap.
    retried: Option<BatchProducer>,
}

/// A batch that has arrived.
#[derive(Debug, Clone, Copy)]
pub struct OpenBatch {
    /// Whether its producer may begin with it.
    pub may_begin: bool,
    /// Whether it directly follows the previous batch of the connection.
    is_successor: bool,
    producer: BatchProducer,
    next: BatchProducer,
}

impl<Partition> Default for OpenBatches<Partition> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Partition: Ord + Clone> OpenBatches<Partition> {
    /// Records a batch that has arrived.
    pub fn arrived(
        &mut self,
        partition: &Partition,
        producer: BatchProducer,
        records: u32,
        now_ms: u64,
    ) -> OpenBatch {
        if !self.0.contains_key(partition) {
            if self.0.len() >= PARTITIONS_MAX {
                self.0.pop_first();
            }
            self.0.insert(partition.clone(), PartitionBatches::default());
        }
        let batches = self.0.get_mut(partition).expect("inserted above");
        let is_later = batches.first.is_some_and(|(first, since_ms)| {
            let is_same_producer = (first.id, first.epoch) == (producer.id, producer.epoch);
            is_same_producer && first.sequence < producer.sequence && now_ms < since_ms + TIMEOUT_MS
        });
        if !is_later {
            batches.first = Some((producer, now_ms));
        }
        let next =
            BatchProducer { sequence: (producer.sequence + u64::from(records)) % SEQUENCES, ..producer };
        let is_successor = std::mem::replace(&mut batches.after_arrived, next) == producer;
        OpenBatch {
            may_begin: !is_later || failpoints::is_enabled(Failpoint::AnyBatchBegins),
            is_successor,
            producer,
            next,
        }
    }

    /// Whether the producer will send the batch before this one again.
    pub fn awaits_previous(&self, partition: &Partition, batch: OpenBatch) -> bool {
        batch.is_successor
            && self.0.get(partition).is_some_and(|batches| batches.after_ended != batch.producer)
            && !failpoints::is_enabled(Failpoint::GapBehindOpenBatch)
    }

    /// Whether the batch before this one may have failed elsewhere. Returns true once for a batch.
    pub fn allow_retry(&mut self, partition: &Partition, batch: OpenBatch) -> bool {
        self.0.get_mut(partition).is_some_and(|batches| {
            batches.after_ended != batch.producer
                && batches.retried.replace(batch.producer) != Some(batch.producer)
        })
    }

    /// Records that the producer will not send a batch again.
    pub fn ended(&mut self, partition: &Partition, batch: OpenBatch) {
        if let Some(batches) = self.0.get_mut(partition) {
            batches.first.take_if(|(first, _)| *first == batch.producer);
            batches.after_ended = batch.next;
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::ProducerId;

    use super::*;

    fn batch(epoch: u32, sequence: u64) -> BatchProducer {
        BatchProducer { id: ProducerId(1), epoch, sequence }
    }

    #[test]
    fn later_batches_wait_for_the_end_of_the_first() {
        let mut open = OpenBatches::default();
        let [first, second] = [7, 8].map(|sequence| open.arrived(&0, batch(0, sequence), 1, 0));
        assert!(first.may_begin && !second.may_begin);
        assert!(open.arrived(&1, batch(0, 8), 1, 0).may_begin, "another partition");
        assert!(open.arrived(&0, batch(0, 7), 1, 0).may_begin, "a retry");
        open.ended(&0, second);
        assert!(!open.arrived(&0, batch(0, 9), 1, 0).may_begin);
        open.ended(&0, first);
        assert!(open.arrived(&0, batch(0, 9), 1, 0).may_begin);
    }

    #[test]
    fn a_producer_continues_after_it_has_given_up_a_batch() {
        for (next, now_ms) in [(batch(1, 8), 0), (batch(0, 8), TIMEOUT_MS)] {
            let mut open = OpenBatches::default();
            open.arrived(&0, batch(0, 7), 1, 0);
            assert!(open.arrived(&0, next, 1, now_ms).may_begin);
        }
    }

    #[test]
    fn only_a_gap_behind_an_open_batch_is_temporary() {
        let mut open = OpenBatches::default();
        let batches = [0, 2, 4, 9].map(|sequence| open.arrived(&0, batch(0, sequence), 2, 0));
        open.ended(&0, batches[0]);
        assert_eq!(batches.map(|batch| open.awaits_previous(&0, batch)), [false, false, true, false]);
    }
}
