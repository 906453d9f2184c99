//! What a peer checks before it passes a request on, or proposes a command.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Error, Request, TopicRef};

use super::calls::call::Blocked;
use super::context::Context;
use super::replicas::SlotReplica;

impl Context<'_> {
    /// Checks the feature level of a request before it is sent to another node, or served by this one as the leader.
    pub fn check_level(&self, request: &Request, node: NodeId) -> Result<(), Blocked> {
        let properties = request.properties();
        let known = self.env.meta.feature_level;
        if node != self.env.node {
            let supported = self.env.links.get(&node).map_or(known, |level| known.max(*level));
            return if supported < properties.level { Err(Error::OldLeader.into()) } else { Ok(()) };
        }
        // The sender knows that all peers can read the change. This one does not yet.
        if properties.mutates && known < properties.cluster_level(node) { Err(Blocked::Park) } else { Ok(()) }
    }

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
        let has_open_loss =
            self.replicas.slots.get(&shard).is_some_and(|replica| replica.slot.has_open_loss());
        if !self.replicas.is_ready_leader(shard) || has_open_loss {
            return Err(Blocked::Park);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hcube_core::ids::TopicId;
    use hcube_metadata::Change;

    use super::*;
    use crate::kernel::Kernel;

    #[test]
    fn requests_stay_away_from_older_peers_and_changes_wait_for_the_level() {
        let topic = TopicRef { name: "a".parse().unwrap(), id: TopicId(1), version: 1 };
        let read = Request::TimeIndex { topic: topic.clone(), partition: 0, learned: None };
        let early = Request::Coordinate { topic, partition: 0, is_read: false, body: Vec::new().into() };
        let change = Request::Change(Change::SetBalancing { is_on: true });
        let [own, old, new] = [1, 2, 3].map(NodeId);
        let mut kernel = Kernel::sole();
        kernel.env.links.extend([(old, 2), (new, 3)]);
        Arc::make_mut(&mut kernel.env.meta).feature_level = 2;
        let cx = kernel.context();
        for request in [&read, &early, &change] {
            assert!(matches!(cx.check_level(request, old), Err(Blocked::Fail(Error::OldLeader))));
            assert!(cx.check_level(request, new).is_ok());
        }
        assert!(cx.check_level(&read, own).is_ok() && cx.check_level(&early, own).is_ok());
        assert!(matches!(cx.check_level(&change, own), Err(Blocked::Park)));
        Arc::make_mut(&mut kernel.env.meta).feature_level = 3;
        assert!(kernel.context().check_level(&change, own).is_ok());
    }
}
