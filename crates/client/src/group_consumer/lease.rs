//! Outcomes of the messages of a lease, until they are acknowledged.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hcube_api::groups::{GroupAcks, LeaseId, RejectedLease};
use hcube_api::messages::Message;

use super::shared::GroupShared;

/// What became of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    Retry,
    Reject(String),
    Release,
    /// A compaction has removed the message.
    Absent,
}

/// The messages that a consumer received together.
#[derive(Debug)]
pub(super) struct LeaseTracker {
    id: LeaseId,
    is_ordered: bool,
    shared: Arc<GroupShared>,
    state: Mutex<LeaseState>,
}

#[derive(Debug)]
struct LeaseState {
    /// Outcomes that are not acknowledged yet. The ranges are disjoint.
    outcomes: Vec<(Range<u64>, Outcome)>,
    /// Number of messages with an outcome.
    reported: u64,
    /// Number of messages whose outcome was acknowledged.
    acknowledged: u64,
    /// The messages from this offset on are not leased any more.
    end: u64,
}

impl LeaseTracker {
    pub(super) fn new(id: LeaseId, is_ordered: bool, shared: Arc<GroupShared>) -> Self {
        let state = LeaseState { outcomes: Vec::new(), reported: 0, acknowledged: 0, end: id.end };
        Self { id, is_ordered, shared, state: Mutex::new(state) }
    }

    pub(super) fn id(&self) -> LeaseId {
        self.id
    }

    /// Reports the offsets between these messages.
    pub(super) fn skip_holes(&self, messages: &[Message]) {
        for pair in messages.windows(2).filter(|pair| pair[0].offset + 1 < pair[1].offset) {
            self.report(pair[0].offset + 1..pair[1].offset, Outcome::Absent);
        }
    }

    /// Whether another consumer may receive the message.
    pub(super) fn is_lost(&self, offset: u64) -> bool {
        offset >= self.lock().end
    }

    /// Whether all messages have an outcome.
    pub(super) fn is_complete(&self) -> bool {
        self.lock().is_complete(self.id)
    }

    /// Records an outcome, and wakes the background task after the last one.
    pub(super) fn report(&self, mut range: Range<u64>, outcome: Outcome) {
        let mut state = self.lock();
        if range.end > state.end {
            let lost = range.end - range.start.max(state.end);
            if outcome == Outcome::Done {
                self.shared.add_lost(lost);
            }
            range.end = state.end;
        }
        if range.is_empty() {
            return;
        }
        let ends_lease = self.is_ordered && matches!(outcome, Outcome::Retry | Outcome::Release);
        state.reported += range.end - range.start;
        match state.outcomes.last_mut() {
            Some((last, same)) if *same == outcome && last.end == range.start => last.end = range.end,
            _ => state.outcomes.push((range.clone(), outcome)),
        }
        if ends_lease {
            // To keep the order, the peer also delivers the following messages again.
            state.end = range.end;
            state.outcomes.retain(|(run, _)| run.start < range.end);
            let reported: u64 = state.outcomes.iter().map(|(run, _)| run.end - run.start).sum();
            state.reported = state.acknowledged + reported;
        }
        if state.is_complete(self.id) {
            self.shared.notify();
        }
    }

    /// Another consumer may receive all messages that have no outcome yet.
    pub(super) fn lose(&self) {
        let mut state = self.lock();
        state.end = self.id.first;
        let outcomes = std::mem::take(&mut state.outcomes).into_iter();
        let done = outcomes.filter(|(_, outcome)| *outcome == Outcome::Done);
        self.shared.add_lost(done.map(|(run, _)| run.end - run.start).sum());
    }

    /// Moves outcomes to `acks`. In an ordered group these are the outcomes before the first message without one. Returns
    /// whether there were any.
    pub(super) fn acknowledge(&self, acks: &mut GroupAcks) -> bool {
        let mut state = self.lock();
        let mut outcomes = std::mem::take(&mut state.outcomes);
        outcomes.sort_unstable_by_key(|(run, _)| run.start);
        let mut rejected = false;
        let mut sent = 0;
        for (run, outcome) in outcomes {
            let count = run.end - run.start;
            // The peer applies `dead` after `done`.
            let is_next = run.start == self.id.first + state.acknowledged;
            if self.is_ordered && (!is_next || (rejected && outcome == Outcome::Done)) {
                state.outcomes.push((run, outcome));
                continue;
            }
            sent += if outcome == Outcome::Absent { 0 } else { count };
            state.acknowledged += count;
            let lease = LeaseId { first: run.start, end: run.end, ..self.id };
            match outcome {
                Outcome::Done => add(&mut acks.done, lease),
                // The peer has finished these offsets already. They only join their neighbours into one acknowledgement.
                Outcome::Absent => acks
                    .done
                    .last_mut()
                    .filter(|last| {
                        last.end == lease.first
                            && last.number == lease.number
                            && last.partition == lease.partition
                    })
                    .into_iter()
                    .for_each(|last| last.end = lease.end),
                Outcome::Retry => acks.retry.push(lease),
                Outcome::Release => acks.release.push(lease),
                Outcome::Reject(reason) => {
                    rejected = true;
                    acks.dead.push(RejectedLease { lease, reason });
                }
            }
        }
        sent > 0
    }

