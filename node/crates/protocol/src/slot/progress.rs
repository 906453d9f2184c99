//! Progress of a consumer group in a partition.
//!
//! Records below `frontier` that are neither leased, free nor dead are finished. Finished work therefore takes no space.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use hcube_core::failpoints::{self, Failpoint};
use serde::{Deserialize, Serialize};

use crate::command::{DeliveryOutcome, GroupChange, GroupRules};

/// Limit of the records of a partition that a group has not finished, if the group has no order. Also the limit of its
/// dead records. At either limit the group receives no new records.
pub const OPEN_RECORDS_MAX: u64 = 10_000;
/// Maximum size of the progress in the encoded state, without its runs.
pub(super) const PROGRESS_BYTES: usize = 100;
/// Maximum size of a run in the encoded state, without the reason of a dead one.
const RUN_BYTES: usize = 48;
/// The fence of a progress that only counts losses. No change has this index, because the opening of its partition comes first.
const UNSTARTED: u64 = 1;
/// In an ordered group, the outcomes of a leased run can split it into so many.
const SPLITS: usize = 4;
/// Limit of the records that are handed out together after they failed once. A consumer that crashed may have failed
/// because of any of them. After another failure, each is handed out alone, so that only the faulty one reaches the
/// limit of attempts.
const SECOND_ATTEMPT_RECORDS: u64 = 32;

/// Disjoint runs of records, by their first offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
pub struct Runs<T> {
    /// Shared, because the leader plans each entry on a copy, and most entries change no returned or dead run.
    #[serde(serialize_with = "BTreeMap::serialize", deserialize_with = "shared")]
    runs: Arc<BTreeMap<u64, (u64, T)>>,
    /// Number of records in all runs.
    records: u64,
}

fn shared<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Arc<T>, D::Error> {
    T::deserialize(deserializer).map(Arc::new)
}

/// Records that a consumer has leased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The index of the log entry that leased them. Later leases have higher numbers.
    pub lease: u64,
    pub holder: u64,
    /// Number of earlier failures.
    pub failures: u16,
}

/// Records that were handed out before and wait for another consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returned {
    /// The last lease. Its consumer can still finish the records.
    pub lease: u64,
    pub failures: u16,
    /// When their delay began, in milliseconds since 1970; 0 if they have none. `None` before [`GroupChange::KeepTimes`].
    #[serde(skip)]
    pub failed_ms: Option<u64>,
}

/// Records that were given up. They remain in the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dead {
    pub failures: u16,
    /// When they were given up, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The reason that the consumer reported. Empty if the number of attempts was reached.
    pub reason: String,
}

/// Progress of a consumer group in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProgress {
    ordered: bool,
    /// No record from this offset on was handed out.
    frontier: u64,
    leased: Runs<Lease>,
    returned: Runs<Returned>,
    dead: Runs<Dead>,
    /// Total length of the reasons of dead records. Each counts for itself, because every part of a run that is split
    /// keeps the reason.
    reason_bytes: usize,
    /// Outcomes under earlier leases have no effect.
    fence: u64,
    /// Number of records that retention deleted before they were finished.
    expired: u64,
    /// Encoded by [`super::snapshot`], together with the times.
    #[serde(skip)]
    keeps_times: bool,
}

impl<T> Default for Runs<T> {
    fn default() -> Self {
        Self { runs: Arc::default(), records: 0 }
    }
}

impl<T: Clone> Runs<T> {
    fn insert(&mut self, range: Range<u64>, value: T) {
        self.records += range.end - range.start;
        Arc::make_mut(&mut self.runs).insert(range.start, (range.end, value));
    }

