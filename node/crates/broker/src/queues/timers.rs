//! Timers of a consumer group in a partition, in the memory of the slot's leader.

use std::collections::BTreeMap;

use hcube_core::consumer_group::GroupSettings;
use hcube_core::tree::CollectTree as _;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::slot::progress::{GroupProgress, Returned};

#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// By number and first offset of the lease, since leases of one log entry have the same number.
    leases: BTreeMap<(u64, u64), RunTimer>,
    /// When failed runs may be handed out again, by first offset. A run can lose records meanwhile. Runs outside of all entries are due.
    delays: BTreeMap<u64, RunTimer>,
    /// No timer ends before this time.
    next_ms: u64,
    /// Until then, no returned run below this offset is due. So pulls need not examine the delayed ones.
    due_from: u64,
}

#[derive(Debug, Clone, Copy)]
struct RunTimer {
    end: u64,
    expires_ms: u64,
}

impl Timers {
    /// Starts the leases from the beginning, and continues the delays. `time_ms` is the time since 1970.
    pub fn start(progress: &GroupProgress, settings: &GroupSettings, now_ms: u64, time_ms: u64) -> Self {
        let expires_ms = now_ms + u64::from(settings.lease_ms);
        let lease = |(run, value): (std::ops::Range<u64>, &hcube_protocol::slot::progress::Lease)| {
            ((value.lease, run.start), RunTimer { end: run.end, expires_ms })
        };
        let failed = progress.returned().iter().filter(|(_, returned)| returned.failures > 0);
        let due_ms = |returned: &Returned| {
            let passed_ms = returned.failed_ms.map_or(0, |failed_ms| time_ms.saturating_sub(failed_ms));
            now_ms + settings.backoff_after(returned.failures).saturating_sub(passed_ms)
        };
        let mut timers = Self {
            leases: progress.leased().iter().map(lease).collect_tree(),
            delays: failed
                .map(|(run, returned)| (run.start, RunTimer { end: run.end, expires_ms: due_ms(returned) }))
                .collect_tree(),
            next_ms: now_ms,
            due_from: 0,
        };
        timers.skip_delayed(progress, now_ms);
        timers
    }

    /// No returned run below this offset is due.
    pub fn due_from(&self, now_ms: u64) -> u64 {
        if now_ms < self.next_ms { self.due_from } else { 0 }
    }

    fn skip_delayed(&mut self, progress: &GroupProgress, now_ms: u64) {
        let mut starts =
            progress.returned().overlapping(&(self.due_from..u64::MAX)).map(|(run, _)| run.start);
        self.due_from = starts.find(|first| self.is_due(*first, now_ms)).unwrap_or(u64::MAX);
    }

    /// Whether the returned run may be handed out.
    pub fn is_due(&self, first: u64, now_ms: u64) -> bool {
        self.due_ms(first).is_none_or(|due_ms| due_ms <= now_ms)
    }

    /// When the returned run may be handed out, if it is delayed.
    pub fn due_ms(&self, first: u64) -> Option<u64> {
        let (_, timer) = self.delays.range(..=first).next_back()?;
        (first < timer.end).then_some(timer.expires_ms)
    }

    /// When the lease of this record ends.
    pub fn expires_ms(&self, lease: u64, offset: u64) -> Option<u64> {
        let (_, timer) = self.leases.range((lease, 0)..=(lease, offset)).next_back()?;
        Some(timer.expires_ms)
    }

    /// Starts and ends timers after the changes were applied.
    pub fn update(
        &mut self,
        progress: &GroupProgress,
        settings: &GroupSettings,
        changes: &[GroupChange],
        now_ms: u64,
    ) {
        let expires_ms = now_ms + u64::from(settings.lease_ms);
        self.next_ms = self.next_ms.min(expires_ms);
        for change in changes {
            if let GroupChange::Settle {
                outcome: DeliveryOutcome::Retry | DeliveryOutcome::Release,
                first,
                ..
            }
            | GroupChange::Revive { first, .. }
            | GroupChange::Shorten { first, .. } = change
            {
                self.due_from = self.due_from.min(*first);
            }
            let (lease, range) = match change {
                GroupChange::Take { holder, .. } => {
                    if let Some((run, lease)) = progress.run_of(*holder) {
                        let timer = RunTimer { end: run.end, expires_ms };
                        self.leases.insert((lease.lease, run.start), timer);
                    }
                    continue;
                }
                GroupChange::Settle { outcome, lease, first, end } => {
                    if *outcome == DeliveryOutcome::Retry {
                        self.delay(progress, settings, &(*first..*end), now_ms);
                    }
                    (*lease, *first..*end)
                }
                GroupChange::Reject { lease, first, end, .. } => (*lease, *first..*end),
                GroupChange::Seek { .. } => {
                    self.delays.clear();
                    continue;
                }
                _ => continue,
            };
            let before = self.leases.range_mut(..=(lease, range.start)).next_back();
            // The lease has expired or ended before this outcome.
            let Some((key, timer)) = before.filter(|(key, timer)| key.0 == lease && timer.end > range.start)
            else {
                continue;
            };
            let key = *key;
            // A consumer that reports an outcome is alive: it gets the full time for the rest of its lease.
            timer.expires_ms = expires_ms;
            if !progress.is_leased(lease, &(key.1..timer.end)) {
                self.leases.remove(&key);
            }
        }
        self.skip_delayed(progress, now_ms);
    }

