//! Changes of the members: join, replace, drain and remove.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::limits;
use hcube_core::meta::change::NewMember;

use super::{ChangeError, Changed, MemberAddresses};
use crate::placement::NodeStatus;
use crate::{Member, Meta, Placement};

impl Meta {
    pub(super) fn add_member(&mut self, new: NewMember) -> Result<Changed, ChangeError> {
        let same_disk = |member: &&Member| member.incarnation == new.incarnation;
        if let Some(member) = self.members.values().find(same_disk) {
            // A retry returns the existing member.
            let repeated = member.vertex == new.vertex;
            let used = ChangeError::IncarnationUsed { node: member.node };
            return if repeated { Ok(Changed::Member(member.clone())) } else { Err(used) };
        }
        if let Some(node) = self.retired.get(&new.incarnation) {
            return Err(ChangeError::IncarnationUsed { node: *node });
        }
        check_texts(&new.zone, &new.peer_address, &new.client_address)?;
        match new.replaces {
            None => self.check_next(new.vertex)?,
            Some(node) => self.check_replaced(node, new.vertex)?,
        }
        let node = NodeId(self.next_node);
        self.next_node += 1;
        let NewMember { incarnation, vertex, zone, peer_address, client_address, replaces } = new;
        let mut member = Member {
            node,
            incarnation,
            vertex,
            zone,
            peer_address,
            client_address,
            status: NodeStatus::Active,
        };
        let before = replaces.and_then(|old| self.mark_replaced(old));
        // The new member continues a drain of the replaced one. `Dead` is not inherited.
        member.status = before.filter(|old| *old != NodeStatus::Dead).unwrap_or(NodeStatus::Active);
        self.members.insert(node, member.clone());
        self.join_metadata_shard(node, replaces);
        Ok(Changed::Member(member))
    }

    /// Changes the addresses of a member, if the request comes from the disk to which its node id is bound. The
    /// request of a replaced disk may arrive late.
    pub(super) fn set_addresses(&mut self, new: MemberAddresses) -> Result<Changed, ChangeError> {
        let MemberAddresses { node, incarnation, peer_address, client_address } = new;
        check_texts("", &peer_address, &client_address)?;
        let node = self.replacement_if_enabled(node);
        let unknown = self.unknown_node(node);
        let is_same_disk = |member: &&mut Member| {
            let same = member.incarnation == incarnation && member.status != NodeStatus::Dead;
            same || failpoints::is_enabled(Failpoint::AddressOfReplacedDisk)
        };
        let member = self.members.get_mut(&node).filter(is_same_disk).ok_or(unknown)?;
        if (&member.peer_address, &member.client_address) != (&peer_address, &client_address) {
            member.peer_address = peer_address;
            member.client_address = client_address;
            self.epoch += 1;
        }
        Ok(Changed::Member(member.clone()))
    }

    /// [`Failpoint::AddressOfReplacedDisk`]: the node that replaced this one.
    fn replacement_if_enabled(&self, node: NodeId) -> NodeId {
        let replacement = || Some(self.member_at(self.lost.get(&node)?.vertex)?.node);
        let enabled = failpoints::is_enabled(Failpoint::AddressOfReplacedDisk);
        enabled.then(replacement).flatten().unwrap_or(node)
    }

    fn check_next(&self, vertex: Vertex) -> Result<(), ChangeError> {
        if let Some(member) = self.member_at(vertex) {
            return Err(ChangeError::VertexTaken { vertex, node: member.node });
        }
        let next = Vertex(self.cube().peers());
        if next.0 >= limits::PEERS_MAX {
            return Err(ChangeError::TooManyPeers);
        }
        if vertex != next {
            return Err(ChangeError::NotNext { next });
        }
        // Only the highest vertex can leave. A new peer above a draining one would block its removal.
        match self.members.values().find(|member| member.status == NodeStatus::Draining) {
            Some(member) => Err(ChangeError::Draining(member.node)),
            None => Ok(()),
        }
    }

    fn check_replaced(&self, node: NodeId, vertex: Vertex) -> Result<(), ChangeError> {
        match self.member_at(vertex) {
            Some(member) if member.node == node => Ok(()),
            Some(member) => Err(ChangeError::NotReplaced { vertex, node: member.node }),
            None => match self.members.get(&node) {
                Some(Member { vertex, .. }) => Err(ChangeError::NotReplaced { vertex: *vertex, node }),
                None => Err(self.unknown_node(node)),
            },
        }
    }

    /// Replaces a member whose disk is lost, and returns its previous status. Its replicas must be placed on other
    /// nodes.
    fn mark_replaced(&mut self, node: NodeId) -> Option<NodeStatus> {
        let mut member = self.members.remove(&node)?;
        let before = std::mem::replace(&mut member.status, NodeStatus::Dead);
        self.retired.insert(member.incarnation, node);
        self.lost.insert(node, member);
        Some(before)
    }

    /// Marks a member as dead. It keeps its vertex until another peer replaces it.
    pub(super) fn mark_dead(&mut self, node: NodeId) {
        if let Some(member) = self.members.get_mut(&node) {
            member.status = NodeStatus::Dead;
            self.retired.insert(member.incarnation, node);
        }
    }

