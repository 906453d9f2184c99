//! Corrections of a slot's time after a clock was wrong.
//!
//! Timestamps never decrease, so a single batch with a time in the future would give that time to all later ones, and
//! stop retention by age until then. When most clocks agree on an earlier time, the leader moves the slot back: all its
//! records from the future count as written at this moment.
//!
//! The earlier time may be the wrong one, for example before a machine without a battery has synchronized its clock.
//! Records would then look too old later. So the slot remembers the correction. If the time leaps over the original one,
//! the correction is undone.

use serde::{Deserialize, Serialize};

use super::SlotStateMachine;
use crate::command::TimeChange;

/// The last time that a slot was moved back. Both in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeCorrection {
    /// The slot's time before.
    pub from_ms: u64,
    pub to_ms: u64,
}

impl TimeCorrection {
    /// Returns what a timestamp would be without the correction, but at most `now_ms`.
    fn undone(self, timestamp_ms: u64, now_ms: u64) -> u64 {
        match timestamp_ms.checked_sub(self.to_ms) {
            Some(since_ms) => self.from_ms.saturating_add(since_ms).min(now_ms).max(timestamp_ms),
            None => timestamp_ms,
        }
    }
}

impl SlotStateMachine {
    /// The last correction of the time, unless it was confirmed or undone.
    pub fn time_correction(&self) -> Option<TimeCorrection> {
        self.correction
    }

    pub(super) fn change_time(&mut self, change: TimeChange) {
        match change {
            TimeChange::Back { to_ms } => {
                if self.correction.is_some_and(|earlier| self.timestamp_ms >= earlier.from_ms) {
                    self.undo_correction(self.timestamp_ms);
                }
                let from_ms = self.correction.map_or(self.timestamp_ms, |earlier| earlier.from_ms);
                self.correction = Some(TimeCorrection { from_ms, to_ms });
                self.timestamp_ms = self.timestamp_ms.min(to_ms);
                self.periods_ms.iter_mut().for_each(|began_ms| *began_ms = (*began_ms).min(to_ms));
                for partition in self.partitions.values_mut() {
                    partition.change_timestamps(|timestamp_ms| timestamp_ms.min(to_ms));
                    partition.producers_mut().limit_timestamps(to_ms);
                }
            }
            TimeChange::Confirm => self.correction = None,
            TimeChange::Undo { now_ms } => self.undo_correction(now_ms),
        }
    }

    /// Moves the records since the correction forward. They may count as newer than they are, but never as older.
    fn undo_correction(&mut self, now_ms: u64) {
        // An earlier entry has confirmed or undone the correction.
        let Some(correction) = self.correction.take() else { return };
        self.timestamp_ms = correction.undone(self.timestamp_ms, now_ms);
        for partition in self.partitions.values_mut() {
            partition.change_timestamps(|timestamp_ms| correction.undone(timestamp_ms, now_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_core::ids::{ReplicaId, ShardId, TopicId};
    use hcube_core::record::{Batch, BatchProducer, Record};
    use hcube_log::SortedFileId;

    use super::*;
    use crate::PartitionId;
    use crate::command::SlotCommand;

    const PARTITION: PartitionId = (TopicId(1), 0);
    const HOUR_MS: u64 = 3_600_000;
    const NOW_MS: u64 = 1_000 * HOUR_MS;

    fn slot(timestamps_ms: &[u64]) -> SlotStateMachine {
        let mut slot = SlotStateMachine::default();
        slot.apply(1, &SlotCommand::Open { partition: PARTITION, version: 1 });
        timestamps_ms.iter().for_each(|timestamp_ms| publish(&mut slot, *timestamp_ms));
        slot
    }

    fn publish(slot: &mut SlotStateMachine, timestamp_ms: u64) {
        let base_offset = slot.partition(PARTITION).unwrap().next_offset();
        let batch = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap().bytes().clone();
        let command =
            SlotCommand::Publish { partition: PARTITION, base_offset, timestamp_ms, batch, mark: None };
        slot.apply(base_offset + 2, &command);
    }

    fn change(slot: &mut SlotStateMachine, change: TimeChange) {
        slot.apply(99, &SlotCommand::ChangeTime(change));
    }

    fn timestamps(slot: &SlotStateMachine) -> Vec<u64> {
        slot.partition(PARTITION).unwrap().chunks().map(|chunk| chunk.timestamp_ms).collect()
    }

    #[test]
    fn records_from_the_future_count_as_written_at_the_correction() {
        let mut slot = slot(&[NOW_MS - HOUR_MS, NOW_MS + 72 * HOUR_MS]);
        change(&mut slot, TimeChange::Back { to_ms: NOW_MS });
        publish(&mut slot, NOW_MS + 5);
        assert_eq!(timestamps(&slot), [NOW_MS - HOUR_MS, NOW_MS, NOW_MS + 5]);
        let remembered = TimeCorrection { from_ms: NOW_MS + 72 * HOUR_MS, to_ms: NOW_MS };
        assert_eq!(slot.time_correction(), Some(remembered));
        change(&mut slot, TimeChange::Confirm);
        assert_eq!(slot.time_correction(), None);
        assert_eq!(timestamps(&slot), [NOW_MS - HOUR_MS, NOW_MS, NOW_MS + 5]);
    }

    #[test]
    fn records_never_look_older_after_a_wrong_correction() {
        // The clock is set back by eight hours, and then corrected.
        let mut slot = slot(&[NOW_MS - 9 * HOUR_MS, NOW_MS - HOUR_MS, NOW_MS]);
        change(&mut slot, TimeChange::Back { to_ms: NOW_MS - 8 * HOUR_MS });
        publish(&mut slot, NOW_MS - 7 * HOUR_MS);
        publish(&mut slot, NOW_MS + 2 * HOUR_MS);
        let now_ms = NOW_MS + 2 * HOUR_MS;
        change(&mut slot, TimeChange::Undo { now_ms });
        assert_eq!(timestamps(&slot), [NOW_MS - 9 * HOUR_MS, NOW_MS, NOW_MS, NOW_MS + HOUR_MS, now_ms]);
        assert_eq!((slot.timestamp_ms(), slot.time_correction()), (now_ms, None));
    }

    #[test]
    fn a_second_correction_considers_the_first() {
        let mut slot = slot(&[NOW_MS]);
        change(&mut slot, TimeChange::Back { to_ms: NOW_MS - 5 * HOUR_MS });
        // Further back: the original time is still the first one.
        change(&mut slot, TimeChange::Back { to_ms: NOW_MS - 7 * HOUR_MS });
        let remembered = TimeCorrection { from_ms: NOW_MS, to_ms: NOW_MS - 7 * HOUR_MS };
        assert_eq!(slot.time_correction(), Some(remembered));
        // The time has passed the original one, so the first correction was wrong.
        publish(&mut slot, NOW_MS + 72 * HOUR_MS);
        change(&mut slot, TimeChange::Back { to_ms: NOW_MS + HOUR_MS });
        assert_eq!(timestamps(&slot), [NOW_MS, NOW_MS + HOUR_MS]);
    }

    #[test]
    fn snapshots_contain_the_correction() {
        let mut slot = slot(&[NOW_MS]);
        let file = SortedFileId { shard: ShardId(1), replica: ReplicaId(2), generation: 3 };
        slot.flushed(9, &BTreeSet::new(), Some(file));
        change(&mut slot, TimeChange::Back { to_ms: NOW_MS - HOUR_MS });
        assert_eq!(SlotStateMachine::decode(&slot.encode()).unwrap(), slot);
    }
}
