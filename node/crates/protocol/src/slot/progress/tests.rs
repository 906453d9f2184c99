//! Progress of a group after single changes, and after random ones.

use proptest::prelude::*;

use super::*;

const END: u64 = 60;

fn rules(ordered: bool) -> GroupRules {
    GroupRules { ordered, attempts: 3 }
}

/// A group whose changes are the log entries 1, 2, 3, …
struct Log {
    progress: GroupProgress,
    index: u64,
}

impl Log {
    fn new(ordered: bool) -> Self {
        Self { progress: GroupProgress::new(0, ordered), index: 0 }
    }

    fn apply(&mut self, change: &GroupChange) -> u64 {
        self.index += 1;
        let rules = rules(self.progress.ordered);
        let context = ChangeContext { index: self.index, rules, time_ms: 7, log_start: 0, next_offset: END };
        self.progress.apply(&context, change);
        self.index
    }

    /// Leases the next records. Returns the lease and its records.
    fn take(&mut self, records_max: u64) -> Option<(u64, Range<u64>)> {
        let rules = rules(self.progress.ordered);
        let run = self.progress.next_run(rules, END, records_max, 0, |_| true)?;
        let lease =
            self.apply(&GroupChange::Take { holder: self.index + 100, first: run.start, end: run.end });
        assert!(self.progress.is_leased(lease, &run), "a planned lease had no effect");
        Some((lease, run))
    }

    fn settle(&mut self, outcome: DeliveryOutcome, lease: u64, range: Range<u64>) -> bool {
        let change = GroupChange::Settle { outcome, lease, first: range.start, end: range.end };
        self.apply(&change);
        self.progress.has_effect(&change)
    }
}

#[test]
fn an_ordered_group_hands_out_one_run_at_a_time() {
    let mut log = Log::new(true);
    let (lease, run) = log.take(10).unwrap();
    assert_eq!((run, log.take(10)), (0..10, None));
    // Acknowledged in parts, in order.
    assert!(!log.settle(DeliveryOutcome::Done, lease, 5..10));
    assert!(log.settle(DeliveryOutcome::Done, lease, 0..4));
    assert_eq!(log.take(10), None);
    // Record 6 fails: the consumer can still finish those before, but none after.
    assert!(log.settle(DeliveryOutcome::Retry, lease, 6..7));
    assert!(!log.settle(DeliveryOutcome::Done, lease, 7..10));
    assert!(log.settle(DeliveryOutcome::Done, lease, 4..6));
    let (second, run) = log.take(10).unwrap();
    assert_eq!(run, 6..7);
    assert!(!log.settle(DeliveryOutcome::Done, lease, 6..10), "an earlier lease counted");
    assert!(log.settle(DeliveryOutcome::Done, second, 6..7));
    assert_eq!(log.take(10).unwrap().1, 7..10);
}

#[test]
fn a_late_acknowledgement_counts_until_another_consumer_has_the_records() {
    let mut log = Log::new(false);
    let (lease, _) = log.take(10).unwrap();
    log.settle(DeliveryOutcome::Retry, lease, 0..10);
    assert!(log.settle(DeliveryOutcome::Done, lease, 0..3));
    assert_eq!(log.take(4).unwrap().1, 3..7);
    assert!(!log.settle(DeliveryOutcome::Done, lease, 3..7));
    assert!(log.settle(DeliveryOutcome::Done, lease, 7..10));
}

#[test]
fn a_faulty_record_is_given_up_without_its_neighbours() {
    for ordered in [true, false] {
        let mut log = Log::new(ordered);
        let mut delivered = 0;
        // Every consumer that receives record 17 crashes.
        while let Some((lease, run)) = log.take(50) {
            let outcome = if run.contains(&17) { DeliveryOutcome::Retry } else { DeliveryOutcome::Done };
            log.settle(outcome, lease, run);
            delivered += 1;
            assert!(delivered < 100, "{:?}", log.progress);
        }
        let dead: Vec<_> = log.progress.dead().iter().map(|(run, dead)| (run, dead.failures)).collect();
        assert_eq!(dead, [(17..18, 3)], "ordered: {ordered}");
        log.apply(&GroupChange::Revive { first: 0, end: u64::MAX });
        assert_eq!(log.take(50).unwrap().1, 17..18);
    }
}

#[test]
fn a_repeated_request_finds_its_lease() {
    let mut log = Log::new(false);
    let take = GroupChange::Take { holder: 9, first: 0, end: 5 };
    let lease = log.apply(&take);
    log.apply(&take);
    let (run, found) = log.progress.run_of(9).unwrap();
    assert_eq!((run, found.lease), (0..5, lease));
}