    /// Whether all outcomes have been moved to acknowledgements.
    pub(super) fn is_acknowledged(&self) -> bool {
        let state = self.lock();
        state.is_complete(self.id) && state.outcomes.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, LeaseState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LeaseState {
    fn is_complete(&self, id: LeaseId) -> bool {
        id.first + self.reported >= self.end
    }
}

/// Adds a lease, or extends the last one if it ends there.
fn add(leases: &mut Vec<LeaseId>, lease: LeaseId) {
    match leases.last_mut() {
        Some(last) if *last == (LeaseId { first: last.first, end: lease.first, ..lease }) => {
            last.end = lease.end
        }
        _ => leases.push(lease),
    }
}

/// The outcome of one message. Reports a failure if it is dropped.
#[derive(Debug)]
pub(super) struct PendingOutcome {
    lease: Arc<LeaseTracker>,
    offset: u64,
    is_reported: bool,
}

impl PendingOutcome {
    pub(super) fn new(lease: &Arc<LeaseTracker>, offset: u64) -> Self {
        Self { lease: Arc::clone(lease), offset, is_reported: false }
    }

    pub(super) fn lease_number(&self) -> u64 {
        self.lease.id.number
    }

    pub(super) fn report(mut self, outcome: Outcome) {
        self.is_reported = true;
        self.lease.report(self.offset..self.offset + 1, outcome);
    }
}

impl Drop for PendingOutcome {
    fn drop(&mut self) {
        if !self.is_reported {
            self.lease.report(self.offset..self.offset + 1, Outcome::Retry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: LeaseId = LeaseId { partition: 3, number: 9, first: 10, end: 20 };

    fn tracker(is_ordered: bool) -> LeaseTracker {
        LeaseTracker::new(ID, is_ordered, Arc::new(GroupShared::new(100)))
    }

    fn acks(tracker: &LeaseTracker) -> GroupAcks {
        let mut acks = GroupAcks::default();
        tracker.acknowledge(&mut acks);
        acks
    }

    fn lease(first: u64, end: u64) -> LeaseId {
        LeaseId { first, end, ..ID }
    }

    #[test]
    fn a_finished_lease_is_one_acknowledgement() {
        for is_ordered in [false, true] {
            let tracker = tracker(is_ordered);
            for offset in [10, 12, 11, 13, 15, 14, 19, 18, 17] {
                tracker.report(offset..offset + 1, Outcome::Done);
                assert!(!tracker.is_complete());
            }
            tracker.report(16..17, Outcome::Done);
            assert!(tracker.is_complete() && !tracker.is_acknowledged());
            assert_eq!(acks(&tracker), GroupAcks { done: vec![ID], ..GroupAcks::default() });
            assert!(tracker.is_acknowledged());
        }
    }

    #[test]
    fn ordered_messages_are_acknowledged_in_order() {
        let tracker = tracker(true);
        tracker.report(12..15, Outcome::Done);
        assert_eq!(acks(&tracker), GroupAcks::default());
        tracker.report(10..11, Outcome::Done);
        assert_eq!(acks(&tracker).done, [lease(10, 11)]);
        tracker.report(11..12, Outcome::Reject("bad".into()));
        let rejected = acks(&tracker);
        assert_eq!((rejected.done.len(), rejected.dead[0].lease), (0, lease(11, 12)));
        assert_eq!(acks(&tracker).done, [lease(12, 15)]);
        assert!(!tracker.is_complete());
    }

    #[test]
    fn a_failure_ends_an_ordered_lease() {
        let tracker = tracker(true);
        tracker.report(10..12, Outcome::Done);
        tracker.report(13..14, Outcome::Done);
        tracker.report(12..13, Outcome::Retry);
        assert!(tracker.is_complete() && tracker.is_lost(13) && !tracker.is_lost(12));
        let sent = acks(&tracker);
        assert_eq!((sent.done, sent.retry), (vec![lease(10, 12)], vec![lease(12, 13)]));
        assert!(tracker.is_acknowledged());
        tracker.report(14..15, Outcome::Done);
        assert_eq!(tracker.shared.lost(), 1);
    }

    #[test]
    fn without_an_order_all_outcomes_are_acknowledged_at_once() {
        let tracker = tracker(false);
        tracker.report(12..13, Outcome::Retry);
        tracker.report(15..20, Outcome::Release);
        tracker.report(13..14, Outcome::Done);
        let sent = acks(&tracker);
        assert_eq!(
            (sent.done, sent.retry, sent.release),
            (vec![lease(13, 14)], vec![lease(12, 13)], vec![lease(15, 20)])
        );
        assert!(!tracker.is_complete());
        tracker.report(10..12, Outcome::Done);
        tracker.lose();
        assert!(tracker.is_acknowledged() && tracker.is_lost(10));
        assert_eq!(tracker.shared.lost(), 2, "finished messages whose acknowledgement was not sent yet");
    }
}
