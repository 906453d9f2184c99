//! Cuts the topic of the transactional producers, as a backup does: it pauses commits, notes the ends, and resumes.

use hcube_core::ids::Slot;
use hcube_core::topic::slot_of;
use hcube_protocol::slot::PartitionEnds;
use hcube_protocol::transaction::PauseTicket;
use hcube_protocol::{Answer, Error, Request};

use super::transactional::LedgerContext;
use crate::invariants::ledger::HELD_PARTITION;

#[derive(Debug, Default)]
pub(crate) struct SimCutter {
    pause: u64,
    /// Of the slots that are paused.
    tickets: Vec<Option<PauseTicket>>,
    ends: Vec<PartitionEnds>,
    has_failed: bool,
}

impl SimCutter {
    pub fn is_idle(&self) -> bool {
        self.tickets.is_empty()
    }

    pub fn is_noting(&self, slots: u16) -> bool {
        !self.is_resuming() && self.tickets.len() == usize::from(slots)
    }

    fn is_resuming(&self) -> bool {
        self.has_failed || self.ends.len() == usize::from(HELD_PARTITION)
    }

    pub fn request(&self, LedgerContext { topic, slots, .. }: &LedgerContext<'_>) -> Request {
        let paused = u16::try_from(self.tickets.len()).expect("few slots");
        if self.is_resuming() {
            Request::ResumeCommits { slot: Slot(paused - 1), pause: self.pause }
        } else if self.is_noting(*slots) {
            let partition = u16::try_from(self.ends.len()).expect("few partitions");
            Request::SlotEnds {
                slot: slot_of(&topic.name, partition, *slots),
                partitions: vec![(topic.id, partition)],
            }
        } else {
            Request::PauseCommits { slot: Slot(paused), pause: self.pause, topics: vec![topic.id] }
        }
    }

    pub fn handle_result(&mut self, context: &mut LedgerContext<'_>, result: Result<Answer, Error>) {
        let ticket = if let Ok(Answer::Pause(ticket)) = result { ticket } else { None };
        if self.is_resuming() {
            self.has_failed |= self.tickets.pop() != Some(ticket);
        } else if let Ok(Answer::SlotEnds(ends)) = result {
            self.ends.extend(ends);
        } else if !self.is_noting(context.slots) {
            self.tickets.push(ticket);
            self.has_failed = ticket.is_none();
        }
        if self.is_idle() {
            let ended = std::mem::replace(self, Self { pause: self.pause + 1, ..Self::default() });
            context.ledger.cuts.extend((!ended.has_failed).then_some(ended.ends));
        }
    }
}
