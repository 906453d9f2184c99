//! What a leader checks before it proposes a command.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};

use super::calls::call::Blocked;
use super::context::Context;
use super::replicas::SlotReplica;
use crate::command::SlotCommand;
use crate::request::{Error, TopicRef};

impl Context<'_> {
    /// Checks that the partition exists and its topic is not being closed. Returns the replica of its slot.
    pub fn check_not_closed(
        &self,
        shard: ShardId,
        topic: &TopicRef,
        partition: u16,
    ) -> Result<&SlotReplica, Blocked> {
        self.env.check_exists(topic, partition)?;
        let replica = &self.replicas.slots[&shard];
        // The slot has closed a topic in a newer metadata version, which may be this topic.
        if self.env.meta.topics_version() < replica.slot.closed_version() {
            return Err(Blocked::Park);
        }
        if replica.leadership.proposals.closes(topic.id) {
            return Err(Error::UnknownTopic.into());
        }
        Ok(replica)
    }

    /// The command that opens the partition in its slot. `None` if it is open.
    pub fn opening(
        &self,
        shard: ShardId,
        topic: &TopicRef,
        partition: u16,
    ) -> Result<Option<SlotCommand>, Blocked> {
        let replica = self.check_not_closed(shard, topic, partition)?;
        let partition = (topic.id, partition);
        if replica.leadership.proposals.is_open(&replica.slot, partition) {
            return Ok(None);
        }
        let open = SlotCommand::Open { partition, version: self.env.meta.topics_version() };
        self.check_space(shard, &open)?;
        Ok(Some(open))
    }

    /// Checks that the slot's state stays within its limit after this command and all pending proposals.
    pub fn check_space(&self, shard: ShardId, command: &SlotCommand) -> Result<(), Blocked> {
        let replica = &self.replicas.slots[&shard];
        let (added, _) = replica.slot.state_bytes_delta(command);
        let bytes = replica.slot.state_bytes() + replica.leadership.proposals.added_bytes() + added;
        let fits = added == 0
            || bytes <= self.env.config.slot_state_bytes_max
            || failpoints::is_enabled(Failpoint::NoStateLimit);
        if fits { Ok(()) } else { Err(Error::StateFull.into()) }
    }

    /// Checks that this peer is the ready leader of a shard. `hint` is the last known leader.
    pub fn check_leads(&self, shard: ShardId, hint: Option<NodeId>) -> Result<(), Blocked> {
        let Some(role) = self.replicas.shards.role(shard) else {
            return Err(Error::NotLeader(hint).into());
        };
        if !role.leads {
            return Err(Error::NotLeader(role.leader).into());
        }
        if !self.replicas.is_ready_leader(shard) {
            return Err(Blocked::Park);
        }
        Ok(())
    }
}