#[test]
fn parts_of_dead_runs_stay_within_the_budget() {
    let mut log = Log::new(false);
    let (lease, run) = log.take(9).unwrap();
    log.apply(&GroupChange::Reject { lease, first: run.start, end: run.end, reason: "x".repeat(200) });
    let before = log.progress.state_bytes();
    for first in [1, 3, 5, 7] {
        log.apply(&GroupChange::Discard { first, end: first + 1 });
        assert!(log.progress.state_bytes() < before);
        assert!(postcard::to_allocvec(&log.progress).unwrap().len() <= log.progress.state_bytes());
    }
    assert!(log.progress.dead().iter().all(|(_, dead)| dead.reason.len() == 200));
}

#[test]
fn deleted_records_count_as_expired() {
    let mut log = Log::new(false);
    let (lease, _) = log.take(10).unwrap();
    log.settle(DeliveryOutcome::Done, lease, 0..4);
    log.progress.truncate_below(12, u64::MAX);
    assert_eq!((log.progress.expired(), log.progress.oldest_unfinished()), (8, 12));
    assert_eq!(log.take(1).unwrap().1, 12..13);
}

fn change() -> impl Strategy<Value = GroupChange> {
    let range = (0..END, 1..12u64).prop_map(|(first, length)| (first, (first + length).min(END)));
    let outcome = prop::sample::select(vec![
        DeliveryOutcome::Done,
        DeliveryOutcome::Retry,
        DeliveryOutcome::Release,
        DeliveryOutcome::Renew,
    ]);
    prop_oneof![
        4 => (any::<u64>(), range.clone()).prop_map(|(holder, (first, end))| GroupChange::Take { holder, first, end }),
        6 => (outcome, 0..60u64, range.clone())
            .prop_map(|(outcome, lease, (first, end))| GroupChange::Settle { outcome, lease, first, end }),
        2 => (0..60u64, range.clone(), "[a-z]{0,9}")
            .prop_map(|(lease, (first, end), reason)| GroupChange::Reject { lease, first, end, reason }),
        1 => range.clone().prop_map(|(first, end)| GroupChange::Revive { first, end }),
        1 => range.prop_map(|(first, end)| GroupChange::Discard { first, end }),
        1 => (0..END + 5).prop_map(|to| GroupChange::Seek { to }),
    ]
}

/// Either the next records for a consumer, or any change.
fn step() -> impl Strategy<Value = Option<GroupChange>> {
    prop_oneof![Just(None), change().prop_map(Some)]
}

proptest! {
    #[test]
    fn any_changes_keep_the_state_consistent_and_within_its_budget(ordered: bool, steps in prop::collection::vec(step(), 0..60)) {
        let mut log = Log::new(ordered);
        for step in steps {
            let before = log.progress.state_bytes();
            let added = match &step {
                Some(change) => {
                    log.apply(change);
                    added_bytes(false, rules(ordered), std::slice::from_ref(change))
                }
                None => match log.take(20) {
                    Some((_, run)) => added_bytes(false, rules(ordered), &[GroupChange::Take { holder: 0, first: run.start, end: run.end }]),
                    None => 0,
                },
            };
            let progress = &log.progress;
            prop_assert!(progress.state_bytes() <= before + added, "{step:?} added too much: {progress:?}");
            let encoded = postcard::to_allocvec(progress).unwrap();
            prop_assert!(encoded.len() <= progress.state_bytes(), "{} bytes: {progress:?}", encoded.len());
            let mut runs: Vec<Range<u64>> = progress.leased.iter().map(|(run, _)| run).collect();
            runs.extend(progress.returned.iter().map(|(run, _)| run));
            runs.extend(progress.dead.iter().map(|(run, _)| run));
            runs.sort_by_key(|run| run.start);
            let records: u64 = runs.iter().map(|run| run.end - run.start).sum();
            prop_assert_eq!(records, progress.open_records() + progress.dead.records());
            prop_assert!(runs.iter().all(|run| !run.is_empty() && run.end <= progress.frontier), "{progress:?}");
            prop_assert!(runs.windows(2).all(|pair| pair[0].end <= pair[1].start), "overlapping runs: {progress:?}");
            prop_assert!(!ordered || progress.leased.runs.len() <= 1, "{progress:?}");
        }
    }
}

#[test]
fn a_deletion_before_the_first_change_does_not_decide_the_start() {
    let mut log = Log { progress: GroupProgress::unstarted(0, true), index: 5 };
    log.progress.truncate_below(3, u64::MAX);
    assert_eq!(log.progress.expired, 3);
    log.apply(&GroupChange::Start { at: 20 });
    log.apply(&GroupChange::Start { at: 30 });
    assert_eq!(log.progress, GroupProgress::new(20, true));
}
