//! Decides with which batch a Kafka producer may begin in a partition that does not know it.
//!
//! Kafka accepts any sequence from such a producer, so that it continues after its state has expired. If its first batch fails and
//! the second one is accepted, the first one can never be stored. So only the earliest open batch of a connection may begin.

use std::collections::BTreeMap;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::record::BatchProducer;

/// A batch that was not sent again for this many milliseconds is forgotten. Its producer has given up, or uses another peer.
const TIMEOUT_MS: u64 = 30_000;
/// Partitions that are remembered for a connection.
const PARTITIONS_MAX: usize = 4_096;

/// The earliest batch of a connection in each partition that is neither stored nor refused for ever, with the time of its arrival.
#[derive(Debug)]
pub struct FirstBatches<Partition>(BTreeMap<Partition, (BatchProducer, u64)>);

impl<Partition> Default for FirstBatches<Partition> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<Partition: Ord + Clone> FirstBatches<Partition> {
    /// Records a batch that has arrived. Returns whether its producer may begin with it.
    pub fn arrived(&mut self, partition: &Partition, batch: BatchProducer, now_ms: u64) -> bool {
        let is_recent = |since_ms: u64| now_ms < since_ms + TIMEOUT_MS;
        let follows = self.0.get(partition).is_some_and(|(first, since_ms)| {
            let is_same_producer = (first.id, first.epoch) == (batch.id, batch.epoch);
            is_same_producer && first.sequence < batch.sequence && is_recent(*since_ms)
        });
        if follows {
            return failpoints::is_enabled(Failpoint::AnyBatchBegins);
        }
        if self.0.len() >= PARTITIONS_MAX {
            self.0.pop_first();
        }
        self.0.insert(partition.clone(), (batch, now_ms));
        true
    }

    /// Records that the producer will not send a batch again.
    pub fn ended(&mut self, partition: &Partition, batch: BatchProducer) {
        if self.0.get(partition).is_some_and(|(first, _)| *first == batch) {
            self.0.remove(partition);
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
        let mut first = FirstBatches::default();
        assert!(first.arrived(&0, batch(0, 7), 0));
        assert!(!first.arrived(&0, batch(0, 8), 0));
        assert!(first.arrived(&1, batch(0, 8), 0), "another partition");
        assert!(first.arrived(&0, batch(0, 7), 0), "a retry");
        first.ended(&0, batch(0, 8));
        assert!(!first.arrived(&0, batch(0, 9), 0));
        first.ended(&0, batch(0, 7));
        assert!(first.arrived(&0, batch(0, 9), 0));
    }

    #[test]
    fn a_producer_continues_after_it_has_given_up_a_batch() {
        for (next, now_ms) in [(batch(1, 8), 0), (batch(0, 8), TIMEOUT_MS)] {
            let mut first = FirstBatches::default();
            first.arrived(&0, batch(0, 7), 0);
            assert!(first.arrived(&0, next, now_ms));
        }
    }
}
