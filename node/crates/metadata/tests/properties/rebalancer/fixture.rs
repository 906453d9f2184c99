//! Metadata with its rebalancer, and the invariants checked after each change.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{ClusterId, Incarnation, NodeId, ReplicaId, ShardId, TopicId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::meta::change::NewMember;
use hcube_core::topic::{Name, Retention, slots_of};
use hcube_metadata::change::ChangeError;
use hcube_metadata::command::CommandError;
use hcube_metadata::placement::NodeStatus;
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer, replication};
use hcube_metadata::{Change, Member, Meta, MetaCommand, Topic, genesis};

/// The metadata and its rebalancer.
pub struct MetaFixture {
    pub meta: Meta,
    pub rebalancer: Rebalancer,
    pub limits: MoveLimits,
    next_incarnation: u128,
    /// All retired replicas.
    retired: BTreeSet<(ShardId, ReplicaId)>,
    /// Shard and node of every replica that was ever listed.
    known: BTreeMap<ReplicaId, (ShardId, NodeId)>,
}

const TOPICS: [(&str, u16); 2] = [("orders", 3), ("clicks", 40)];

fn name(topic: usize) -> Name {
    TOPICS[topic].0.parse().unwrap()
}

impl MetaFixture {
    pub fn new(peers: u16, slots: u16, replication: u8) -> Self {
        let founder = |vertex: u16| Founder {
            incarnation: Incarnation(u128::from(vertex) + 1),
            vertex: Vertex(vertex),
            zone: String::new(),
            peer_address: format!("peer-{vertex}:1"),
            client_address: format!("client-{vertex}:1"),
        };
        let mut meta = genesis(ClusterId(1), (0..peers).map(founder).collect(), slots, replication).unwrap();
        for (id, topic) in (1..).zip(0..TOPICS.len()) {
            let (name, partitions) = (name(topic), TOPICS[topic].1);
            let topic = Topic {
                id: TopicId(id),
                name,
                partitions,
                retention: Retention::default(),
                version: 0,
                owner: String::new(),
                groups: Vec::new(),
            };
            meta.apply(MetaCommand::CreateTopic(topic)).unwrap();
        }
        let (rebalancer, limits) = (Rebalancer::default(), MoveLimits::default());
        let (retired, known) = (BTreeSet::new(), BTreeMap::new());
        let mut fixture = Self { meta, rebalancer, limits, next_incarnation: 1000, retired, known };
        fixture.check();
        fixture
    }

    /// Applies a change that may be rejected. Rejected changes must have no effect.
    pub fn try_change(&mut self, change: Change) {
        let before = self.meta.clone();
        if self.meta.apply(MetaCommand::Change(change)).is_err() {
            assert_eq!(self.meta, before);
        }
        self.check();
    }

    /// Applies a change that must succeed.
    pub fn change(&mut self, change: Change) {
        self.meta.apply(MetaCommand::Change(change)).unwrap();
        self.check();
    }

    fn new_member(&mut self, vertex: Vertex, replaces: Option<NodeId>) -> Change {
        self.next_incarnation += 1;
        Change::AddMember(NewMember {
            incarnation: Incarnation(self.next_incarnation),
            vertex,
            zone: String::new(),
            peer_address: format!("peer-{vertex}:2"),
            client_address: format!("client-{vertex}:2"),
            replaces,
        })
    }

    pub fn join(&mut self) {
        let next = Vertex(self.meta.cube().peers());
        if next.0 < 12 {
            let change = self.new_member(next, None);
            self.try_change(change);
        }
    }

    fn at(&self, which: usize) -> Member {
        let vertex = which % self.meta.members.len();
        self.meta.member_at(Vertex(u16::try_from(vertex).unwrap())).unwrap().clone()
    }

    pub fn drain(&mut self) {
        let active = self.meta.members.values().filter(|member| member.status == NodeStatus::Active);
        let node = active.max_by_key(|member| member.vertex).unwrap().node;
        self.try_change(Change::Drain { node });
    }

    pub fn cancel(&mut self, which: usize) {
        let node = self.at(which).node;
        self.try_change(Change::CancelDrain { node });
    }