    /// Removes the part of each matching run that is within `range`, and returns these parts.
    fn remove(&mut self, range: &Range<u64>, matches: impl Fn(&T) -> bool) -> Vec<(Range<u64>, T)> {
        let overlapping = self.overlapping(range).filter(|(_, value)| matches(value));
        let runs: Vec<(Range<u64>, T)> = overlapping.map(|(run, value)| (run, value.clone())).collect();
        let mut removed = Vec::with_capacity(runs.len());
        for (run, value) in runs {
            Arc::make_mut(&mut self.runs).remove(&run.start);
            self.records -= run.end - run.start;
            if run.start < range.start {
                self.insert(run.start..range.start, value.clone());
            }
            if run.end > range.end {
                self.insert(range.end..run.end, value.clone());
            }
            removed.push((run.start.max(range.start)..run.end.min(range.end), value));
        }
        removed
    }

    /// The runs with records in `range`, in order.
    pub fn overlapping(&self, range: &Range<u64>) -> impl Iterator<Item = (Range<u64>, &T)> + use<'_, T> {
        let (start, end) = (range.start, range.end.max(range.start));
        let reaches = move |(_, (run_end, _)): &(&u64, &(u64, T))| start < end && *run_end > start;
        let before = self.runs.range(..start).next_back().filter(reaches);
        let runs = before.into_iter().chain(self.runs.range(start..end));
        runs.map(|(first, (end, value))| (*first..*end, value))
    }

    /// All runs, in order of their offsets.
    pub fn iter(&self) -> impl Iterator<Item = (Range<u64>, &T)> {
        self.runs.iter().map(|(first, (end, value))| (*first..*end, value))
    }

    pub fn records(&self) -> u64 {
        self.records
    }

    fn first(&self) -> Option<u64> {
        self.runs.keys().next().copied()
    }
}

/// The offsets of a partition, and the time, at which a change is applied.
#[derive(Debug, Clone, Copy)]
pub struct ChangeContext {
    /// The index of the log entry.
    pub index: u64,
    pub rules: GroupRules,
    /// The leader's time when it proposed the change, in milliseconds since 1970.
    pub time_ms: u64,
    pub log_start: u64,
    pub next_offset: u64,
}

impl GroupProgress {
    pub fn new(start: u64, ordered: bool) -> Self {
        Self {
            ordered,
            frontier: start,
            leased: Runs::default(),
            returned: Runs::default(),
            dead: Runs::default(),
            reason_bytes: 0,
            fence: 0,
            expired: 0,
            keeps_times: false,
        }
    }

    /// Counts the losses of a group before its first change. That change may still be [`GroupChange::Start`].
    pub(super) fn unstarted(start: u64, ordered: bool) -> Self {
        Self { fence: UNSTARTED, ..Self::new(start, ordered) }
    }

    /// Applies a change.
    pub fn apply(&mut self, context: &ChangeContext, change: &GroupChange) {
        if self.fence == UNSTARTED {
            self.fence = 0;
            if let GroupChange::Start { at } = change {
                *self = Self::new((*at).clamp(context.log_start, context.next_offset), self.ordered);
            }
        }
        match change {
            GroupChange::Take { holder, first, end } => self.take(context, *holder, &(*first..*end)),
            GroupChange::Settle { outcome, lease, first, end } => {
                self.settle(context, *outcome, *lease, &(*first..*end));
            }
            GroupChange::Reject { lease, first, end, reason } => {
                let range = *first..*end;
                if *lease < self.fence || self.is_out_of_order(*lease, range.start) {
                    return;
                }
                for (run, value) in self.leased.remove(&range, |run| run.lease == *lease) {
                    self.give_up(run, value.failures.saturating_add(1), context.time_ms, reason);
                }
            }
            GroupChange::Revive { first, end } => {
                for run in self.remove_dead(&(*first..*end)) {
                    self.give_back(run, 0, 0, 0);
                }
            }
            GroupChange::Discard { first, end } => _ = self.remove_dead(&(*first..*end)),
            GroupChange::Seek { to } => {
                self.frontier = (*to).clamp(context.log_start, context.next_offset);
                self.leased = Runs::default();
                self.returned = Runs::default();
                self.remove_dead(&(self.frontier..u64::MAX));
                self.fence = context.index;
            }
            GroupChange::Skip { first, end } => {
                let end = end.saturating_add(failpoints::is_enabled(Failpoint::SkipPassesRecord).into());
                let range = *first..end.min(context.next_offset);
                self.leased.remove(&range, |_| true);
                self.returned.remove(&range, |_| true);
                if self.dead.overlapping(&range).next().is_some() {
                    self.remove_dead(&range);
                }
                if range.contains(&self.frontier) {
                    self.frontier = range.end;
                }
            }
            GroupChange::Shorten { lease, first, end } => {
                for (run, value) in self.leased.remove(&(*first..*end), |run| run.lease == *lease) {
                    self.give_back(run, 0, value.failures, 0);
                }
            }
            GroupChange::KeepTimes => self.keeps_times = true,
            // The partition creates and removes the progress.
            GroupChange::Start { .. } | GroupChange::Forget => {}
        }
    }

