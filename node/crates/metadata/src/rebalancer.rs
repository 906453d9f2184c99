//! The rebalancer: moves replicas from the current placement towards the target.
//!
//! It runs on the leader of the metadata shard and proposes a few [`Change`]s at a time. A change is rejected if the
//! placement has changed in the meantime.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, ShardId, Slot, Vertex};
use hcube_core::topic::slots_of;

use super::{Change, Member, Meta, Placement};
use crate::placement::{
    Assignment, Candidate, Move, NodeStatus, PlanError, diff, effective_replication, metadata_voters,
    place_read_replicas, plan,
};

/// Limits for concurrent replica moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveLimits {
    /// Number of slots that may move to one peer at the same time. Slots with a lost voter may use the same number again, so that
    /// blocked moves do not delay their repair.
    pub slots_max: usize,
    /// Maximum number of changes proposed at once.
    pub changes_max: usize,
}

impl MoveLimits {
    /// With tiering, a move copies little.
    #[must_use]
    pub fn of(meta: &Meta) -> Self {
        if meta.archive.evicting().is_some() {
            Self { slots_max: 32, ..Self::default() }
        } else {
            Self::default()
        }
    }
}

impl Default for MoveLimits {
    fn default() -> Self {
        Self { slots_max: 8, changes_max: 256 }
    }
}

/// The target placement of all shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetPlacement {
    /// Voters and preferred leader of each slot.
    pub slots: Vec<Assignment>,
    /// Nodes with a read replica of each slot.
    pub readers: Vec<Vec<NodeId>>,
    /// Voters of the metadata shard.
    pub metadata: Vec<NodeId>,
}

/// The inputs of the target placement, apart from the current placement.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PlanInputs {
    candidates: Vec<Candidate>,
    replication: u8,
    /// Number of read replicas by slot.
    readers: Vec<u8>,
    /// Number of moves by load. The target begins from the placement that they leave.
    load_moves: u64,
}

impl PlanInputs {
    fn of(meta: &Meta) -> Self {
        let mut readers = vec![0; usize::from(meta.slots)];
        for (topic, count) in &meta.read_replicas {
            let Some(topic) = meta.topic_by_id(*topic) else { continue };
            for slot in slots_of(&topic.name, topic.partitions, meta.slots) {
                let wanted = &mut readers[usize::from(slot.0)];
                *wanted = (*wanted).max(*count);
            }
        }
        // Replaced members are not candidates. If they were, the inputs would change again when the last placement
        // drops them, and the target would be computed once more.
        let candidates = meta.members.values().map(Member::candidate).collect();
        Self { candidates, replication: meta.replication, readers, load_moves: meta.balancing.count }
    }

    fn target(&self, meta: &Meta) -> Result<TargetPlacement, PlanError> {
        let current = assignments(meta);
        let slots = plan(&self.candidates, meta.slots, self.replication, &current)?;
        let hosted: Vec<Vec<NodeId>> = meta
            .placement
            .iter()
            .map(|placement| placement.learners.iter().map(|learner| learner.node).collect())
            .collect();
        let readers = place_read_replicas(&self.candidates, &slots, &self.readers, &hosted);
        let voting: Vec<NodeId> = meta.metadata.voting_nodes().collect();
        let metadata = metadata_voters(&self.candidates, &voting);
        Ok(TargetPlacement { slots, readers, metadata })
    }
}

/// Converts the current placement for the planner.
fn assignments(meta: &Meta) -> Vec<Assignment> {
    let of = |placement: &Placement| Assignment {
        replicas: placement.voting_nodes().collect(),
        leader: placement.leader,
    };
    meta.placement.iter().map(of).collect()
}

/// Computes the target placement from the current state.
///
/// # Errors
/// If no peer can store a slot.
pub fn target(meta: &Meta) -> Result<TargetPlacement, PlanError> {
    PlanInputs::of(meta).target(meta)
}

