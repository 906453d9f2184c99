//! One shard during the scan, and what damage leaves of it.
//!
//! A *gap* is a damaged place that may have had any frames of the shard. Later frames can make up for it: a hard state replaces all
//! earlier ones, and an entry shows where the log ended. So does a [`ShardEnd`].

use hcube_core::ids::ReplicaId;

use crate::ops::{Base, HardState, LogPosition};
use crate::recovery::{Certainty, EntryLink, RecoveredEntry, Salvage, SpareEntry};
use crate::shard_ends::ShardEnd;

/// Its base may follow older entries, because reclaiming a segment copies the base.
#[derive(Debug, Default)]
pub(super) struct PartialShard {
    pub base: Option<(ReplicaId, Base, LogPosition)>,
    pub hard_state: Option<(HardState, u64)>,
    /// By index. Some may be missing.
    entries: Vec<ScannedEntry>,
    gaps: u32,
    has_bad_payload: bool,
    is_vote_lost: bool,
    /// Whether a gap follows the last hard state.
    is_term_hidden: bool,
    /// Whether a gap follows the last entry or snapshot.
    is_end_hidden: bool,
    has_end: bool,
    /// The term and index that the entries must reach, if no frame has shown that since a [`ShardEnd`].
    expected_last: Option<(u64, u64)>,
    /// Whether a [`ShardEnd`] has what this untrusted replica had before its damage. Its frames may be reclaimed.
    is_salvage_known: bool,
    salvage: Salvage,
}

#[derive(Debug, Clone, Copy)]
struct ScannedEntry {
    entry: RecoveredEntry,
    link: EntryLink,
    gaps_before: u32,
    is_readable: bool,
}

impl PartialShard {
    pub fn new(follows_gap: bool) -> Self {
        let mut shard = Self::default();
        if follows_gap {
            shard.gap();
        }
        shard
    }

    pub fn gap(&mut self) {
        self.gaps += 1;
        self.is_term_hidden = true;
        self.is_end_hidden = true;
    }

    /// Adds what the replica had at the current position of the scan.
    pub fn add_end(&mut self, end: &ShardEnd) {
        if self.base.as_ref().is_some_and(|(replica, ..)| *replica != end.replica) && !end.is_salvaged {
            return;
        }
        // Without a frame, the next reclaim must copy the hard state.
        let segment =
            self.hard_state.filter(|(found, _)| *found == end.hard_state).map_or(0, |(_, segment)| segment);
        let HardState { term, vote, commit } = end.hard_state;
        self.add_hard_state(term, Some(vote), commit, segment);
        self.salvage.last = self.salvage.last.max(end.last);
        self.is_term_hidden = false;
        self.is_end_hidden = false;
        self.has_end = true;
        self.is_salvage_known = end.is_salvaged;
        self.expected_last = Some(end.last);
        if let Some(last) =
            self.entries.last_mut().filter(|last| (last.entry.term, last.entry.index) == end.last)
        {
            last.gaps_before = self.gaps;
        }
    }

    /// Handles a gap before the first frame of the log.
    pub fn start_is_lost(&mut self) {
        self.gaps += 1;
        if !self.has_end || self.hard_state.is_none() || (self.is_marked() && !self.is_salvage_known) {
            self.gap();
        }
    }

    /// Whether an earlier run has found damage. Its frames do not show what the replica had before.
    fn is_marked(&self) -> bool {
        self.hard_state.is_some_and(|(hard_state, _)| hard_state.vote == HardState::UNTRUSTED)
    }

    fn set_end(&mut self) {
        if !self.is_marked() {
            self.is_end_hidden = false;
            self.has_end = true;
            self.expected_last = None;
        }
    }

    fn truncate(&mut self, keep: usize) {
        if self.is_marked() {
            self.keep_as_spare(keep);
        }
        self.entries.truncate(keep);
    }

    fn keep_as_spare(&mut self, from: usize) {
        for ScannedEntry { entry, link, is_readable, .. } in self.entries.drain(from..) {
            let kept = if is_readable { &mut self.salvage.spare } else { &mut self.salvage.damaged };
            kept.insert(entry.index, SpareEntry { entry, link });
        }
    }

    pub fn add_entry(&mut self, entry: RecoveredEntry, is_readable: bool) {
        self.truncate(self.entries.partition_point(|scanned| scanned.entry.index < entry.index));
        let previous = match self.entries.last() {
            Some(last) if last.gaps_before < self.gaps && !last.link.is_committed => None,
            Some(last) => Some((last.entry.index, last.entry.term)),
            None => self.base.as_ref().map(|(_, base, _)| (base.index, base.term)),
        };
        let previous_term =
            previous.filter(|(index, _)| index.checked_add(1) == Some(entry.index)).map(|(_, term)| term);
        let link = EntryLink { previous_term, is_committed: false };
        self.entries.push(ScannedEntry { entry, link, gaps_before: self.gaps, is_readable });
        self.has_bad_payload |= !is_readable;
        self.salvage.last = self.salvage.last.max((entry.term, entry.index));
        self.set_end();
    }

