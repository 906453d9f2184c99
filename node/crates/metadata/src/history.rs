//! A summary of the entries that a replica has applied. Two summaries show whether one replica continues the other.
//!
//! Raft identifies a log by term and index. That fails after disks went back in time, because a term is then used twice. So each leader
//! begins with a *check*, an entry with a random number, and replicas hash all that they apply.

use hcube_core::failpoints::{self, Failpoint};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A leadership has two spans: its first entry, and the entries from its first check on.
const SPANS_MAX: usize = 128;
/// Replicas under load are compared between two checks.
const CHECKS_MAX: usize = 2;

/// Part of the replicated state of a shard. It is empty until the first check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ShardHistory {
    /// Of all entries since the first check.
    hash: u64,
    /// Oldest first.
    spans: Vec<EntrySpan>,
    is_pruned: bool,
    /// The index of each recent check, and a hash of the entries and the state there.
    checks: Vec<(u64, u64)>,
}

/// Consecutive entries of one leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct EntrySpan {
    /// The hash after its first entry.
    id: u64,
    term: u64,
    is_checked: bool,
    last: HistoryPoint,
}

/// An applied entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct HistoryPoint {
    /// Its index in the log of the shard.
    pub index: u64,
    /// The timestamp of the newest batch up to it, in milliseconds since 1970.
    pub timestamp_ms: u64,
}

/// How the histories of two replicas relate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryRelation {
    /// One continues the other, or they are equal.
    Consistent,
    /// They have different entries behind this one.
    Forked(HistoryPoint),
    /// They have different states after the same check.
    OtherState,
    /// One is too old for a comparison.
    Unknown,
}

impl HistoryRelation {
    /// Whether at least one of the replicas is wrong.
    #[must_use]
    pub fn differs(self) -> bool {
        matches!(self, Self::Forked(_) | Self::OtherState)
    }
}

impl ShardHistory {
    /// Adds an applied entry. `content` must identify its data. A check also has the encoded state after it.
    pub fn add(&mut self, term: u64, last: HistoryPoint, content: &[u8], checked_state: Option<&[u8]>) {
        let is_checked = checked_state.is_some();
        if self.is_empty() && !is_checked {
            return;
        }
        self.hash = xxh3_64_with_seed(content, self.hash ^ last.index ^ term.rotate_left(32));
        match self.spans.last_mut() {
            Some(span) if span.term == term && (span.is_checked || !is_checked) => span.last = last,
            _ => self.spans.push(EntrySpan { id: self.hash, term, is_checked, last }),
        }
        if self.spans.len() > SPANS_MAX {
            self.spans.remove(0);
            self.is_pruned = true;
        }
        if let Some(state) = checked_state {
            let state = if failpoints::is_enabled(Failpoint::StateNotChecked) { &[] } else { state };
            self.checks.push((last.index, xxh3_64_with_seed(state, self.hash)));
            self.checks.drain(..self.checks.len().saturating_sub(CHECKS_MAX));
        }
    }

    /// Whether the shard has had no check yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// A hash of all entries.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Term and index of the last entry.
    #[must_use]
    pub fn last(&self) -> (u64, u64) {
        self.spans.last().map_or((0, 0), |span| (span.term, span.last.index))
    }

    /// The index of the newest check, or 0.
    #[must_use]
    pub fn last_check(&self) -> u64 {
        self.checks.last().map_or(0, |(index, _)| *index)
    }

    /// The result is the same in both directions.
    #[must_use]
    pub fn compare(&self, other: &Self) -> HistoryRelation {
        let (shorter, longer) = if self.last().1 <= other.last().1 { (self, other) } else { (other, self) };
        let Some(newest) = shorter.spans.last() else { return HistoryRelation::Consistent };
        let shared = shorter.spans.iter().rev().find_map(|span| {
            let same = longer.spans.iter().find(|other| other.id == span.id)?;
            Some(span.last.min(same.last))
        });
        match shared {
            Some(shared) if shared.index == newest.last.index => {}
            None if longer.is_pruned && newest.term <= longer.spans[0].term => {
                return HistoryRelation::Unknown;
            }
            _ => return HistoryRelation::Forked(shared.unwrap_or_default()),
        }
        let contradicts = |(index, hash): &(u64, u64)| {
            longer.checks.iter().any(|other| other.0 == *index && other.1 != *hash)
        };
        if shorter.checks.iter().any(contradicts) {
            HistoryRelation::OtherState
        } else {
            HistoryRelation::Consistent
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends entries of a term. A digit is a check with that random number.
    fn continued(mut history: ShardHistory, term: u64, entries: &str) -> ShardHistory {
        for entry in entries.bytes() {
            let last = HistoryPoint { index: history.last().1 + 1, timestamp_ms: 0 };
            history.add(term, last, &[entry], entry.is_ascii_digit().then_some(b"state"));
        }
        history
    }

    fn relation(one: &ShardHistory, other: &ShardHistory) -> HistoryRelation {
        assert_eq!(one.compare(other), other.compare(one));
        one.compare(other)
    }

    fn forked(index: u64) -> HistoryRelation {
        HistoryRelation::Forked(HistoryPoint { index, timestamp_ms: 0 })
    }

    #[test]
    fn each_prefix_is_consistent_with_the_whole() {
        let first = continued(ShardHistory::default(), 1, "1ab");
        let whole = continued(first.clone(), 2, "-2c3d");
        for prefix in
            [ShardHistory::default(), continued(ShardHistory::default(), 1, "1a"), continued(first, 2, "-")]
        {
            assert_eq!(relation(&prefix, &whole), HistoryRelation::Consistent);
        }
    }

    #[test]
    fn a_term_that_was_used_twice_is_a_fork() {
        let shared = continued(ShardHistory::default(), 1, "1ab");
        let one = continued(shared.clone(), 2, "-2cd");
        assert_eq!(relation(&one, &continued(shared.clone(), 2, "-3cd")), forked(4));
        assert_eq!(relation(&one, &continued(shared, 1, "x")), forked(3));
    }

    #[test]
    fn the_same_entries_with_another_state_differ() {
        let mut one = continued(ShardHistory::default(), 1, "1ab");
        let other = continued(one.clone(), 1, "2c");
        one.add(1, HistoryPoint { index: 4, timestamp_ms: 0 }, b"2", Some(b"wrong"));
        assert_eq!(relation(&one, &other), HistoryRelation::OtherState);
    }

    #[test]
    fn a_history_before_the_oldest_span_is_unknown() {
        let old = continued(ShardHistory::default(), 1, "1a");
        let new = (2..100).fold(old.clone(), |history, term| continued(history, term, "-1"));
        assert_eq!(relation(&old, &new), HistoryRelation::Unknown);
    }
}