    pub fn remove(&mut self) {
        let node = self.at(self.meta.members.len() - 1).node;
        self.try_change(Change::RemoveMember { node });
    }

    pub fn replace(&mut self, which: usize) {
        let Member { node, vertex, .. } = self.at(which);
        let change = self.new_member(vertex, Some(node));
        self.change(change);
    }

    pub fn read_replicas(&mut self, topic: usize, count: u8) {
        self.change(Change::SetReadReplicas { topic: name(topic), count });
    }

    pub fn wanted_readers(&self, topic: usize) -> u8 {
        self.meta.read_replicas_of(self.meta.topic(&name(topic)).unwrap().id)
    }

    /// Number of read replicas of each slot of a topic.
    pub fn readers_of(&self, topic: usize) -> Vec<usize> {
        let slots = slots_of(&name(topic), TOPICS[topic].1, self.meta.slots);
        slots.map(|slot| self.meta.placement[usize::from(slot.0)].learners.len()).collect()
    }

    pub fn damage(&mut self, shard: usize, replica: usize) {
        let (shard, placement) = self.meta.shards().nth(shard % (1 + self.meta.placement.len())).unwrap();
        let hosted: Vec<_> = placement.all().collect();
        let (length, replica) = (placement.replicas().count(), hosted[replica % hosted.len()].id);
        let change = Change::ReplaceReplica { shard, replica };
        self.change(change.clone());
        assert_eq!(self.meta.placement_of(shard).unwrap().replicas().count(), length);
        let once = self.meta.clone();
        self.change(change);
        assert_eq!(self.meta, once, "it was already replaced");
    }

    pub fn settle(&mut self, which: impl Fn(ShardId) -> bool) {
        let reports: Vec<_> =
            self.meta.shards().map(|(shard, placement)| (shard, placement.version)).collect();
        for (shard, version) in reports.into_iter().filter(|(shard, _)| which(*shard)) {
            let report = |version| MetaCommand::Change(Change::Settled { shard, version });
            self.meta.apply(report(version - 1)).unwrap();
            self.meta.apply(report(version)).unwrap();
            assert!(self.meta.placement_of(shard).unwrap().settled);
        }
        self.check();
    }

    /// Recovers all shards that have lost their majority.
    pub fn recover_lost(&mut self) {
        let shards: Vec<_> =
            self.meta.shards().map(|(shard, placement)| (shard, placement.clone())).collect();
        for (shard, placement) in shards {
            let lost = |node: &NodeId| self.meta.lost.contains_key(node);
            if shard != ShardId::META
                && placement.voting_nodes().filter(lost).count() * 2 >= placement.voters.len()
            {
                let survivor = placement.voting_nodes().find(|node| !lost(node));
                self.change(Change::Recover { shard, version: placement.version, survivor });
            }
        }
    }

    pub fn unsettled(&self) -> usize {
        self.meta.placement.iter().filter(|placement| !placement.settled).count()
    }

    /// Applies the changes that the rebalancer proposes.
    pub fn rebalance(&mut self) -> Vec<Change> {
        let before = self.meta.placement.clone();
        let changes = self.rebalancer.next(&self.meta, self.limits).unwrap();
        for change in &changes {
            let size = match change {
                Change::Place { shard, voters, .. } if *shard != ShardId::META => {
                    assert!(!self.meta.paused);
                    Some((*shard, voters.len()))
                }
                _ => None,
            };
            self.meta.apply(MetaCommand::Change(change.clone())).unwrap();
            if let Some((shard, size)) = size {
                assert_eq!(size, usize::from(replication(&self.meta)), "shard {shard}");
            }
        }
        self.check();
        let room = self.limits.slots_max * if self.meta.lost.is_empty() { 1 } else { 2 };
        let begun =
            self.meta.placement.iter().zip(&before).filter(|(_, old)| old.settled).map(|(new, _)| new);
        for node in self.meta.members.keys() {
            let arrives = |placement: &&hcube_metadata::Placement| {
                !placement.settled
                    && placement.votes(*node)
                    && placement.previous_voters.iter().all(|voter| voter.node != *node)
            };
            let (earlier, new) =
                (before.iter().filter(arrives).count(), begun.clone().filter(arrives).count());
            assert!(new == 0 || earlier + new <= room, "too many concurrent moves to node {node}");
        }
        self.assert_idempotent(&changes);
        changes
    }

