//! Decides how far to compact a partition.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_metadata::settings::CompactionRules;

use super::marks::{CompactionDecision, CompactionState};
use super::partition::{Chunk, PartitionState};
use crate::transaction::Isolation;

/// The newest records stay as they are for this long, so that readers who keep up see every change.
const SPARED_MS: u64 = 60_000;
/// Fewer new bytes are not worth a compaction, until they are [`SMALL_AFTER_MS`] old.
const DIRTY_BYTES_MIN: u64 = 1 << 20;
const SMALL_AFTER_MS: u64 = 600_000;

/// The time for a decision, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecisionTime {
    /// Without recent jumps ahead, and so perhaps as far behind as the clock of this peer.
    pub now_ms: u64,
    /// When a wait begins. It is at least the time of most clocks, because the next leader may end the wait.
    pub wait_start_ms: u64,
    /// Nothing up to this time counts as old, because the clocks may have jumped since.
    pub keep_until_ms: u64,
}

impl DecisionTime {
    fn has_passed(self, since_ms: u64, duration_ms: u64) -> bool {
        since_ms > self.keep_until_ms && since_ms.saturating_add(duration_ms) <= self.now_ms
    }
}

impl PartitionState {
    /// Whether this replica has not carried out the decision yet.
    pub fn has_compaction_work(&self) -> bool {
        let CompactionState { decision, marks } = self.compaction();
        marks.compacted.max(self.log_start()) < decision.below
            || marks.purged.max(self.log_start()) < decision.horizon
            || marks.cleared.max(self.log_start()) < decision.clear_below
    }

    /// How far the leader wants aborted records to be cleared. `is_crowded` is whether the slot has too many.
    pub fn decide_clearing(&self, is_crowded: bool, feature_level: u32) -> u64 {
        let Some(aborted) = self.aborted() else { return 0 };
        let decided = self.compaction().decision.clear_below;
        let stable = self.end_for(Isolation::Committed);
        let limit = if feature_level >= feature::EARLY_CLEARING { u64::MAX } else { stable };
        aborted.due_end(decided, is_crowded).min(limit).max(aborted.end_of_begun(decided).min(stable))
    }

    /// Whether this replica may still have a value whose tombstone is gone on another one, or is waiting to go. A reader that received the
    /// value here might never see the tombstone.
    pub fn may_have_deleted_values(&self, from: u64) -> bool {
        let CompactionState { decision, marks } = self.compaction();
        marks.compacted.max(from) < decision.horizon
            || (self.has_values_of_waiting_tombstones() && from < decision.next_horizon)
    }

    /// A new leader may be behind its predecessor. It has to end the wait of these tombstones before it delivers their values.
    pub fn has_values_of_waiting_tombstones(&self) -> bool {
        let CompactionState { decision, marks } = self.compaction();
        marks.compacted.max(self.log_start()).max(decision.horizon) < decision.next_horizon
            && !failpoints::is_enabled(Failpoint::TombstoneWaitNotRestarted)
    }

    /// The leader's next decision. `holds_horizon` keeps all tombstones for now.
    pub fn decide_compaction(
        &self,
        rules: &CompactionRules,
        time: DecisionTime,
        holds_horizon: bool,
    ) -> CompactionDecision {
        let CompactionState { mut decision, marks } = self.compaction();
        let compacted = marks.compacted.max(self.log_start());
        if self.has_values_of_waiting_tombstones() {
            decision.next_horizon = decision.horizon;
        } else if decision.next_horizon > decision.horizon {
            if decision.since_ms > time.wait_start_ms {
                // The clocks went back.
                decision.since_ms = time.wait_start_ms;
            } else if !holds_horizon && time.has_passed(decision.since_ms, rules.tombstone_ms) {
                decision.horizon = decision.next_horizon;
            }
        }
        let candidate = compacted.min(decision.below).saturating_sub(1);
        if decision.next_horizon <= decision.horizon && candidate > decision.horizon {
            (decision.next_horizon, decision.since_ms) = (candidate, time.wait_start_ms);
        }
        if compacted >= decision.below {
            // No record is replaced by one that may still be aborted.
            let is_unlimited = failpoints::is_enabled(Failpoint::OpenRecordsCompacted);
            let limit = if is_unlimited { u64::MAX } else { self.visible_end().0 };
            let due = self.due_end(rules, time, decision.below).unwrap_or(0);
            decision.below = decision.below.max(due.min(limit));
            decision.clear_below = decision.clear_below.max(decision.below);
        }
        decision
    }