/// Proposes replica moves.
///
/// The target is cached until its inputs change. It would otherwise depend on moves in progress, and it takes long to
/// compute for a large cluster.
///
/// A new metadata leader must start with a new `Rebalancer`. The previous leader may have used a different target,
/// and an old cached one would move slots back.
#[derive(Debug, Default)]
pub struct Rebalancer {
    cached: Option<(PlanInputs, TargetPlacement)>,
    /// The epoch and limits for which there was nothing to propose.
    idle: Option<(u64, MoveLimits)>,
}

impl Rebalancer {
    /// Returns the changes to propose now. Empty if all replicas have reached their target or are moving.
    ///
    /// # Errors
    /// If no peer can store a slot.
    pub fn next(&mut self, meta: &Meta, limits: MoveLimits) -> Result<Vec<Change>, PlanError> {
        // All relevant changes increment the epoch.
        if self.idle == Some((meta.epoch, limits)) {
            return Ok(Vec::new());
        }
        let inputs = PlanInputs::of(meta);
        if self.cached.as_ref().is_none_or(|(known, _)| *known != inputs) {
            let target = inputs.target(meta)?;
            self.cached = Some((inputs, target));
        }
        let Some((_, target)) = &self.cached else { return Ok(Vec::new()) };
        let mut changes = Vec::new();
        changes.extend(metadata_changes(meta, target));
        changes.extend(leader_changes(meta, target));
        changes.extend(replica_moves(meta, target, limits.slots_max));
        changes.truncate(limits.changes_max);
        self.idle = changes.is_empty().then_some((meta.epoch, limits));
        Ok(changes)
    }

    /// Whether the last call of [`Self::next`] has proposed nothing for this metadata.
    #[must_use]
    pub fn is_idle(&self, meta: &Meta) -> bool {
        self.idle.is_some_and(|(epoch, _)| epoch == meta.epoch)
    }
}

/// Moves the voters of the metadata shard to their target, and leadership away from a leaving peer.
fn metadata_changes(meta: &Meta, target: &TargetPlacement) -> Option<Change> {
    let placement = &meta.metadata;
    let (shard, version) = (ShardId::META, placement.version);
    let voting: Vec<NodeId> = placement.voting_nodes().collect();
    let is_active = |node: &NodeId| is_active(meta, *node);
    if voting != target.metadata && !target.metadata.is_empty() {
        let voters = target.metadata.clone();
        let leader = interim_leader(meta, placement, &voters, placement.leader);
        return Some(Change::Place { shard, version, voters, learners: Vec::new(), leader });
    }
    if is_active(&placement.leader) {
        return None;
    }
    let leader = voting.into_iter().find(is_active)?;
    Some(Change::SetLeader { shard, version, leader })
}

/// Proposes the target's leaders where their replicas are in place. Leadership moves away from leaving peers
/// immediately, before their replicas move.
fn leader_changes(meta: &Meta, target: &TargetPlacement) -> Vec<Change> {
    let mut changes = Vec::new();
    for ((shard, placement), desired) in slots(meta).zip(&target.slots) {
        let leader = if placement.votes(desired.leader) && is_active(meta, desired.leader) {
            desired.leader
        } else if is_active(meta, placement.leader) {
            continue;
        } else {
            match placement.voting_nodes().find(|node| is_active(meta, *node)) {
                Some(other) => other,
                None => continue,
            }
        };
        // While replicas are moving, leadership only moves away from a leaving peer.
        let due = placement.settled || !is_active(meta, placement.leader);
        if leader != placement.leader && due {
            changes.push(Change::SetLeader { shard, version: placement.version, leader });
        }
    }
    changes
}

