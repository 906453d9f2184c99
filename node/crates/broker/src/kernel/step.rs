//! The decisions of a leader about a request, and their execution.

use bytes::Bytes;
use hcube_consensus::Proposed;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_core::record::Batch;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::Answer;

use super::calls::call::CallId;
use super::context::Context;

/// How a leader handles a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeaderStep {
    Answer(Answer),
    /// Append this command to the slot's log, then decide again.
    First(SlotCommand),
    /// Confirm the leadership, then decide again.
    Confirm,
    /// Append the command to the slot's log. The response is the result of applying it.
    Propose(SlotCommand),
    /// Append the command to the log of the metadata shard. The response is the result of applying it.
    ProposeMetadata(Bytes),
    /// Append the command with this batch to the slot's log. Give the answer when it is committed.
    Publish {
        command: SlotCommand,
        batch: Batch,
        answer: Answer,
    },
    /// Give the answer when the entry with this index and term is committed.
    AwaitEntry {
        index: u64,
        term: u64,
        answer: Answer,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallProgress {
    /// The request is in the log, or answered.
    Accepted,
    Waits,
    DecideAgain,
}

impl Context<'_> {
    pub fn take_leader_step(&mut self, id: CallId, shard: ShardId, step: LeaderStep) -> CallProgress {
        let (proposed, answer) = match step {
            LeaderStep::Answer(answer) => {
                self.finish(id, Ok(answer));
                return CallProgress::Accepted;
            }
            LeaderStep::Confirm => {
                self.confirm(id, shard);
                return CallProgress::Waits;
            }
            LeaderStep::First(command) => match self.replicas.propose_command(shard, &command, None) {
                Ok(_) => return CallProgress::DecideAgain,
                Err(error) => (Err(error), None),
            },
            LeaderStep::Propose(command) => (self.replicas.propose_command(shard, &command, None), None),
            LeaderStep::ProposeMetadata(command) => (self.replicas.shards.propose(shard, command), None),
            LeaderStep::Publish { command, batch, answer } => {
                let proposed = self.replicas.propose_command(shard, &command, Some(&batch));
                if proposed.is_ok() && failpoints::is_enabled(Failpoint::AcknowledgedWhenProposed) {
                    self.finish(id, Ok(answer));
                    return CallProgress::Accepted;
                }
                (proposed, Some(answer))
            }
            LeaderStep::AwaitEntry { index, term, answer } => (Ok(Proposed { term, index }), Some(answer)),
        };
        match proposed {
            Ok(proposed) => {
                self.await_commit(id, shard, proposed, answer);
                CallProgress::Accepted
            }
            // The command is not in the log, so a retry is safe.
            Err(_) => {
                self.park(id);
                CallProgress::Waits
            }
        }
    }
}
