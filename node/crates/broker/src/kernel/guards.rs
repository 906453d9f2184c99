//! Delays the commands that would remove records between their capture for the archive and their upload.
//!
//! A guard only makes checkpoints complete more often. The archiver notices for itself if records are gone.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_protocol::PartitionId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::slot::SlotStateMachine;

/// The guards of a slot's leader.
#[derive(Debug, Default)]
pub(crate) struct RecordGuards {
    /// Whether the unread offsets are not known yet.
    is_all: bool,
    /// The first unread offset of each partition.
    unread: BTreeMap<PartitionId, u64>,
    /// Partitions with a command that was refused.
    pub waiting: BTreeSet<PartitionId>,
    waited_ticks: u64,
    /// Whether one of these commands may be allowed now.
    is_narrowed: bool,
    /// Partitions that keep their tombstones, because their upload takes several rounds.
    pub growing: BTreeSet<PartitionId>,
}

impl RecordGuards {
    pub fn guard_all(&mut self) {
        self.is_all = true;
    }

    pub fn narrow(&mut self, unread: BTreeMap<PartitionId, u64>) {
        self.is_all = false;
        self.unread = unread;
        self.is_narrowed |= !self.waiting.is_empty();
    }

    /// The records below this offset are read.
    pub fn advance(&mut self, partition: PartitionId, offset: u64) {
        self.unread.entry(partition).and_modify(|unread| *unread = offset);
    }

    pub fn release(&mut self, partition: PartitionId) {
        self.unread.remove(&partition);
        self.is_narrowed |= self.waiting.contains(&partition);
    }

    /// Whether a command has to wait.
    pub fn delays(&mut self, slot: &SlotStateMachine, command: &SlotCommand) -> bool {
        let unread = |id: &PartitionId| if self.is_all { Some(0) } else { self.unread.get(id).copied() };
        let guarded = match command {
            SlotCommand::LogStart { partition, offset, .. }
                if !failpoints::is_enabled(Failpoint::PurgeDuringCapture) =>
            {
                unread(partition).filter(|from| from < offset).map(|_| *partition)
            }
            SlotCommand::Compact { partition, decision } => unread(partition)
                .zip(slot.partition(*partition))
                .filter(|(from, state)| decision.removes_more(state.compaction().decision, *from))
                .map(|_| *partition),
            SlotCommand::Close { topic, .. } => {
                slot.partitions().map(|(id, _)| id).find(|id| id.0 == *topic && unread(id).is_some())
            }
            _ => return false,
        };
        self.waiting.extend(guarded);
        guarded.is_some()
    }

    /// Returns whether the refused commands should be proposed again now. After `ticks_max`, all guards end.
    pub fn tick(&mut self, ticks_max: u64) -> bool {
        self.waited_ticks = if self.waiting.is_empty() { 0 } else { self.waited_ticks + 1 };
        if self.waited_ticks > ticks_max {
            self.narrow(BTreeMap::new());
        }
        let is_due = std::mem::take(&mut self.is_narrowed);
        if is_due {
            self.waiting.clear();
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;

    use super::*;

    const PARTITION: PartitionId = (TopicId(1), 0);

    fn delays(guards: &mut RecordGuards, offset: u64) -> bool {
        let command = SlotCommand::LogStart { partition: PARTITION, offset, messages: None };
        guards.delays(&SlotStateMachine::default(), &command)
    }

    #[test]
    fn a_deletion_waits_only_for_the_records_that_it_removes() {
        let mut guards = RecordGuards::default();
        guards.narrow([(PARTITION, 10)].into());
        assert!(!delays(&mut guards, 10));
        assert!(delays(&mut guards, 11));
        assert!(!guards.tick(3));
        guards.release(PARTITION);
        assert!(guards.tick(3));
        assert!(!delays(&mut guards, 11));
    }

    #[test]
    fn a_series_of_captures_does_not_extend_the_wait() {
        let mut guards = RecordGuards::default();
        let waits = (0..10).take_while(|_| {
            guards.narrow(BTreeMap::new());
            guards.guard_all();
            guards.tick(3);
            delays(&mut guards, 1)
        });
        assert_eq!(waits.count(), 4);
    }
}