/// The next slots to move, most urgent first.
fn replica_moves(meta: &Meta, target: &TargetPlacement, slots_max: usize) -> Vec<Change> {
    if meta.paused {
        return Vec::new();
    }
    let mut in_flight: BTreeMap<Option<NodeId>, usize> = BTreeMap::new();
    for placement in meta.placement.iter().filter(|placement| !placement.settled) {
        let is_new = |node: &NodeId| placement.previous_voters.iter().all(|voter| voter.node != *node);
        for receiver in receivers(placement.voting_nodes().filter(is_new)) {
            *in_flight.entry(receiver).or_default() += 1;
        }
    }
    let mut due: Vec<(Urgency, Vec<Option<NodeId>>, Change)> = Vec::new();
    let mut changes = Vec::new();
    for ((shard, placement), (desired, readers)) in slots(meta).zip(target.slots.iter().zip(&target.readers))
    {
        // A forced recovery must complete first. A slot without a majority waits for an administrator.
        let forced = !placement.settled && placement.forced_version == placement.version;
        if is_at_target(placement, desired, readers) || forced || lacks_majority(meta, placement) {
            continue;
        }
        let change = Change::Place {
            shard,
            version: placement.version,
            voters: desired.replicas.clone(),
            learners: readers.clone(),
            leader: interim_leader(meta, placement, &desired.replicas, desired.leader),
        };
        if placement.settled {
            let new = desired.replicas.iter().copied().filter(|node| !placement.votes(*node));
            due.push((urgency(meta, placement), receivers(new), change));
        } else {
            // The slot is moving to an outdated target. Redirect it without waiting.
            changes.push(change);
        }
    }
    due.sort_by_key(|(urgency, ..)| *urgency);
    let room = |urgency| slots_max * if urgency == Urgency::Lost { 2 } else { 1 };
    for (urgency, receivers, change) in due {
        if receivers.iter().all(|receiver| in_flight.get(receiver).copied().unwrap_or(0) < room(urgency)) {
            receivers.into_iter().for_each(|receiver| *in_flight.entry(receiver).or_default() += 1);
            changes.push(change);
        }
    }
    changes
}

/// The peers whose limit a move uses. All moves without a new voter share one.
fn receivers(new_voters: impl Iterator<Item = NodeId>) -> Vec<Option<NodeId>> {
    let nodes: Vec<_> = new_voters.map(Some).collect();
    if nodes.is_empty() { vec![None] } else { nodes }
}

/// Whether the desired placement of a slot equals the target.
fn is_at_target(placement: &Placement, desired: &Assignment, readers: &[NodeId]) -> bool {
    let following = placement.learners.iter().map(|learner| learner.node);
    placement.voting_nodes().eq(desired.replicas.iter().copied()) && following.eq(readers.iter().copied())
}

/// Whether a shard has permanently lost so many voters that it cannot change its configuration.
///
/// While replicas are moving, this considers the previous voters. They may no longer be needed, but only the shard
/// itself can determine that.
#[must_use]
pub fn lacks_majority(meta: &Meta, placement: &Placement) -> bool {
    let voters = if placement.settled { &placement.voters } else { &placement.previous_voters };
    let lost = voters.iter().filter(|voter| meta.is_lost(voter.node)).count();
    lost > 0 && lost * 2 >= voters.len()
}

/// Chooses the leader while replicas are moving. Prefers a current voter, because a new replica is still empty.
fn interim_leader(meta: &Meta, placement: &Placement, voters: &[NodeId], preferred: NodeId) -> NodeId {
    let is_active = |node: &NodeId| voters.contains(node) && is_active(meta, *node);
    let votes = |node: &NodeId| is_active(node) && placement.votes(*node);
    let by_preference = || [preferred, placement.leader].into_iter().chain(voters.iter().copied());
    by_preference().find(votes).or_else(|| by_preference().find(is_active)).unwrap_or(voters[0])
}

/// Why a slot has to move, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// A voter is lost.
    Lost,
    /// The slot has too few voters.
    UnderReplicated,
    /// A peer with a replica is leaving.
    Leaving,
    /// The load of the peers is uneven.
    Balance,
}

fn urgency(meta: &Meta, placement: &Placement) -> Urgency {
    if placement.voting_nodes().any(|node| meta.is_lost(node)) {
        Urgency::Lost
    } else if placement.voters.len() < usize::from(replication(meta)) {
        Urgency::UnderReplicated
    } else if placement.replicas().any(|replica| !is_active(meta, replica.node)) {
        Urgency::Leaving
    } else {
        Urgency::Balance
    }
}