    /// Adds the new member to the metadata shard. It takes the vote of the node that it replaces.
    fn join_metadata_shard(&mut self, node: NodeId, replaces: Option<NodeId>) {
        let mut voters: Vec<NodeId> = self.metadata.voting_nodes().collect();
        for voter in voters.iter_mut().filter(|voter| Some(**voter) == replaces) {
            *voter = node;
        }
        // A new member has no data yet, so another voter should lead.
        let other = || voters.iter().copied().find(|voter| *voter != node).unwrap_or(node);
        let leader = self.metadata.leader;
        let leader = if Some(leader) == replaces { other() } else { leader };
        self.set_placement(ShardId::META, &voters, &[], leader);
    }

    pub(super) fn drain(&mut self, node: NodeId) -> Result<Changed, ChangeError> {
        let member = self.members.get(&node).ok_or_else(|| self.unknown_node(node))?;
        if member.status == NodeStatus::Draining {
            return Ok(Changed::Member(member.clone()));
        }
        if member.status == NodeStatus::Dead {
            return Err(ChangeError::Retired(node));
        }
        // Dead members count too, because their vertices wait for a replacement.
        let stays = |member: &&Member| member.status != NodeStatus::Draining;
        let highest = self.members.values().filter(stays).map(|member| member.vertex).max();
        let highest = highest.unwrap_or_default();
        if member.vertex != highest {
            return Err(ChangeError::NotHighest { highest });
        }
        let active_members = self.active_members().count();
        self.check_replication(active_members - 1, self.replication)?;
        if self.feature_level < hcube_core::feature::TIERING
            && self.members.len() - active_members >= limits::DRAINS_MAX
        {
            return Err(ChangeError::DrainLimit);
        }
        self.epoch += 1;
        self.set_status(node, NodeStatus::Draining)
    }

    pub(super) fn cancel_drain(&mut self, node: NodeId) -> Result<Changed, ChangeError> {
        let member = self.members.get(&node).ok_or_else(|| self.unknown_node(node))?;
        if member.status == NodeStatus::Dead {
            return Err(ChangeError::Retired(node));
        }
        let vertex = member.vertex;
        // Lower vertices cannot be removed while this one stays.
        let stay: Vec<NodeId> = self
            .members
            .values()
            .filter(|member| member.status == NodeStatus::Draining && member.vertex <= vertex)
            .map(|member| member.node)
            .collect();
        self.epoch += u64::from(!stay.is_empty());
        for node in stay {
            self.set_status(node, NodeStatus::Active)?;
        }
        self.set_status(node, NodeStatus::Active)
    }

    /// The members that are neither draining nor dead.
    pub(super) fn active_members(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.status == NodeStatus::Active)
    }

    /// Checks that enough peers would be left for the replicas. Otherwise the draining peer could never be emptied.
    pub(super) fn check_replication(&self, left: usize, replication: u8) -> Result<(), ChangeError> {
        let left = u16::try_from(left).expect("`limits::PEERS_MAX` fits into a u16");
        if left < u16::from(replication) {
            return Err(ChangeError::TooFewPeers { left, replication });
        }
        Ok(())
    }

    fn set_status(&mut self, node: NodeId, status: NodeStatus) -> Result<Changed, ChangeError> {
        let member = self.members.get_mut(&node).ok_or(ChangeError::UnknownNode(node))?;
        member.status = status;
        Ok(Changed::Member(member.clone()))
    }

    pub(super) fn remove_member(&mut self, node: NodeId) -> Result<Changed, ChangeError> {
        let Some(member) = self.members.get(&node).cloned() else {
            // A retry succeeds.
            return if self.has_retired(node) {
                Ok(Changed::Removed(node))
            } else {
                Err(ChangeError::UnknownNode(node))
            };
        };
        if member.status != NodeStatus::Draining {
            return Err(ChangeError::NotDraining(node));
        }
        let highest = Vertex(self.cube().peers() - 1);
        if member.vertex != highest {
            return Err(ChangeError::NotHighest { highest });
        }
        let replicas = self.replicas_hosted(node);
        if replicas > 0 {
            return Err(ChangeError::NotEmpty { node, replicas });
        }
        self.members.remove(&node);
        self.retired.insert(member.incarnation, node);
        let voters: Vec<NodeId> = self.metadata.voting_nodes().collect();
        self.set_placement(ShardId::META, &voters, &[], self.metadata.leader);
        Ok(Changed::Removed(node))
    }

    /// Number of replicas that prevent the removal of a node: its slots, and its vote in the metadata shard.
    #[must_use]
    pub fn replicas_hosted(&self, node: NodeId) -> u32 {
        let holds = |placement: &&Placement| placement.all().any(|replica| replica.node == node);
        let slots = self.placement.iter().filter(holds).count();
        // Until the placement is settled, the shard may still count the node's vote.
        let votes = self.metadata.votes(node) || !self.metadata.settled;
        u32::try_from(slots).unwrap_or(u32::MAX) + u32::from(votes)
    }

    fn unknown_node(&self, node: NodeId) -> ChangeError {
        if self.has_retired(node) { ChangeError::Retired(node) } else { ChangeError::UnknownNode(node) }
    }
}

fn check_texts(zone: &str, peer_address: &str, client_address: &str) -> Result<(), ChangeError> {
    let texts = [("peer address", peer_address), ("client address", client_address)];
    for (what, text) in texts {
        if text.is_empty() || text.len() > limits::ADDRESS_BYTES_MAX {
            return Err(ChangeError::Text(what.to_owned()));
        }
    }
    if zone.len() > limits::ADDRESS_BYTES_MAX {
        return Err(ChangeError::Text("zone".to_owned()));
    }
    Ok(())
}
