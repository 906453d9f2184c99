//! Tells a gap in a producer's sequences from a temporary failure of its previous batch.
//!
//! Kafka answers `OUT_OF_ORDER_SEQUENCE_NUMBER` to both. librdkafka then takes a new epoch, in which it repeats the batches of all
//! partitions whose outcome is unknown, so that some are stored twice. After a temporary error, it keeps its epoch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hcube_core::record::BatchProducer;
use hcube_core::topic::Name;

/// Partitions that are remembered for a connection.
const PARTITIONS_MAX: usize = 4_096;
/// After the last sequence number comes 0.
const SEQUENCES: u64 = 1 << 31;

/// Whether a batch has ended so that its producer will not send it again.
type HasEnded = Arc<AtomicBool>;

/// For each partition, what would follow the last batch of a connection.
#[derive(Debug, Default)]
pub(super) struct LastBatches(BTreeMap<(Name, i32), (BatchProducer, HasEnded)>);

/// A batch and the one directly before it on the same connection.
#[derive(Debug)]
pub(super) struct Succession {
    previous: Option<HasEnded>,
    own: HasEnded,
}

impl LastBatches {
    /// Records a batch that has arrived.
    pub fn arrived(&mut self, partition: &(Name, i32), batch: BatchProducer, records: u32) -> Succession {
        if self.0.len() >= PARTITIONS_MAX && !self.0.contains_key(partition) {
            self.0.pop_first();
        }
        let own = HasEnded::default();
        let next = BatchProducer { sequence: (batch.sequence + u64::from(records)) % SEQUENCES, ..batch };
        let last = self.0.insert(partition.clone(), (next, Arc::clone(&own)));
        let previous = last.filter(|(expected, _)| *expected == batch).map(|(_, has_ended)| has_ended);
        Succession { previous, own }
    }
}

impl Succession {
    /// Whether the producer will send the previous batch again.
    pub fn awaits_previous(&self) -> bool {
        self.previous.as_ref().is_some_and(|has_ended| !has_ended.load(Ordering::Relaxed))
    }

    /// Records that the producer will not send this batch again.
    pub fn end(&self) {
        self.own.store(true, Ordering::Relaxed);
    }
}
