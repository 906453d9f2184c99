//! Checks the hello of an authenticated peer against the metadata.

use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use hcube_log::identity::MemberIdentity;
use hcube_metadata::Meta;

use super::hello::Hello;
use crate::peer::bootstrap::node_of;

/// The state of an admitted peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdmittedPeer {
    /// A member, which can exchange frames.
    Member(NodeId),
    /// A member that still needs its introduction: the genesis or an invitation.
    Unbound(NodeId),
}

/// Reasons to refuse a link.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum LinkRefusal {
    /// The connection leads back to this node.
    #[error("the address belongs to this node itself")]
    SelfConnection,
    /// The peer belongs to another hypercube with the same secret.
    #[error("the peer belongs to cluster {theirs}, this node to cluster {ours}")]
    OtherCluster { ours: ClusterId, theirs: ClusterId },
    /// The node is not in the metadata that this node has applied.
    #[error("node {0} is not a member of this cluster")]
    NotMember(NodeId),
    /// The node id belongs to another disk. The peer's disk was copied, restored or exchanged.
    #[error(
        "node {node} belongs to incarnation {bound}, but the peer has {shown}; its disk was copied, restored or replaced"
    )]
    OtherIncarnation { node: NodeId, bound: Incarnation, shown: Incarnation },
    /// The disk belongs to no hypercube and is not a member of this one.
    #[error("incarnation {0} is not a member of this cluster")]
    UnknownDisk(Incarnation),
    /// The peer is a founder that needs the genesis, which this node does not have. An invitation would lose its
    /// initial replicas.
    #[error(
        "node {0} is a founder and must be introduced by another founder, since this node has no genesis file"
    )]
    MissingGenesis(NodeId),
    /// This node was removed from the hypercube.
    #[error("this node was removed from the cluster")]
    Removed,
    /// The peer does not support the feature level of this hypercube.
    #[error(
        "the peer supports feature levels up to {theirs}, but this cluster uses {ours}; upgrade the peer"
    )]
    FeatureLevel { ours: u32, theirs: u32 },
    /// Two processes have the same identity. At least one of the disks is a copy.
    #[error(
        "node {node} is linked from {address} already; if both peers run, the disk of one is a copy: stop that peer"
    )]
    SecondProcess { node: NodeId, address: String },
    /// Another member answered at the address of the expected one.
    #[error("expected another node at this address, but found node {0}")]
    WrongPeer(NodeId),
}

/// Checks a hello against the metadata of this node.
pub(super) fn admit(
    meta: &Meta,
    ours: MemberIdentity,
    incarnation: Incarnation,
    hello: &Hello,
) -> Result<AdmittedPeer, LinkRefusal> {
    if hello.incarnation == incarnation {
        return Err(LinkRefusal::SelfConnection);
    }
    if hello.feature_level < meta.feature_level {
        return Err(LinkRefusal::FeatureLevel { ours: meta.feature_level, theirs: hello.feature_level });
    }
    if !meta.members.contains_key(&ours.node) {
        return Err(LinkRefusal::Removed);
    }
    let Some(theirs) = hello.member else {
        let node = node_of(meta, hello.incarnation).filter(|node| !meta.is_lost(*node));
        let node = node.ok_or(LinkRefusal::UnknownDisk(hello.incarnation))?;
        return Ok(AdmittedPeer::Unbound(node));
    };
    if theirs.cluster != ours.cluster {
        return Err(LinkRefusal::OtherCluster { ours: ours.cluster, theirs: theirs.cluster });
    }
    let node = theirs.node;
    // The peer may have joined while this node was offline. Accept it, because this node may have to catch up from
    // it.
    let joined_later = meta.predates(node) && !is_known_disk(meta, hello.incarnation);
    let bound = disk_of(meta, node)
        .or(joined_later.then_some(hello.incarnation))
        .ok_or(LinkRefusal::NotMember(node))?;
    if bound != hello.incarnation {
        return Err(LinkRefusal::OtherIncarnation { node, bound, shown: hello.incarnation });
    }
    Ok(AdmittedPeer::Member(node))
}

