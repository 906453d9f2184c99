//! Replica placement: computes which nodes store which slots from members, zones and the current placement.
//!
//! Goals, highest priority first:
//!
//! 1. Every slot has its effective number of replicas, on distinct vertices.
//! 2. Replicas are spread over the zones as evenly as the zone sizes allow, so that no zone has a majority if
//!    possible.
//! 3. Replicas and leaders are balanced over the peers.
//! 4. Few replicas move: at most a quarter more than the goals above need.
//! 5. Every run of neighbouring slots is balanced too, because that is what a topic is.
//! 6. Replicas are close to the slot's [home vertex](crate::cube::Cube::home).
//!
//! A placement that meets the first three goals stays as it is. So the planner never undoes a move by [load](crate::load).
//!
//! Planning is a pure function. Previews and the [rebalancer](crate::rebalancer) use the same one.

mod balance;
mod crowding;
mod draft;
mod leaders;
mod moves;
mod problem;
mod read_replicas;
mod rota;
mod runs;
mod spread;

use hcube_core::ids::{NodeId, Slot, Vertex};
use hcube_core::limits;
pub use moves::{Move, diff};
use problem::PlacementProblem;
pub use read_replicas::place_read_replicas;
use serde::{Deserialize, Serialize};

use rota::Rota;

/// How the planner may use a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeStatus {
    /// The node can receive replicas.
    Active,
    /// The node is about to leave. Its replicas move to other nodes.
    Draining,
    /// The node's disk is lost. Its replicas are replaced on other nodes.
    Dead,
}

/// A node known to the planner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The node id.
    pub node: NodeId,
    /// Position of the node. A vertex has at most one active node, but may also have nodes that were replaced.
    pub vertex: Vertex,
    /// Failure domain. Any text; may be empty.
    pub zone: String,
    /// How the node may be used.
    pub status: NodeStatus,
}

/// The placement of one slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The nodes with a replica, in ascending order.
    pub replicas: Vec<NodeId>,
    /// The preferred leader.
    pub leader: NodeId,
}

/// Error returned if there is no valid placement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// There are no slots, or the replication factor is 0.
    #[error("nothing to place: {slots} slots with {replication} replicas")]
    Nothing {
        /// Requested number of slots.
        slots: u16,
        /// Requested replication factor.
        replication: u8,
    },
    /// The current placement must be empty or have one assignment per slot.
    #[error("the current placement has {found} slots instead of {slots}")]
    CurrentSlots {
        /// Requested number of slots.
        slots: u16,
        /// Number of assignments in the current placement.
        found: usize,
    },
    /// A node is listed twice.
    #[error("node {0} is listed twice")]
    DuplicateNode(NodeId),
    /// Two active nodes have the same vertex.
    #[error("two active nodes have vertex {0}")]
    DuplicateVertex(Vertex),
    /// The vertex exceeds the limit.
    #[error("vertex {0} is above the limit of {max} peers", max = limits::PEERS_MAX)]
    Vertex(Vertex),
    /// No node can store the slot.
    #[error("no active node can store slot {0}")]
    NoActiveNode(Slot),
}

/// Maximum number of voters in the metadata shard.
const METADATA_VOTERS_MAX: u8 = 5;

/// With more peers, runs of slots are not evened out: the search would take too long.
const ROTA_HOSTS_MAX: usize = 128;

/// The actual number of replicas: the largest odd number that exceeds neither `wanted` nor `peers`.
#[must_use]
pub fn effective_replication(wanted: u8, peers: usize) -> u8 {
    let most = usize::from(wanted).min(peers);
    let odd = if most % 2 == 0 { most.saturating_sub(1) } else { most };
    u8::try_from(odd).expect("at most `wanted`, which is a u8")
}

/// Computes the placement of all slots with as few changes to `current` as the goals of this module allow. `current`
/// has one assignment per slot, or is empty for a new cluster.
///
/// Only active nodes receive replicas. If there are fewer active nodes than effective replicas, a slot keeps replicas
/// on draining or dead nodes; otherwise these nodes are emptied. Nodes in `current` that are not candidates are
/// treated as lost.
///
/// The effective replication counts all vertices, including those of draining nodes. A drain that would reduce it
/// therefore waits until `replication` is lowered.
pub fn plan(
    candidates: &[Candidate],
    slots: u16,
    replication: u8,
    current: &[Assignment],
) -> Result<Vec<Assignment>, PlanError> {
    let want = effective_replication(replication, vertices(candidates, |_| true));
    place(candidates, slots, want, current)
}

/// Computes the voters of the metadata shard, in ascending order, with as few changes to `current` as possible.
///
/// The number of voters is the largest odd number up to 5 that does not exceed the number of vertices without a
/// draining node. Voters are spread over the zones. The result is empty if no node can vote.
#[must_use]
pub fn metadata_voters(candidates: &[Candidate], current: &[NodeId]) -> Vec<NodeId> {
    let staying = vertices(candidates, |status| status != NodeStatus::Draining);
    // If all nodes are draining, the shard keeps its size.
    let peers = if staying == 0 { vertices(candidates, |_| true) } else { staying };
    let want = effective_replication(METADATA_VOTERS_MAX, peers);
    let current = current.first().map(|first| Assignment { replicas: current.to_vec(), leader: *first });
    match place(candidates, 1, want, current.as_slice()) {
        Ok(mut plan) => plan.pop().map_or_else(Vec::new, |assignment| assignment.replicas),
        Err(_) => Vec::new(),
    }
}

fn place(
    candidates: &[Candidate],
    slots: u16,
    want: u8,
    current: &[Assignment],
) -> Result<Vec<Assignment>, PlanError> {
    if slots == 0 || (want == 0 && !candidates.is_empty()) {
        return Err(PlanError::Nothing { slots, replication: want });
    }
    if !current.is_empty() && current.len() != usize::from(slots) {
        return Err(PlanError::CurrentSlots { slots, found: current.len() });
    }
    let problem = PlacementProblem::new(candidates, slots, want, current)?;
    let mut draft = balance::balance(&problem);
    let nearest = leaders::assignments(&draft, &leaders::kept(&draft, current));
    let moves = diff(current, &nearest);
    if moves.is_empty() || !(2..=ROTA_HOSTS_MAX).contains(&problem.hosts.len()) {
        return Ok(nearest);
    }
    let rota = Rota::fitting(&draft);
    let copies: usize = moves.iter().map(|step| step.add.len()).sum();
    if moves.iter().any(|step| !step.add.is_empty() || !step.remove.is_empty()) {
        // The repair of a lost replica does not wait for other copies.
        let extra = if has_lost_replicas(candidates, current) { 0 } else { copies / 4 };
        runs::spread_replicas(&mut draft, &rota, extra);
    }
    Ok(leaders::assignments(&draft, &leaders::in_turns(&draft, &rota)))
}

fn has_lost_replicas(candidates: &[Candidate], current: &[Assignment]) -> bool {
    let has_disk = |node: &NodeId| candidates.iter().any(|c| c.node == *node && c.status != NodeStatus::Dead);
    !current.iter().flat_map(|assignment| &assignment.replicas).all(has_disk)
}

/// Counts the distinct vertices of candidates whose status matches.
fn vertices(candidates: &[Candidate], counts: impl Fn(NodeStatus) -> bool) -> usize {
    let mut seen: Vec<Vertex> = candidates.iter().filter(|c| counts(c.status)).map(|c| c.vertex).collect();
    seen.sort_unstable();
    seen.dedup();
    seen.len()
}