    /// `vote` is `None` if it is damaged.
    pub fn add_hard_state(&mut self, term: u64, vote: Option<u64>, commit: u64, segment: u64) {
        let was_marked = self.is_marked();
        self.is_vote_lost = vote.is_none();
        self.has_bad_payload |= vote.is_none();
        let stored = vote.unwrap_or(if was_marked { HardState::UNTRUSTED } else { 0 });
        self.hard_state = Some((HardState { term, vote: stored, commit }, segment));
        if stored != HardState::UNTRUSTED && vote.is_some() {
            self.is_term_hidden = false;
            self.is_salvage_known = false;
            self.salvage.spare.clear();
            self.salvage.damaged.clear();
            if was_marked {
                self.set_end();
            }
        }
        self.salvage.term = self.salvage.term.max(term);
        self.salvage.last.1 = self.salvage.last.1.max(commit);
        let end = self.entries.partition_point(|scanned| scanned.entry.index <= commit);
        self.entries[..end]
            .iter_mut()
            .rev()
            .take_while(|scanned| scanned.gaps_before == self.gaps && !scanned.link.is_committed)
            .for_each(|scanned| scanned.link.is_committed = true);
    }

    pub fn add_base(&mut self, replica: ReplicaId, base: Base, at: LogPosition, creates: bool) {
        self.salvage.last = self.salvage.last.max((base.term, base.index));
        if creates {
            // The first base of the replica may be gone.
            self.keep_as_spare(0);
            self.hard_state = None;
        } else if base.keep_tail {
            self.entries.drain(..self.entries.partition_point(|scanned| scanned.entry.index <= base.index));
            if let Some(next) = self.entries.first_mut()
                && next.entry.index - 1 == base.index
                && next.gaps_before == self.gaps
            {
                next.link.previous_term = Some(base.term);
            }
        } else {
            self.truncate(0);
            self.set_end();
        }
        self.base = Some((replica, base, at));
    }

    /// Handles a base that replaces all earlier frames.
    pub fn reset(&mut self, replica: ReplicaId, base: Base, at: LogPosition) {
        let hard_state = HardState::after_reset(self.hard_state.map(|(before, _)| before), &base);
        *self = Self::default();
        self.add_base(replica, base, at, true);
        self.add_hard_state(hard_state.term, Some(hard_state.vote), hard_state.commit, at.segment);
    }

    /// Handles a base of which only the header is left.
    pub fn add_damaged_base(&mut self, term: u64, index: u64, keeps_tail: bool) {
        self.has_bad_payload = true;
        self.salvage.last = self.salvage.last.max((term, index));
        if !keeps_tail {
            self.gap();
        }
    }

    /// The number of readable entries that certainly follow the base and each other.
    fn linked(&self) -> usize {
        let Some((_, base, _)) = &self.base else { return 0 };
        let mut last = (base.index, base.term, true);
        let follows = |ScannedEntry { entry, link, is_readable, .. }: &&ScannedEntry| {
            let (index, term, is_committed) =
                std::mem::replace(&mut last, (entry.index, entry.term, link.is_committed));
            *is_readable
                && index.checked_add(1) == Some(entry.index)
                && link.continues(entry.term, term, is_committed)
        };
        self.entries.iter().take_while(follows).count()
    }

    /// Returns the entries of the replica, and a salvage if it must not be trusted.
    pub fn finish(&mut self) -> (Vec<RecoveredEntry>, Option<Salvage>) {
        let linked = self.linked();
        let is_hidden = self.is_term_hidden || self.is_end_hidden;
        let has_damage = self.gaps > 0 || self.has_bad_payload;
        let last = self.entries.last().map(|last| (last.entry.term, last.entry.index));
        let last = last.or_else(|| self.base.as_ref().map(|(_, base, _)| (base.term, base.index)));
        let is_flushed = |index| self.base.as_ref().is_some_and(|(_, base, _)| base.index >= index);
        let is_trusted = self.base.is_some()
            && linked == self.entries.len()
            && !is_hidden
            && self.expected_last.is_none_or(|expected| Some(expected) == last || is_flushed(expected.1))
            && !self.is_marked()
            && !self.is_vote_lost
            && (self.hard_state.is_some() || !has_damage);
        let salvage = (!is_trusted).then(|| {
            let committed = self.entries[..linked].iter().rposition(|scanned| scanned.link.is_committed);
            self.keep_as_spare(committed.map_or(0, |last| last + 1));
            let salvage = std::mem::take(&mut self.salvage);
            let is_known = if self.is_marked() { self.is_salvage_known } else { has_damage };
            let certainty = if is_known && !is_hidden { Certainty::Exact } else { Certainty::Unknown };
            Salvage { certainty, term: salvage.term.max(salvage.last.0), ..salvage }
        });
        (self.entries.iter().map(|scanned| scanned.entry).collect(), salvage)
    }
}