    /// Delays runs that have failed.
    fn delay(
        &mut self,
        progress: &GroupProgress,
        settings: &GroupSettings,
        range: &std::ops::Range<u64>,
        now_ms: u64,
    ) {
        for (run, returned) in progress.returned().overlapping(range).filter(|(_, run)| run.failures > 0) {
            let due_ms = now_ms + settings.backoff_after(returned.failures);
            self.next_ms = self.next_ms.min(due_ms);
            self.delays.insert(run.start, RunTimer { end: run.end, expires_ms: due_ms });
        }
    }

    /// Removes the timers that have expired. Returns the changes that end expired leases.
    pub fn expire(&mut self, progress: &GroupProgress, now_ms: u64) -> Vec<GroupChange> {
        if now_ms < self.next_ms {
            return Vec::new();
        }
        let ended = self.delays.extract_if(.., |_, timer| timer.expires_ms <= now_ms);
        self.due_from = ended.map(|(first, _)| first).fold(self.due_from, u64::min);
        let expired = self.leases.extract_if(.., |_, timer| timer.expires_ms <= now_ms);
        let changes =
            expired.filter(|((lease, first), timer)| progress.is_leased(*lease, &(*first..timer.end)));
        let change = |((lease, first), timer): ((u64, u64), RunTimer)| GroupChange::Settle {
            outcome: DeliveryOutcome::Retry,
            lease,
            first,
            end: timer.end,
        };
        let changes = changes.map(change).collect();
        let timers = self.leases.values().chain(self.delays.values());
        self.next_ms = timers.map(|timer| timer.expires_ms).min().unwrap_or(u64::MAX);
        changes
    }
}

#[cfg(test)]
mod tests {
    use hcube_protocol::command::GroupRules;
    use hcube_protocol::slot::progress::ChangeContext;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_backoff_continues_when_its_run_loses_records() {
        let settings = GroupSettings { backoff_ms: vec![1_000], ..GroupSettings::default() };
        let rules = GroupRules { ordered: false, attempts: 3 };
        let settle = |outcome, first, end| GroupChange::Settle { outcome, lease: 1, first, end };
        for (cut, next) in [
            (settle(DeliveryOutcome::Done, 0, 1), 1..10),
            (settle(DeliveryOutcome::Done, 4, 5), 0..4),
            (GroupChange::Skip { first: 0, end: 3 }, 3..10),
        ] {
            let (mut progress, mut timers) = (GroupProgress::new(0, false), Timers::default());
            let changes = [
                GroupChange::Take { holder: 1, first: 0, end: 10 },
                settle(DeliveryOutcome::Retry, 0, 10),
                cut,
            ];
            for (index, change) in (1..).zip(changes) {
                progress.apply(
                    &ChangeContext { index, rules, time_ms: 0, log_start: 0, next_offset: 10 },
                    &change,
                );
                timers.update(&progress, &settings, &[change], 0);
            }
            let at = |now_ms| progress.next_run(rules, 10, 10, 0, |first| timers.is_due(first, now_ms));
            assert_eq!((at(999), at(1_000)), (None, Some(next)));
        }
    }

    proptest! {
        #[test]
        fn pulls_skip_exactly_the_delayed_runs(steps in prop::collection::vec((0..6usize, 1..5u64), 0..200)) {
            let settings = GroupSettings { backoff_ms: vec![10, 40], ..GroupSettings::default() };
            let rules = GroupRules { ordered: false, attempts: 3 };
            let mut progress = GroupProgress::new(0, false);
            let mut timers = Timers::default();
            for (now_ms, (action, count)) in (1..).zip(steps) {
                let next = |from| progress.next_run(rules, 1_000, count, from, |first| timers.is_due(first, now_ms));
                prop_assert_eq!(next(timers.due_from(now_ms)), next(0));
                let change = match (action, progress.leased().iter().next()) {
                    (0..3, Some((run, lease))) => {
                        let outcome = [DeliveryOutcome::Done, DeliveryOutcome::Retry, DeliveryOutcome::Release][action];
                        GroupChange::Settle { outcome, lease: lease.lease, first: run.start, end: run.end.min(run.start + count) }
                    }
                    (3, _) => {
                        timers.expire(&progress, now_ms);
                        GroupChange::Revive { first: 10 * count, end: 1_000 }
                    }
                    _ => next(0).map(|run| GroupChange::Take { holder: now_ms, first: run.start, end: run.end }).unwrap(),
                };
                let context = ChangeContext { index: now_ms, rules, time_ms: now_ms, log_start: 0, next_offset: 1_000 };
                progress.apply(&context, &change);
                timers.update(&progress, &settings, &[change], now_ms);
                prop_assert!(timers.is_due(timers.due_from, now_ms));
            }
        }
    }
}