/// The disk of a node that may have links.
fn disk_of(meta: &Meta, node: NodeId) -> Option<Incarnation> {
    let leaving = || {
        let mut retired = meta.retired.iter().filter(|_| is_leaving(meta, node));
        retired.find(|(_, retired)| **retired == node).map(|(incarnation, _)| *incarnation)
    };
    let member = meta.members.get(&node).filter(|_| !meta.is_lost(node));
    member.map(|member| member.incarnation).or_else(leaving)
}

/// Whether the disk belongs or belonged to a known node.
fn is_known_disk(meta: &Meta, incarnation: Incarnation) -> bool {
    let known = node_of(meta, incarnation).is_some();
    known || meta.retired.contains_key(&incarnation)
}

/// Whether this node may have a link to another node with this disk.
pub(super) fn may_link(meta: &Meta, ours: NodeId, node: NodeId, disk: Incarnation) -> bool {
    let theirs = disk_of(meta, node).map_or(meta.predates(node), |bound| bound == disk);
    meta.members.contains_key(&ours) && theirs
}

/// Whether a removed node is still leaving the metadata shard. It keeps its links until then, to learn of its
/// removal. A replaced node does not.
pub(super) fn is_leaving(meta: &Meta, node: NodeId) -> bool {
    let known = meta.members.contains_key(&node) || meta.lost.contains_key(&node);
    !known && meta.metadata.leaving.iter().any(|replica| replica.node == node)
}

/// Whether a settled shard has a voter on the node. This is true for founders before they connect, but not for
/// members that were added later.
pub(super) fn has_settled_vote(meta: &Meta, node: NodeId) -> bool {
    meta.placement.iter().any(|placement| placement.settled && placement.votes(node))
}

#[cfg(test)]
mod tests {
    use hcube_core::feature;
    use hcube_core::ids::ReplicaId;
    use hcube_metadata::Replica;
    use hcube_metadata::placement::NodeStatus;

    use super::*;
    use crate::peer::links::topology::tests::meta;

    fn check_with(
        meta: &Meta,
        incarnation: u128,
        member: Option<(u128, u64)>,
    ) -> Result<AdmittedPeer, LinkRefusal> {
        let place =
            |(cluster, node): (u128, u64)| MemberIdentity { cluster: ClusterId(cluster), node: NodeId(node) };
        let hello = Hello {
            feature_level: feature::NEWEST,
            incarnation: Incarnation(incarnation),
            member: member.map(place),
            address: String::new(),
        };
        admit(meta, place((1, 1)), Incarnation(100), &hello)
    }

    fn check(incarnation: u128, member: Option<(u128, u64)>) -> Result<AdmittedPeer, LinkRefusal> {
        check_with(&meta(3, 8), incarnation, member)
    }

    #[test]
    fn members_need_a_matching_node_id_and_disk() {
        // The members are nodes 1, 2, 3 with incarnations 100, 101, 102.
        assert_eq!(check(101, Some((1, 2))), Ok(AdmittedPeer::Member(NodeId(2))));
        assert_eq!(check(102, None), Ok(AdmittedPeer::Unbound(NodeId(3))));
        assert!(matches!(check(101, Some((1, 3))), Err(LinkRefusal::OtherIncarnation { .. })));
        assert!(matches!(check(77, Some((1, 2))), Err(LinkRefusal::OtherIncarnation { .. })));
        assert!(matches!(check(101, Some((2, 2))), Err(LinkRefusal::OtherCluster { .. })));
        assert_eq!(check(77, None), Err(LinkRefusal::UnknownDisk(Incarnation(77))));
        assert_eq!(check(100, Some((1, 1))), Err(LinkRefusal::SelfConnection));
    }

