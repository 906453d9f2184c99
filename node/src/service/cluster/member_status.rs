//! The state of every member as this peer sees it.

mod drain_blockers;
pub(crate) mod majority;

use std::collections::{BTreeMap, BTreeSet};

use hcube_api::admin::{LostMember, MemberStatus};
use hcube_api::cluster::MemberState;
use hcube_core::ids::NodeId;
use hcube_metadata::placement::NodeStatus;
use hcube_metadata::{Member, Placement};

use super::cluster_view::ClusterView;
use super::plan_cache::CachedPlan;
use crate::linked_peers;

/// Counts the slots of a node.
#[derive(Debug, Clone, Copy, Default)]
struct SlotCounts {
    /// Slots with a replica on the node, according to the metadata.
    replicas: u32,
    /// Those of them whose replicas are still moving.
    arriving: u32,
    /// Slots that the node leads, as far as this peer knows.
    leads: u32,
}

/// The members in one [`ClusterView`].
#[derive(Debug)]
pub(crate) struct MemberStates<'v> {
    view: &'v ClusterView,
    /// Nodes whose state is known: they are up if they are in the links of the view, otherwise down.
    linked: BTreeSet<NodeId>,
    counts: BTreeMap<NodeId, SlotCounts>,
}

impl<'v> MemberStates<'v> {
    pub fn new(view: &'v ClusterView) -> Self {
        let mut counts = BTreeMap::<NodeId, SlotCounts>::new();
        for (shard, placement) in view.slots() {
            for replica in placement.replicas() {
                let count = counts.entry(replica.node).or_default();
                count.replicas += 1;
                count.arriving += u32::from(!placement.settled);
            }
            if let Some(leader) = view.leader(shard) {
                counts.entry(leader).or_default().leads += 1;
            }
        }
        let linked = if view.is_whole {
            view.meta.members.keys().copied().collect()
        } else {
            linked_peers(&view.meta, view.status.node).into_keys().collect()
        };
        Self { view, linked, counts }
    }