    fn take(&mut self, context: &ChangeContext, holder: u64, range: &Range<u64>) {
        if self.ordered && (self.leased.records > 0 || range.start != self.oldest_unfinished()) {
            return;
        }
        let failures = if range.start == self.frontier {
            if range.is_empty() || range.end > context.next_offset {
                return;
            }
            self.frontier = range.end;
            0
        } else {
            let run = self.returned.overlapping(range).next().map(|(run, value)| (run, value.failures));
            // An earlier change has finished or leased the records.
            let Some((run, failures)) = run else { return };
            if range.is_empty() || run.start > range.start || run.end < range.end {
                return;
            }
            self.returned.remove(range, |_| true);
            failures
        };
        self.leased.insert(range.clone(), Lease { lease: context.index, holder, failures });
        if self.ordered {
            self.fence = context.index;
        }
    }

    fn settle(&mut self, context: &ChangeContext, outcome: DeliveryOutcome, lease: u64, range: &Range<u64>) {
        if lease < self.fence && !failpoints::is_enabled(Failpoint::LateAcknowledgement) {
            return;
        }
        match outcome {
            DeliveryOutcome::Done => {
                if self.is_out_of_order(lease, range.start) {
                    return;
                }
                self.leased.remove(range, |run| run.lease == lease);
                // The lease may have expired, but no other consumer has received the records since then.
                self.returned.remove(range, |run| run.lease == lease);
            }
            DeliveryOutcome::Renew => {}
            DeliveryOutcome::Retry | DeliveryOutcome::Release => {
                for (run, value) in self.leased.remove(range, |run| run.lease == lease) {
                    let failures = value.failures.saturating_add((outcome == DeliveryOutcome::Retry).into());
                    if outcome == DeliveryOutcome::Retry && failures >= context.rules.attempts {
                        self.give_up(run, failures, context.time_ms, "");
                    } else {
                        let failed_ms = if outcome == DeliveryOutcome::Retry { context.time_ms } else { 0 };
                        self.give_back(run, lease, failures, failed_ms);
                    }
                }
                if self.ordered {
                    // The consumer must not continue after a record that it has not finished. It can still finish those
                    // before.
                    for (run, value) in self.leased.remove(&(0..u64::MAX), |run| run.lease == lease) {
                        self.give_back(run, lease, value.failures, 0);
                    }
                }
            }
        }
    }

    /// Whether the group is ordered and an earlier record of the lease is unfinished.
    fn is_out_of_order(&self, lease: u64, first: u64) -> bool {
        let before = 0..first;
        self.ordered
            && (self.leased.overlapping(&before).any(|(_, run)| run.lease == lease)
                || self.returned.overlapping(&before).any(|(_, run)| run.lease == lease))
    }

    fn give_back(&mut self, range: Range<u64>, lease: u64, failures: u16, failed_ms: u64) {
        self.returned
            .insert(range, Returned { lease, failures, failed_ms: self.keeps_times.then_some(failed_ms) });
    }

    pub fn keeps_times(&self) -> bool {
        self.keeps_times
    }

    /// [`Returned::failed_ms`] of each run, if the progress keeps them.
    pub(super) fn failure_times(&self) -> Option<Vec<Option<u64>>> {
        self.keeps_times.then(|| self.returned.iter().map(|(_, run)| run.failed_ms).collect())
    }