    /// The end of the records from `below` on that may be compacted, if that is due.
    fn due_end(&self, rules: &CompactionRules, time: DecisionTime, below: u64) -> Option<u64> {
        // Only the minimum lag is a promise. After a jump of the clocks, the other ages merely cause an early compaction.
        let is_older = |chunk: &Chunk, age_ms| chunk.timestamp_ms.saturating_add(age_ms) <= time.now_ms;
        let spared_ms = SPARED_MS.min(rules.lag_max_ms).min(rules.segment_ms);
        let mut newer_bytes: u64 = self.chunks_from(below).map(|chunk| chunk.bytes).sum();
        let clean_bytes = self.bytes() - newer_bytes;
        let dirty = self.chunks_from(below).take_while(|chunk| {
            newer_bytes -= chunk.bytes;
            (rules.lag_min_ms == 0 || time.has_passed(chunk.timestamp_ms, rules.lag_min_ms))
                && (is_older(chunk, spared_ms) || newer_bytes >= rules.segment_bytes)
        });
        let (dirty_bytes, end) =
            dirty.fold((0, None), |(bytes, _), chunk| (bytes + chunk.bytes, Some(chunk.end)));
        let oldest = self.chunks_from(below).next()?;
        #[expect(clippy::cast_precision_loss, reason = "a ratio needs no exact bytes")]
        let has_ratio = dirty_bytes as f64 >= rules.dirty_ratio * (dirty_bytes + clean_bytes) as f64;
        let is_worthwhile = dirty_bytes >= DIRTY_BYTES_MIN.min(rules.segment_bytes)
            || is_older(oldest, SMALL_AFTER_MS.min(rules.segment_ms));
        // A chunk has the time of its newest record. In a file, its others may be as old as the chunk before it.
        let is_joined = !oldest.is_in_log() && oldest.end - oldest.first > 1;
        let is_uncertain = is_joined && rules.deadline_ms().is_some();
        let before = self.chunks().take_while(|chunk| chunk.end <= below).last();
        let is_overdue = is_older(oldest, rules.lag_max_ms)
            || (is_uncertain && before.is_none_or(|before| is_older(before, rules.lag_max_ms)));
        // A compaction below 1 removes nothing. But from the first decision on, no newer records join the oldest chunk.
        end.filter(|_| (has_ratio && is_worthwhile) || is_overdue).or(is_uncertain.then_some(1))
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::record::{Batch, BatchProducer, Record};

    use super::super::CompactionMarks;
    use super::*;

    const RULES: CompactionRules = CompactionRules {
        lag_min_ms: 0,
        lag_max_ms: u64::MAX,
        dirty_ratio: 0.5,
        tombstone_ms: 1_000_000,
        segment_ms: u64::MAX,
        segment_bytes: 1 << 30,
    };

    /// Ten records of 300 kB, one each second from the first on.
    fn partition() -> PartitionState {
        let batch = Batch::build(
            BatchProducer::default(),
            &[Record { value: vec![0; 300_000].into(), ..Record::default() }],
        )
        .unwrap();
        let mut state = PartitionState::default();
        (1..=10).for_each(|second| state.push(&batch, 1_000 * second, second));
        state
    }

    fn at(now_ms: u64) -> DecisionTime {
        DecisionTime { now_ms, wait_start_ms: now_ms, keep_until_ms: 0 }
    }

    #[test]
    fn the_settings_decide_how_far_to_compact() {
        for (rules, now_ms, below) in [
            (RULES, 63_000, 0),
            (RULES, 64_000, 4),
            (RULES, 99_000, 10),
            (CompactionRules { lag_min_ms: 94_000, ..RULES }, 99_000, 5),
            (CompactionRules { lag_max_ms: 100, ..RULES }, 2_100, 2),
            (CompactionRules { segment_ms: 100, ..RULES }, 2_100, 2),
            (CompactionRules { segment_bytes: 500_000, ..RULES }, 10_000, 8),
        ] {
            assert_eq!(
                partition().decide_compaction(&rules, at(now_ms), false).below,
                below,
                "{rules:?} at {now_ms}"
            );
        }
        let after_a_jump = DecisionTime { keep_until_ms: 10_000, ..at(99_000) };
        let below = |lag_min_ms| {
            partition().decide_compaction(&CompactionRules { lag_min_ms, ..RULES }, after_a_jump, false).below
        };
        assert_eq!([below(0), below(1)], [10, 0]);
    }

    #[test]
    fn tombstones_stay_until_their_values_have_been_gone_for_long_enough() {
        let mut state = partition();
        let mut decide = |compacted, now_ms, holds| {
            state.compaction_mut().marks.compacted = compacted;
            let decision = state.decide_compaction(&RULES, at(now_ms), holds);
            state.compaction_mut().decision.advance(decision, 10);
            decision.horizon
        };
        assert_eq!(
            [decide(0, 100_000, false), decide(10, 200_000, false), decide(10, 1_199_000, false)],
            [0, 0, 0]
        );
        // A new leader that is behind starts the wait again.
        assert_eq!(
            [
                decide(0, 1_200_000, false),
                decide(10, 1_200_000, false),
                decide(10, 2_199_000, false),
                decide(10, 2_200_000, true)
            ],
            [0, 0, 0, 0]
        );
        assert_eq!(decide(10, 2_200_000, false), 9);
    }

    #[test]
    fn merges_do_not_postpone_the_maximum_lag() {
        let rules = CompactionRules { lag_max_ms: 300_000, dirty_ratio: 1.0, ..RULES };
        let batch = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap();
        let file = hcube_log::SortedFileId::default();
        let mut state = PartitionState::default();
        for count in 1..200 {
            let now_ms = 10_000 * count;
            state.push(&batch, now_ms, count);
            state.flushed(count, &[file].into(), Some(file));
            let decision = state.decide_compaction(&rules, at(now_ms), false);
            state.compaction_mut().decision.advance(decision, count);
            state.compaction_mut().marks.compacted = decision.below;
            let oldest_ms = 10_000 * (decision.below + 1);
            assert!(now_ms <= oldest_ms + rules.lag_max_ms + SPARED_MS, "{decision:?} at {now_ms}");
        }
    }

    #[test]
    fn too_few_new_bytes_wait() {
        let mut state = partition();
        *state.compaction_mut() = CompactionState {
            decision: CompactionDecision { below: 6, ..CompactionDecision::default() },
            marks: CompactionMarks { compacted: 6, ..CompactionMarks::default() },
        };
        let below = |dirty_ratio| {
            state.decide_compaction(&CompactionRules { dirty_ratio, ..RULES }, at(99_000), false).below
        };
        assert_eq!([below(0.5), below(0.3)], [6, 10]);
    }
}