fn slots(meta: &Meta) -> impl Iterator<Item = (ShardId, &Placement)> {
    meta.shards().filter(|(shard, _)| *shard != ShardId::META)
}

/// Whether the node is a member that is neither draining nor dead.
fn is_active(meta: &Meta, node: NodeId) -> bool {
    meta.members.get(&node).is_some_and(|member| member.status == NodeStatus::Active)
}

/// The effective replication factor.
#[must_use]
pub fn replication(meta: &Meta) -> u8 {
    effective_replication(meta.replication, meta.members.len())
}

/// Distance between the current and the target placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RebalanceProgress {
    /// Slots whose replicas are moving.
    pub moving: usize,
    /// Slots that have not started to move yet.
    pub waiting: usize,
    /// Slots with too few replicas, without counting lost ones.
    pub under_replicated: usize,
    /// Slots that have permanently lost their majority and wait for an administrator.
    pub without_majority: usize,
}

/// Compares the current placement with a target.
#[must_use]
pub fn progress(meta: &Meta, target: &TargetPlacement) -> RebalanceProgress {
    let want = usize::from(replication(meta));
    let mut progress = RebalanceProgress::default();
    for ((_, placement), (desired, readers)) in slots(meta).zip(target.slots.iter().zip(&target.readers)) {
        progress.moving += usize::from(!placement.settled);
        progress.waiting += usize::from(placement.settled && !is_at_target(placement, desired, readers));
        progress.without_majority += usize::from(lacks_majority(meta, placement));
        let hosted = placement.voting_nodes().filter(|node| !meta.is_lost(*node)).count();
        progress.under_replicated += usize::from(hosted < want);
    }
    progress
}

/// A hypothetical placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementPreview {
    /// Members by vertex. Those that do not exist yet have the node ids that they would get.
    pub members: Vec<Member>,
    /// Replica moves from the current placement.
    pub moves: Vec<Move>,
    /// The resulting placement.
    pub target: TargetPlacement,
}

/// Computes the replica moves for another number of peers or another replication factor. `None` means the current
/// value.
///
/// # Errors
/// If no peer could store a slot.
pub fn preview(
    meta: &Meta,
    peers: Option<u16>,
    replication: Option<u8>,
) -> Result<PlacementPreview, PlanError> {
    let mut hypothetical = meta.clone();
    hypothetical.replication = replication.unwrap_or(meta.replication);
    let now = meta.cube().peers();
    let peers = peers.unwrap_or(now);
    for vertex in now..peers {
        let node = NodeId(hypothetical.next_node);
        hypothetical.next_node += 1;
        let member = Member {
            node,
            incarnation: hcube_core::ids::Incarnation(0),
            vertex: Vertex(vertex),
            zone: smallest_zone(&hypothetical.members),
            peer_address: String::new(),
            client_address: String::new(),
            status: NodeStatus::Active,
        };
        hypothetical.members.insert(node, member);
    }
    for member in hypothetical.members.values_mut().filter(|member| member.vertex.0 >= peers) {
        member.status = NodeStatus::Draining;
    }
    let target = target(&hypothetical)?;
    let moves = diff(&assignments(meta), &target.slots);
    let mut members: Vec<Member> = hypothetical.members.into_values().collect();
    members.sort_by_key(|member| member.vertex);
    Ok(PlacementPreview { members, moves, target })
}

/// The zone with the fewest peers, which is the most likely zone of the next peer.
fn smallest_zone(members: &BTreeMap<NodeId, Member>) -> String {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    members.values().for_each(|member| *sizes.entry(&member.zone).or_default() += 1);
    sizes.into_iter().min_by_key(|(_, size)| *size).map_or_else(String::new, |(zone, _)| zone.to_owned())
}

/// The slots for which data is copied.
#[must_use]
pub fn moved_slots(moves: &[Move]) -> Vec<Slot> {
    moves.iter().filter(|step| !step.add.is_empty()).map(|step| step.slot).collect()
}
