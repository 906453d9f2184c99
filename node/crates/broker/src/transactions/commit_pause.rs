//! A coordinator holds back commits for a moment, so that a *cut* through several partitions has only whole transactions.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::TopicId;
use hcube_core::tree::CollectTree as _;
use hcube_protocol::slot::CoordinatedTransaction;
use hcube_protocol::transaction::PauseTicket;

/// Pauses that overlap end by themselves after this many milliseconds together.
const PAUSE_MS: u64 = 5_000;
/// Then commits run for this many milliseconds, so that no reader can stop them.
const REST_MS: u64 = 1_000;
const PAUSES_MAX: usize = 8;

/// The pauses at the leader of a slot. They end with its leadership.
#[derive(Debug, Default)]
pub(crate) struct CommitPauses {
    /// On the monotonic clock.
    until_ms: u64,
    by_id: BTreeMap<u64, (PauseTicket, BTreeSet<TopicId>)>,
}

impl CommitPauses {
    /// Does nothing if the pause exists, or has to wait.
    pub fn begin(&mut self, id: u64, topics: &[TopicId], ticket: PauseTicket, now_ms: u64) {
        if self.by_id.is_empty() || now_ms >= self.until_ms + REST_MS {
            *self = Self { until_ms: now_ms + PAUSE_MS, by_id: BTreeMap::new() };
        }
        if now_ms < self.until_ms && self.by_id.len() < PAUSES_MAX {
            self.by_id.entry(id).or_insert_with(|| (ticket, topics.iter().copied().collect_tree()));
        }
    }

    /// `None` if the pause is not in effect.
    pub fn ticket(&self, id: u64, now_ms: u64) -> Option<PauseTicket> {
        self.by_id.get(&id).filter(|_| now_ms < self.until_ms).map(|(ticket, _)| *ticket)
    }

    /// Returns the ticket if the pause was still in effect.
    pub fn end(&mut self, id: u64, now_ms: u64) -> Option<PauseTicket> {
        self.ticket(id, now_ms).inspect(|_| _ = self.by_id.remove(&id))
    }

    /// Whether the transaction writes to a topic of a pause.
    pub fn concern(&self, transaction: &CoordinatedTransaction, now_ms: u64) -> bool {
        let writes_to = |topics: &BTreeSet<_>| {
            transaction.participants.iter().any(|one| topics.contains(&one.partition.0))
        };
        now_ms < self.until_ms
            && self.by_id.values().any(|(_, topics)| writes_to(topics))
            && !failpoints::is_enabled(Failpoint::CommitDuringPause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_pauses_end_together_and_let_commits_run() {
        let ticket = PauseTicket { term: 1, index: 2 };
        let mut pauses = CommitPauses::default();
        let mut begins = |id, now_ms| {
            pauses.begin(id, &[], ticket, now_ms);
            pauses.ticket(id, now_ms).is_some()
        };
        assert_eq!(
            [begins(1, 0), begins(2, 4_999), begins(2, 5_000), begins(3, 5_999), begins(3, 6_000)],
            [true, true, false, false, true]
        );
        assert_eq!([1, 3, 3].map(|id| pauses.end(id, 6_001)), [None, Some(ticket), None]);
    }
}
