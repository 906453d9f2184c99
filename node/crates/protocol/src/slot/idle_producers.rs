//! Expiration of idle producers. It depends only on replicated timestamps, so that all replicas remove the same
//! producers.
//!
//! Producers that published recently never expire, because retries of their last batch must be detected. If a slot has
//! too many of them, its leader rejects new producers.
//!
//! Idle time is measured in periods in which the slot stored records. So producers do not expire when a clock jumps
//! ahead or a machine was suspended.

use hcube_core::limits::PRODUCERS_MAX;

use super::SlotStateMachine;

/// Length of a period. Idle producers are removed at the start of each period.
const PERIOD_MS: u64 = 30_000;
/// A producer that published in this or one of the last three periods does not expire. That is longer than clients
/// retry by default.
const ACTIVE_PERIODS: usize = 3;
/// A producer that has been idle for this many periods expires: after one hour or more.
const IDLE_PERIODS: usize = 120;
/// If there are more producers than this, those with the longest idle time expire earlier.
const SOFT_LIMIT: usize = PRODUCERS_MAX / 2;

impl SlotStateMachine {
    /// Whether the leader may propose the first batch of a producer. `proposed` new producers are already in the log,
    /// and `last_ms` is the latest timestamp there.
    pub fn accepts_new_producer(&self, proposed: usize, last_ms: u64, next_ms: u64) -> bool {
        // The first batch of a period is always accepted, because it removes idle producers.
        self.producers + proposed < PRODUCERS_MAX || begins_period(last_ms, next_ms)
    }

    /// Removes idle producers, once per period.
    pub(super) fn expire_producers(&mut self, next_ms: u64) {
        if !begins_period(self.timestamp_ms, next_ms) {
            return;
        }
        self.periods_ms.push_back(next_ms);
        if self.periods_ms.len() > IDLE_PERIODS + 1 {
            self.periods_ms.pop_front();
        }
        let began_ms = |ago: usize| self.periods_ms.iter().rev().nth(ago).copied().unwrap_or(0);
        let mut keep_from_ms = began_ms(IDLE_PERIODS);
        if self.producers > SOFT_LIMIT {
            let partitions = self.partitions.values();
            let mut last_ms: Vec<u64> =
                partitions.flat_map(|state| state.producers().last_timestamps_ms()).collect();
            let (_, oldest_kept_ms, _) =
                last_ms.select_nth_unstable_by(SOFT_LIMIT, |one, other| other.cmp(one));
            keep_from_ms = keep_from_ms.max(*oldest_kept_ms).min(began_ms(ACTIVE_PERIODS));
        }
        for partition in self.partitions.values_mut() {
            partition.expire_producers(keep_from_ms);
        }
        self.count_producers();
    }

    /// Recounts the producers after partitions were added or removed.
    pub(super) fn count_producers(&mut self) {
        self.producers = self.partitions.values().map(|partition| partition.producers().len()).sum();
    }
}

/// Whether a batch with the timestamp `next_ms` after one with `last_ms` is the first of its period.
fn begins_period(last_ms: u64, next_ms: u64) -> bool {
    last_ms / PERIOD_MS != next_ms / PERIOD_MS
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{ProducerId, TopicId};
    use hcube_core::record::{Batch, BatchProducer, Record};

    use super::*;
    use crate::command::SlotCommand;
    use crate::slot::Admission;

    const PARTITION: crate::PartitionId = (TopicId(1), 0);

    fn batch(id: usize, sequence: u64) -> Batch {
        let producer = BatchProducer { id: ProducerId(id as u128), epoch: 0, sequence };
        Batch::build(producer, &[Record::default()]).unwrap()
    }

    fn publish(slot: &mut SlotStateMachine, batch: &Batch, timestamp_ms: u64) {
        let base_offset = slot.partition(PARTITION).unwrap().next_offset();
        let batch = batch.bytes().clone();
        slot.apply(
            base_offset + 2,
            &SlotCommand::Publish { partition: PARTITION, base_offset, timestamp_ms, batch, mark: None },
        );
    }

    /// A slot with this many producers. Each has published one batch, one millisecond after the previous producer.
    fn slot(producers: usize) -> SlotStateMachine {
        let mut slot = SlotStateMachine::default();
        slot.apply(1, &SlotCommand::Open { partition: PARTITION, version: 1 });
        for id in 1..=producers {
            publish(&mut slot, &batch(id, 0), id as u64);
        }
        slot
    }

    /// Whether the slot detects a retry of the producer's first batch.
    fn is_known(slot: &SlotStateMachine, id: usize) -> bool {
        matches!(slot.partition(PARTITION).unwrap().admit(&batch(id, 0)), Admission::Duplicate(_))
    }

    #[test]
    fn active_producers_do_not_expire_even_at_the_limit() {
        let mut slot = slot(PRODUCERS_MAX);
        assert!(slot.producers == PRODUCERS_MAX && is_known(&slot, 1));
        let last_ms = slot.timestamp_ms();
        assert!(!slot.accepts_new_producer(0, last_ms, last_ms));
        assert!(slot.accepts_new_producer(0, last_ms, last_ms + PERIOD_MS));
        // The producers of the first period count as active for three more periods.
        for period in 1..=5 {
            assert_eq!(is_known(&slot, 1), period < 4, "in period {period}");
            publish(&mut slot, &batch(PRODUCERS_MAX + 1, period - 1), last_ms + period * PERIOD_MS);
        }
        // Only the half that published last remains.
        assert!(is_known(&slot, PRODUCERS_MAX) && slot.producers <= SOFT_LIMIT + 1);
        assert!(slot.accepts_new_producer(0, slot.timestamp_ms(), slot.timestamp_ms()));
    }

    #[test]
    fn idle_producers_expire_after_an_hour_of_use_but_not_by_a_clock_jump() {
        let mut slot = slot(2);
        let jump_ms = 1_000 * IDLE_PERIODS as u64 * PERIOD_MS;
        publish(&mut slot, &batch(2, 1), jump_ms);
        assert!(is_known(&slot, 1));
        for period in 1..=IDLE_PERIODS as u64 {
            publish(&mut slot, &batch(2, 1 + period), jump_ms + period * PERIOD_MS);
        }
        assert!(!is_known(&slot, 1));
        assert_eq!(slot.producers, 1);
    }
}