    pub(super) fn set_failure_times(&mut self, times: Vec<Option<u64>>) {
        self.keeps_times = true;
        for ((_, run), failed_ms) in Arc::make_mut(&mut self.returned.runs).values_mut().zip(times) {
            run.failed_ms = failed_ms;
        }
    }

    fn give_up(&mut self, range: Range<u64>, failures: u16, timestamp_ms: u64, reason: &str) {
        self.reason_bytes += reason_bytes(&range, reason);
        self.dead.insert(range, Dead { failures, timestamp_ms, reason: reason.to_owned() });
    }

    fn remove_dead(&mut self, range: &Range<u64>) -> Vec<Range<u64>> {
        let removed = self.dead.remove(range, |_| true);
        self.reason_bytes = self.dead.iter().map(|(run, dead)| reason_bytes(&run, &dead.reason)).sum();
        removed.into_iter().map(|(run, _)| run).collect()
    }

    /// Removes records that were deleted from the partition. At most `messages_max` of the unfinished offsets had one.
    pub(super) fn truncate_below(&mut self, offset: u64, messages_max: u64) {
        let deleted = 0..offset;
        let open = self.open_records();
        self.leased.remove(&deleted, |_| true);
        self.returned.remove(&deleted, |_| true);
        if self.dead.first().is_some_and(|first| first < offset) {
            self.remove_dead(&deleted);
        }
        self.expired += messages_max.min(open - self.open_records() + offset.saturating_sub(self.frontier));
        self.frontier = self.frontier.max(offset);
    }

    /// The next run of records to hand out. `is_due` decides whether the delay of a failed run has passed. None below `due_from` is due.
    pub fn next_run(
        &self,
        rules: GroupRules,
        next_offset: u64,
        records_max: u64,
        due_from: u64,
        is_due: impl Fn(u64) -> bool,
    ) -> Option<Range<u64>> {
        if self.ordered && self.leased.records > 0 {
            return None;
        }
        let due = if self.ordered {
            // The oldest record must come next, even if it has to wait.
            let oldest = self.returned.iter().next();
            if oldest.as_ref().is_some_and(|(run, _)| !is_due(run.start)) {
                return None;
            }
            oldest
        } else {
            self.returned.overlapping(&(due_from..u64::MAX)).find(|(run, _)| is_due(run.start))
        };
        let (start, end, limit) = match due {
            Some((run, value)) => (run.start, run.end, attempt_records_max(value.failures, rules.attempts)),
            None if self.is_full() => return None,
            None if self.ordered => (self.frontier, next_offset, u64::MAX),
            None => (self.frontier, next_offset, OPEN_RECORDS_MAX - self.open_records()),
        };
        let end = end.min(start.saturating_add(limit.min(records_max)));
        (start < end).then_some(start..end)
    }

    /// Whether the group has so many unfinished or dead records that it receives no new ones.
    pub fn is_full(&self) -> bool {
        self.dead.records >= OPEN_RECORDS_MAX || (!self.ordered && self.open_records() >= OPEN_RECORDS_MAX)
    }

    /// The run that this request has leased.
    pub fn run_of(&self, holder: u64) -> Option<(Range<u64>, &Lease)> {
        self.leased.iter().find(|(_, run)| run.holder == holder)
    }

    /// Whether some of the records are leased under this lease.
    pub fn is_leased(&self, lease: u64, range: &Range<u64>) -> bool {
        self.leased.overlapping(range).any(|(_, run)| run.lease == lease)
    }

    /// Whether the record was handed out before and waits for another consumer.
    pub fn is_returned(&self, offset: u64) -> bool {
        self.returned.overlapping(&(offset..offset + 1)).next().is_some()
    }

