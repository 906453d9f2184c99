//! Messages that are impossible while no disk goes back in time. `raft` would panic at them, or acknowledge entries that it lacks.

use raft::eraftpb::{Message, MessageType};

use super::Shard;
use crate::Anomaly;

impl Shard {
    /// Returns whether `raft` may handle the message.
    pub(super) fn is_plausible(&mut self, message: &Message) -> bool {
        if message.term < self.raw.raft.term {
            return true;
        }
        let anomaly = match message.msg_type {
            MessageType::MsgHeartbeat if message.commit > self.last() => Anomaly::Forgotten,
            MessageType::MsgAppend | MessageType::MsgSnapshot if self.is_contradicted_by(message) => {
                Anomaly::Contradicted
            }
            // A follower acknowledges its commit index without a look at the terms. It finds the contradiction itself.
            MessageType::MsgAppendResponse => {
                return message.reject || message.term > self.raw.raft.term || message.index <= self.last();
            }
            _ => return true,
        };
        self.anomaly = Some(anomaly);
        false
    }

    fn is_contradicted_by(&self, message: &Message) -> bool {
        let snapshot = message.get_snapshot().get_metadata();
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        let positions =
            [(snapshot.index, snapshot.term), (message.index, message.log_term)].into_iter().chain(entries);
        positions
            .filter(|(index, _)| (1..=self.commit()).contains(index))
            .any(|(index, term)| self.committed_term(index).is_some_and(|own| own != term))
    }
}