    #[test]
    fn an_unknown_newer_node_is_admitted_with_an_unknown_disk() {
        // Node 4 is the next id that this metadata would assign.
        let mut meta = meta(3, 8);
        let (us, joined_later) = (NodeId(1), NodeId(4));
        assert_eq!(check_with(&meta, 77, Some((1, 4))), Ok(AdmittedPeer::Member(joined_later)));
        assert!(may_link(&meta, us, joined_later, Incarnation(77)));
        assert_eq!(check_with(&meta, 101, Some((1, 4))), Err(LinkRefusal::NotMember(joined_later)));
        // Now this node has applied the new member and knows its disk.
        let mut member = meta.members[&NodeId(3)].clone();
        (member.node, member.incarnation) = (joined_later, Incarnation(78));
        meta.members.insert(joined_later, member);
        meta.next_node = 5;
        assert!(matches!(check_with(&meta, 77, Some((1, 4))), Err(LinkRefusal::OtherIncarnation { .. })));
        assert!(
            !may_link(&meta, us, joined_later, Incarnation(77))
                && may_link(&meta, us, joined_later, Incarnation(78))
        );
        meta.members.remove(&joined_later);
        assert_eq!(check_with(&meta, 78, Some((1, 4))), Err(LinkRefusal::NotMember(joined_later)));
    }

    #[test]
    fn a_removed_node_is_admitted_until_it_has_left_the_metadata_shard() {
        let mut meta = meta(4, 8);
        let node = NodeId(4);
        let member = meta.members.remove(&node).unwrap();
        meta.retired.insert(member.incarnation, node);
        meta.metadata.leaving = vec![Replica { id: ReplicaId(99), node }];
        assert_eq!(check_with(&meta, 103, Some((1, 4))), Ok(AdmittedPeer::Member(node)));
        assert!(may_link(&meta, NodeId(1), node, Incarnation(103)));
        assert!(matches!(check_with(&meta, 77, Some((1, 4))), Err(LinkRefusal::OtherIncarnation { .. })));
        assert_eq!(check_with(&meta, 103, None), Err(LinkRefusal::UnknownDisk(Incarnation(103))));
        meta.metadata.leaving.clear();
        assert_eq!(check_with(&meta, 103, Some((1, 4))), Err(LinkRefusal::NotMember(node)));
        assert!(!may_link(&meta, NodeId(1), node, Incarnation(103)));
    }

    #[test]
    fn lost_disks_are_refused_and_a_removed_node_refuses_everyone() {
        let mut meta = meta(4, 8);
        let member = meta.members.remove(&NodeId(4)).unwrap();
        meta.retired.insert(member.incarnation, NodeId(4));
        meta.lost.insert(NodeId(4), member);
        meta.metadata.leaving = vec![Replica { id: ReplicaId(99), node: NodeId(4) }];
        assert_eq!(check_with(&meta, 103, Some((1, 4))), Err(LinkRefusal::NotMember(NodeId(4))));
        // A dead node whose vertex waits for a replacement.
        meta.members.get_mut(&NodeId(3)).unwrap().status = NodeStatus::Dead;
        assert_eq!(check_with(&meta, 102, Some((1, 3))), Err(LinkRefusal::NotMember(NodeId(3))));
        assert_eq!(check_with(&meta, 102, None), Err(LinkRefusal::UnknownDisk(Incarnation(102))));
        assert!(!may_link(&meta, NodeId(1), NodeId(3), Incarnation(102)));
        meta.members.remove(&NodeId(1));
        assert_eq!(check_with(&meta, 101, Some((1, 2))), Err(LinkRefusal::Removed));
    }

    #[test]
    fn only_founders_have_settled_votes_before_they_connect() {
        let mut meta = meta(3, 8);
        assert!(has_settled_vote(&meta, NodeId(3)));
        let joined = Replica { id: ReplicaId(99), node: NodeId(4) };
        meta.placement[0].learners.push(joined);
        meta.placement[1].voters.push(joined);
        meta.placement[1].settled = false;
        assert!(!has_settled_vote(&meta, NodeId(4)));
    }
}