    /// The members, sorted by vertex.
    pub fn members(&self) -> Vec<&'v Member> {
        let mut members: Vec<&Member> = self.view.meta.members.values().collect();
        members.sort_by_key(|member| member.vertex);
        members
    }

    pub fn state(&self, member: &Member) -> MemberState {
        let counts = self.counts(member.node);
        let has_only_arriving = counts.arriving > 0 && counts.arriving == counts.replicas;
        match self.is_up(member.node) {
            _ if member.status == NodeStatus::Draining => MemberState::Leaving,
            Some(false) => MemberState::Down,
            _ if has_only_arriving => MemberState::Joining,
            Some(true) => MemberState::Up,
            None => MemberState::Unknown,
        }
    }

    pub fn status(&self, member: &Member, plan: &CachedPlan) -> MemberStatus {
        let SlotCounts { replicas, arriving, leads } = self.counts(member.node);
        let is_draining = member.status == NodeStatus::Draining;
        MemberStatus {
            vertex: member.vertex,
            label: self.view.label(member.vertex),
            node_id: member.node,
            incarnation: member.incarnation,
            zone: member.zone.clone(),
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
            state: self.state(member),
            replicas,
            leads,
            arriving,
            held: self.view.meta.replicas_hosted(member.node),
            drain_blocker: if is_draining { self.drain_blocker(member.node, plan) } else { None },
        }
    }

    /// Nodes that were replaced, but are still replicas of some shard.
    pub fn lost(&self) -> Vec<LostMember> {
        let lost = self.view.meta.lost.values().map(|member| LostMember {
            vertex: member.vertex,
            label: self.view.label(member.vertex),
            node_id: member.node,
            incarnation: member.incarnation,
            replicas: self.counts(member.node).replicas,
        });
        lost.collect()
    }

    /// Whether a node is up. `None` for members that this peer has no link to.
    pub fn is_up(&self, node: NodeId) -> Option<bool> {
        let status = &self.view.status;
        if node == status.node || status.links.contains(&node) {
            Some(true)
        } else if self.linked.contains(&node) || self.view.meta.is_lost(node) {
            Some(false)
        } else {
            None
        }
    }

    /// The members to ask for a report: this peer, and those that are not known to be down.
    pub fn to_ask(&self) -> BTreeSet<NodeId> {
        let may_report = |node: &NodeId| *node == self.view.status.node || self.is_up(*node) != Some(false);
        self.view.meta.members.keys().copied().filter(may_report).collect()
    }

    fn counts(&self, node: NodeId) -> SlotCounts {
        self.counts.get(&node).copied().unwrap_or_default()
    }

    /// Whether a node has a replica of a shard, including replicas that are being removed.
    fn holds_replica(placement: &Placement, node: NodeId) -> bool {
        placement.all().any(|replica| replica.node == node)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use hcube_broker::Status;
    use hcube_core::ids::{ClusterId, Incarnation, ShardId, Vertex};
    use hcube_core::meta::Founder;
    use hcube_core::meta::change::NewMember;
    use hcube_metadata::rebalancer::{MoveLimits, Rebalancer};
    use hcube_metadata::{Change, Meta, MetaCommand, genesis};

    use super::*;

    pub fn new_cluster(peers: u16, replication: u8) -> Meta {
        let founder = |vertex: u16| Founder {
            incarnation: Incarnation(u128::from(vertex) + 1),
            vertex: Vertex(vertex),
            zone: String::new(),
            peer_address: format!("peer-{vertex}:9000"),
            client_address: format!("peer-{vertex}:8000"),
        };
        genesis(ClusterId(1), (0..peers).map(founder).collect(), 4, replication).unwrap()
    }

    pub fn apply(meta: &mut Meta, change: Change) {
        meta.apply(MetaCommand::Change(change)).unwrap();
    }

    pub fn begin_moves(meta: &mut Meta) {
        let limits = MoveLimits { slots_max: 100, changes_max: 100 };
        for change in Rebalancer::default().next(meta, limits).unwrap() {
            apply(meta, change);
        }
    }

    /// The view of node 1 with links to these nodes. No replica is still arriving.
    pub fn view_with_links(meta: &Meta, links: &[u64]) -> ClusterView {
        let meta = Arc::new(meta.clone());
        let held = meta.shards().filter(|(_, placement)| placement.replica_on(NodeId(1)).is_some());
        let status = Status {
            awaits_administrator: false,
            compactions: hcube_broker::CompactionCounts::default(),
            damage: Default::default(),
            compaction_behind_ms: 0,
            node: NodeId(1),
            vertex: Vertex(0),
            meta: Arc::clone(&meta),
            shards: BTreeMap::new(),
            leader_hints: BTreeMap::from([(ShardId(1), NodeId(2))]),
            links: links.iter().copied().map(NodeId).collect(),
            observations: Default::default(),
            calls: 0,
            polls_shared: 0,
            disk_full: false,
            clock_offset_ms: 0,
            slots_ahead_ms: 0,
            restoring: Vec::new(),
            state_bytes_max: 0,
            sorted_files: 0,
            live_bytes: 0,
            dead_bytes: 0,
            arriving: held.map(|(shard, _)| (shard, Vec::new())).collect(),
            removed: false,
            leads: 0,
            oldest_transaction: None,
        };
        ClusterView::new(Arc::new(status), meta)
    }

    async fn status(view: &ClusterView, node: u64) -> MemberStatus {
        let plan = crate::service::cluster::plan_cache::PlanCache::default().plan(&view.meta).await.unwrap();
        MemberStates::new(view).status(&view.meta.members[&NodeId(node)], &plan)
    }

    #[tokio::test]
    async fn members_without_a_link_are_down() {
        let view = view_with_links(&new_cluster(3, 3), &[2]);
        let states = [status(&view, 1).await, status(&view, 2).await, status(&view, 3).await];
        assert_eq!(states.clone().map(|s| s.state), [MemberState::Up, MemberState::Up, MemberState::Down]);
        assert_eq!(states.clone().map(|s| s.replicas), [4, 4, 4]);
        assert_eq!(states.map(|s| s.leads), [0, 1, 0]);
    }

    #[test]
    fn a_slot_has_no_majority_while_most_of_its_voters_are_down() {
        let is_down = |view: &ClusterView| {
            let (shard, placement) = view.slots().next().unwrap();
            MemberStates::new(view).majority_down(shard, placement)
        };
        assert!(!is_down(&view_with_links(&new_cluster(3, 3), &[2, 3])));
        assert!(!is_down(&view_with_links(&new_cluster(3, 3), &[2])), "two of three are a majority");
        assert!(is_down(&view_with_links(&new_cluster(3, 3), &[])));
        assert!(!is_down(&view_with_links(&new_cluster(5, 5), &[2])), "node 2 leads, so it has a majority");
        // Replaced nodes never come back, so the majority is lost and not down.
        let mut meta = new_cluster(3, 3);
        for (vertex, incarnation) in [(1, 11), (2, 12)] {
            let new = NewMember {
                incarnation: Incarnation(incarnation),
                vertex: Vertex(vertex),
                zone: String::new(),
                peer_address: format!("peer-{vertex}:9000"),
                client_address: format!("peer-{vertex}:8000"),
                replaces: Some(NodeId(u64::from(vertex) + 1)),
            };
            apply(&mut meta, Change::AddMember(new));
        }
        assert!(!is_down(&view_with_links(&meta, &[4, 5])));
    }

    #[tokio::test]
    async fn a_new_member_is_joining_until_its_first_slot_has_moved() {
        let mut meta = new_cluster(3, 3);
        let new = NewMember {
            incarnation: Incarnation(9),
            vertex: Vertex(3),
            zone: String::new(),
            peer_address: "peer-3:9000".into(),
            client_address: "peer-3:8000".into(),
            replaces: None,
        };
        apply(&mut meta, Change::AddMember(new));
        begin_moves(&mut meta);
        let joining = status(&view_with_links(&meta, &[2, 3, 4]), 4).await;
        assert_eq!((joining.state, joining.arriving), (MemberState::Joining, joining.replicas));
        assert!(joining.replicas > 0);
        assert_eq!(status(&view_with_links(&meta, &[2, 3]), 4).await.state, MemberState::Down);
        let holds = |placement: &Placement| placement.votes(NodeId(4));
        let first = meta.shards().skip(1).find(|(_, placement)| holds(placement)).unwrap();
        let settled = Change::Settled { shard: first.0, version: first.1.version };
        apply(&mut meta, settled);
        let up = status(&view_with_links(&meta, &[2, 3, 4]), 4).await;
        assert_eq!((up.state, up.arriving), (MemberState::Up, joining.arriving - 1));
    }

    #[tokio::test]
    async fn a_drain_is_blocked_by_a_pause_and_by_too_few_peers() {
        let mut meta = new_cluster(4, 3);
        apply(&mut meta, Change::Drain { node: NodeId(4) });
        let all = [2, 3, 4];
        let free = status(&view_with_links(&meta, &all), 4).await;
        assert_eq!((free.state, free.drain_blocker), (MemberState::Leaving, None));
        assert!(free.held > 0);
        assert_eq!(status(&view_with_links(&meta, &all), 3).await.drain_blocker, None);

        let mut paused = meta.clone();
        apply(&mut paused, Change::SetPaused { paused: true });
        let drain_blocker = status(&view_with_links(&paused, &all), 4).await.drain_blocker.unwrap();
        assert!(drain_blocker.contains("paused"), "{drain_blocker}");

        // Two remaining peers cannot hold three replicas. Checks prevent this state, so the test sets the replication directly.
        let mut crowded = new_cluster(4, 1);
        apply(&mut crowded, Change::Drain { node: NodeId(4) });
        apply(&mut crowded, Change::Drain { node: NodeId(3) });
        crowded.replication = 3;
        let drain_blocker = status(&view_with_links(&crowded, &all), 4).await.drain_blocker.unwrap();
        assert!(drain_blocker.contains("3 replicas"), "{drain_blocker}");
    }

    #[tokio::test]
    async fn a_blocked_drain_lists_the_peers_that_are_down() {
        let mut meta = new_cluster(4, 3);
        apply(&mut meta, Change::Drain { node: NodeId(4) });
        begin_moves(&mut meta);
        let mut view = view_with_links(&meta, &[3, 4]);
        assert_eq!(status(&view, 4).await.drain_blocker, None, "the other voters are a majority");
        let late = |(shard, placement): (ShardId, &Placement)| {
            let is_late = !placement.settled && placement.votes(NodeId(2)) && shard != ShardId::META;
            is_late.then_some((shard, vec![NodeId(2)]))
        };
        let arriving: BTreeMap<ShardId, Vec<NodeId>> = meta.shards().filter_map(late).collect();
        assert!(!arriving.is_empty());
        Arc::get_mut(&mut view.status).unwrap().arriving.extend(arriving);
        let drain_blocker = status(&view, 4).await.drain_blocker.unwrap();
        assert!(drain_blocker.contains("01 (node 2)"), "{drain_blocker}");
        let isolated = status(&view_with_links(&meta, &[]), 4).await.drain_blocker.unwrap();
        assert!(isolated.contains("01 (node 2), 10 (node 3)"), "{isolated}");
    }
}