    /// Whether an outcome has taken effect, now or before. Otherwise another consumer has received the records.
    pub fn has_effect(&self, change: &GroupChange) -> bool {
        match change {
            GroupChange::Settle { outcome: DeliveryOutcome::Done, first, end, .. } => {
                let range = *first..*end;
                range.end <= self.frontier
                    && self.leased.overlapping(&range).next().is_none()
                    && self.returned.overlapping(&range).next().is_none()
                    && self.dead.overlapping(&range).next().is_none()
            }
            GroupChange::Settle { outcome: DeliveryOutcome::Renew, lease, first, end } => {
                self.is_leased(*lease, &(*first..*end))
            }
            GroupChange::Settle { lease, first, end, .. } => {
                let range = *first..*end;
                self.dead.overlapping(&range).next().is_some()
                    || self.returned.overlapping(&range).any(|(_, run)| run.lease == *lease)
            }
            GroupChange::Reject { first, end, .. } => self.dead.overlapping(&(*first..*end)).next().is_some(),
            _ => true,
        }
    }

    /// The oldest record that is not finished or dead, or the next one to hand out.
    pub fn oldest_unfinished(&self) -> u64 {
        let open = self.leased.first().into_iter().chain(self.returned.first());
        open.min().unwrap_or(self.frontier)
    }

    /// No record from this offset on was handed out.
    pub fn frontier(&self) -> u64 {
        self.frontier
    }

    pub fn leased(&self) -> &Runs<Lease> {
        &self.leased
    }

    pub fn returned(&self) -> &Runs<Returned> {
        &self.returned
    }

    pub fn dead(&self) -> &Runs<Dead> {
        &self.dead
    }

    /// Number of records that retention deleted before they were finished.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// Number of records that were handed out and are neither finished nor dead.
    fn open_records(&self) -> u64 {
        self.leased.records + self.returned.records
    }

    /// Upper bound of the size in the encoded state, also after any outcomes of the records that are handed out.
    pub(super) fn state_bytes(&self) -> usize {
        let runs = if self.ordered {
            SPLITS * self.leased.runs.len() + self.returned.runs.len() + self.dead.runs.len()
        } else {
            usize::try_from(self.open_records() + self.dead.records).unwrap_or(usize::MAX)
        };
        PROGRESS_BYTES + RUN_BYTES * runs + self.reason_bytes
    }
}

/// Upper bound of what changes add to [`GroupProgress::state_bytes`].
pub fn added_bytes(is_new: bool, rules: GroupRules, changes: &[GroupChange]) -> usize {
    let added = |change: &GroupChange| match change {
        GroupChange::Take { .. } | GroupChange::Skip { .. } | GroupChange::Shorten { .. }
            if rules.ordered =>
        {
            SPLITS * RUN_BYTES
        }
        GroupChange::Take { first, end, .. } => {
            usize::try_from(end.saturating_sub(*first)).unwrap_or(usize::MAX).saturating_mul(RUN_BYTES)
        }
        GroupChange::Reject { first, end, reason, .. } => {
            reason_bytes(&(*first..*end), reason).saturating_add(if rules.ordered { RUN_BYTES } else { 0 })
        }
        // Both can split a run.
        GroupChange::Revive { .. } | GroupChange::Discard { .. } if rules.ordered => 2 * RUN_BYTES,
        _ => 0,
    };
    let progress = if is_new { PROGRESS_BYTES } else { 0 };
    changes.iter().map(added).fold(progress, usize::saturating_add)
}

/// Upper bound of the space that the reason of dead records takes, also after other changes have split their run.
fn reason_bytes(run: &Range<u64>, reason: &str) -> usize {
    usize::try_from(run.end.saturating_sub(run.start)).unwrap_or(usize::MAX).saturating_mul(reason.len())
}

/// How many records a group can receive with this number of bytes for its progress.
pub fn records_within(rules: GroupRules, bytes: usize) -> u64 {
    match bytes / RUN_BYTES {
        runs if rules.ordered => {
            if runs < SPLITS {
                0
            } else {
                u64::MAX
            }
        }
        runs => runs as u64,
    }
}

/// Number of records to hand out together after a number of failures.
fn attempt_records_max(failures: u16, attempts: u16) -> u64 {
    match failures {
        0 => u64::MAX,
        1 if attempts > 2 => SECOND_ATTEMPT_RECORDS,
        _ => 1,
    }
}