    fn assert_idempotent(&self, changes: &[Change]) {
        let mut again = self.meta.clone();
        for change in changes {
            match again.apply(MetaCommand::Change(change.clone())) {
                Err(CommandError::Change(ChangeError::Stale { .. })) => {}
                Ok(_) => assert!(matches!(change, Change::SetLeader { .. }), "{change:?}"),
                Err(other) => panic!("{change:?}: {other}"),
            }
        }
        assert_eq!(again, self.meta, "a retry changes nothing");
    }

    /// Checks the invariants of the metadata.
    fn check(&mut self) {
        let meta = &self.meta;
        let named = |node: NodeId| meta.members.contains_key(&node) || meta.lost.contains_key(&node);
        let mut ids = BTreeSet::new();
        for (shard, placement) in meta.shards() {
            assert!(placement.voters.len() % 2 == 1 && placement.votes(placement.leader), "{placement:?}");
            assert!(placement.version <= meta.epoch && (placement.settled <= placement.leaving.is_empty()));
            let mut nodes: Vec<NodeId> = placement.replicas().map(|replica| replica.node).collect();
            nodes.sort_unstable();
            assert!(nodes.is_sorted_by(|a, b| a < b), "one node twice: {placement:?}");
            if shard == ShardId::META {
                assert!(nodes.iter().eq(meta.members.keys()), "every member follows the metadata");
            }
            for replica in placement.all() {
                // A removed node stays listed until the metadata shard has removed its replica.
                let left = shard == ShardId::META && placement.leaving.contains(&replica);
                assert!(named(replica.node) || left, "{replica:?} is on an unknown node");
                assert!(replica.id.0 < meta.next_replica && ids.insert(replica.id), "{replica:?} twice");
                assert!(!self.retired.contains(&(shard, replica.id)), "{replica:?} came back");
                let known = *self.known.entry(replica.id).or_insert((shard, replica.node));
                assert_eq!(known, (shard, replica.node), "a replica never moves");
            }
        }
        for (id, (shard, _)) in &self.known {
            if !ids.contains(id) && self.retired.insert((*shard, *id)) {
                assert!(meta.is_retired(*shard, *id));
            }
        }
        assert!(meta.shards().all(|(shard, p)| p.all().all(|replica| !meta.is_retired(shard, replica.id))));
        let vertices: BTreeSet<u16> = meta.members.values().map(|member| member.vertex.0).collect();
        assert!(vertices.into_iter().eq(0..meta.cube().peers()), "the vertices have no gap");
        let active = meta.members.values().filter(|member| member.status == NodeStatus::Active);
        let highest = active.clone().map(|member| member.vertex).max().unwrap();
        assert_eq!(active.count(), usize::from(highest.0) + 1, "draining peers have the highest vertices");
    }
}

/// Number of slots in which each active peer votes.
pub fn loads(meta: &Meta) -> BTreeMap<NodeId, usize> {
    let active = meta.members.values().filter(|member| member.status == NodeStatus::Active);
    let votes = |node: NodeId| meta.placement.iter().filter(|placement| placement.votes(node)).count();
    active.map(|member| (member.node, votes(member.node))).collect()
}

/// Number of slots that each active peer leads.
pub fn led(meta: &Meta) -> BTreeMap<NodeId, usize> {
    let active = meta.members.values().filter(|member| member.status == NodeStatus::Active);
    let leads = |node: NodeId| meta.placement.iter().filter(|placement| placement.leader == node).count();
    active.map(|member| (member.node, leads(member.node))).collect()
}

pub fn spread(loads: &BTreeMap<NodeId, usize>) -> usize {
    loads.values().max().unwrap() - loads.values().min().unwrap()
}

/// Number of new votes per node.
pub fn arrivals(before: &Meta, after: &Meta) -> BTreeMap<NodeId, usize> {
    let mut arrivals = BTreeMap::new();
    for (was, is) in before.placement.iter().zip(&after.placement) {
        let new = is.voting_nodes().filter(|node| !was.votes(*node));
        new.for_each(|node| *arrivals.entry(node).or_default() += 1);
    }
    arrivals
}
