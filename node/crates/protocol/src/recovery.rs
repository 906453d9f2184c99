//! Forced recovery of the metadata shard after the permanent loss of its majority.
//!
//! [`choose_survivor`] selects the peer that becomes the only voter. Without a majority there is no consensus, so it
//! needs the status of all remaining peers. The most complete log has every committed entry that still exists (Raft,
//! section 5.4.1), and any peer without a status might have it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{NodeId, ReplicaId};
use hcube_core::tree::CollectTree as _;
use serde::{Deserialize, Serialize};

/// State of a node's replica of the metadata shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataStatus {
    pub replica: ReplicaId,
    /// The epoch of the metadata that it has applied. The greatest one has the latest member list.
    pub epoch: u64,
    /// The current leader, if there is one.
    pub leader: Option<NodeId>,
    /// Whether the configuration that it has applied includes the replica.
    pub in_configuration: bool,
    /// The voters of that configuration, and the outgoing voters during a joint configuration. Below
    /// [`hcube_core::feature::LOSSES`], none instead of a `least_log`.
    pub voters: [Vec<ReplicaId>; 2],
    /// Term and index of the last log entry.
    pub last: (u64, u64),
    /// The members without those marked as dead.
    pub members: Vec<NodeId>,
    /// Connected nodes.
    pub links: Vec<NodeId>,
    /// Connected nodes that are not in its member list yet.
    pub unknown_nodes: Vec<NodeId>,
    /// Its vote goes only to a log that reaches this term and index. Encoded by [`crate::frame`].
    #[serde(skip)]
    pub least_log: (u64, u64),
}

/// The status of each node; `None` if it did not respond.
pub type MetadataStatuses = BTreeMap<NodeId, Option<MetadataStatus>>;

/// Why forced recovery is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// A node that was declared lost is connected to node `by`.
    #[error("node {node} is not lost: it is connected to node {by}")]
    StillAlive { node: NodeId, by: NodeId },
    /// The shard has a leader, as reported by node `by`.
    #[error("the metadata group still has a leader: node {leader}, as reported by node {by}")]
    HasLeader { leader: NodeId, by: NodeId },
    /// The remaining nodes can elect a leader.
    #[error("the metadata group still has a majority and can elect node {0} as its leader")]
    Electable(NodeId),
    /// The node did not respond, and its log may be the most complete.
    #[error("node {0} does not respond, and may have the most complete copy of the metadata")]
    Unreachable(NodeId),
    /// The node has the most complete log but is not part of the shard's configuration.
    #[error(
        "node {0} has the newest metadata but is not part of the metadata group yet; if it joined recently, stop it \
         and declare it lost as well"
    )]
    NewerNonMember(NodeId),
    #[error("no remaining peer is part of the metadata group")]
    NoSurvivor,
}

/// Selects the node that becomes the only voter, if the disks of the nodes `lost` are permanently lost.
///
/// # Errors
/// If recovery is not necessary, or the status of a node is missing.
pub fn choose_survivor(
    lost: &BTreeSet<NodeId>,
    statuses: &MetadataStatuses,
) -> Result<NodeId, RecoveryError> {
    let responses: BTreeMap<NodeId, &MetadataStatus> =
        statuses.iter().filter_map(|(node, status)| Some((*node, status.as_ref()?))).collect_tree();
    for (by, status) in &responses {
        if let Some(node) = status.links.iter().chain([by]).find(|node| lost.contains(node)) {
            return Err(RecoveryError::StillAlive { node: *node, by: *by });
        }
    }
    if let Some((by, leader)) = responses.iter().find_map(|(by, status)| Some((*by, status.leader?))) {
        return Err(RecoveryError::HasLeader { leader, by });
    }
    let newest = responses.values().max_by_key(|status| status.epoch);
    let members = newest.map_or(&[][..], |status| &status.members);
    let unknown_nodes = responses.values().flat_map(|status| &status.unknown_nodes);
    // Member lists can be stale, so every node in `statuses` counts as remaining.
    let mut remaining =
        members.iter().chain(unknown_nodes).chain(statuses.keys()).filter(|node| !lost.contains(node));
    if let Some(unreachable) = remaining.find(|node| !responses.contains_key(node)) {
        return Err(RecoveryError::Unreachable(*unreachable));
    }
    if let Some((node, _)) = responses.iter().find(|(_, status)| is_electable(status, &responses)) {
        return Err(RecoveryError::Electable(*node));
    }
    let most_complete = |in_configuration: bool| {
        let candidates = responses.iter().filter(|(_, status)| status.in_configuration == in_configuration);
        candidates.map(|(node, status)| (status.last, Reverse(*node))).max()
    };
    let (best, outside) = (most_complete(true).ok_or(RecoveryError::NoSurvivor)?, most_complete(false));
    match outside {
        Some((last, Reverse(node))) if last > best.0 => Err(RecoveryError::NewerNonMember(node)),
        _ => Ok(best.1.0),
    }
}

/// Whether the remaining nodes can elect this replica as leader.
fn is_electable(status: &MetadataStatus, responses: &BTreeMap<NodeId, &MetadataStatus>) -> bool {
    let can_vote = |voter: &&ReplicaId| {
        let mut intact =
            responses.values().filter(|other| !other.in_configuration || !other.voters[0].is_empty());
        intact.any(|other| other.replica == **voter && other.last.max(other.least_log) <= status.last)
    };
    let has_majority = |half: &Vec<ReplicaId>| half.iter().filter(can_vote).count() * 2 > half.len();
    let [voters, outgoing] = &status.voters;
    let is_voter = voters.contains(&status.replica) || outgoing.contains(&status.replica);
    is_voter
        && status.least_log <= status.last
        && has_majority(voters)
        && (outgoing.is_empty() || has_majority(outgoing))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Status of node n with replica n. There are six members; replicas 1 to 5 are voters.
    fn status(node: u64) -> MetadataStatus {
        MetadataStatus {
            replica: ReplicaId(node),
            epoch: 7,
            leader: None,
            in_configuration: true,
            voters: [(1..=5).map(ReplicaId).collect(), Vec::new()],
            last: (3, 40),
            members: (1..=6).map(NodeId).collect(),
            links: Vec::new(),
            unknown_nodes: Vec::new(),
            least_log: (0, 0),
        }
    }

    #[test]
    fn an_untrusted_replica_votes_for_a_log_that_reaches_its_least_one() {
        let mut all = statuses(&[1, 2, 3, 6]);
        get_mut(&mut all, 2).least_log = (3, 40);
        assert_eq!(choose(&[4, 5], &all), Err(RecoveryError::Electable(NodeId(1))));
        get_mut(&mut all, 2).least_log = (3, 41);
        assert_eq!(choose(&[4, 5], &all), Ok(NodeId(1)));
    }

    fn statuses(nodes: &[u64]) -> MetadataStatuses {
        nodes.iter().map(|node| (NodeId(*node), Some(status(*node)))).collect()
    }

    fn get_mut(statuses: &mut MetadataStatuses, node: u64) -> &mut MetadataStatus {
        statuses.get_mut(&NodeId(node)).unwrap().as_mut().unwrap()
    }

    fn choose(lost: &[u64], statuses: &MetadataStatuses) -> Result<NodeId, RecoveryError> {
        choose_survivor(&lost.iter().copied().map(NodeId).collect(), statuses)
    }

    #[test]
    fn the_most_complete_log_survives_and_among_equals_the_lowest_node() {
        let mut all = statuses(&[4, 5, 6]);
        assert_eq!(choose(&[1, 2, 3], &all), Ok(NodeId(4)));
        get_mut(&mut all, 5).last = (3, 41);
        assert_eq!(choose(&[1, 2, 3], &all), Ok(NodeId(5)));
        get_mut(&mut all, 6).last = (4, 30);
        assert_eq!(choose(&[1, 2, 3], &all), Ok(NodeId(6)), "a learner may have the most complete log");
        get_mut(&mut all, 6).in_configuration = false;
        assert_eq!(choose(&[1, 2, 3], &all), Err(RecoveryError::NewerNonMember(NodeId(6))));
        get_mut(&mut all, 6).last = (2, 90);
        assert_eq!(choose(&[1, 2, 3], &all), Ok(NodeId(5)));
    }

    #[test]
    fn lost_nodes_must_be_disconnected_and_all_others_must_respond() {
        let mut all = statuses(&[4, 5, 6]);
        get_mut(&mut all, 6).links = vec![NodeId(4), NodeId(2)];
        let alive = |node, by| Err(RecoveryError::StillAlive { node: NodeId(node), by: NodeId(by) });
        assert_eq!(choose(&[1, 2, 3], &all), alive(2, 6));
        assert_eq!(choose(&[1, 2, 3], &statuses(&[3, 4, 5, 6])), alive(3, 3));
        let mut silent = statuses(&[4, 5]);
        assert_eq!(choose(&[1, 2, 3], &silent), Err(RecoveryError::Unreachable(NodeId(6))));
        silent.insert(NodeId(6), None);
        assert_eq!(choose(&[1, 2, 3], &silent), Err(RecoveryError::Unreachable(NodeId(6))));
        assert_eq!(choose(&[1, 2, 3, 6], &silent), Ok(NodeId(4)));
        // Only one of the nodes has this member in its list.
        let mut newer = statuses(&[4, 5, 6]);
        get_mut(&mut newer, 5).epoch = 8;
        get_mut(&mut newer, 5).members.push(NodeId(7));
        assert_eq!(choose(&[1, 2, 3], &newer), Err(RecoveryError::Unreachable(NodeId(7))));
        let mut linked = statuses(&[4, 5, 6]);
        get_mut(&mut linked, 4).unknown_nodes = vec![NodeId(8)];
        assert_eq!(choose(&[1, 2, 3], &linked), Err(RecoveryError::Unreachable(NodeId(8))));
        assert_eq!(choose(&[1, 2, 3], &MetadataStatuses::new()), Err(RecoveryError::NoSurvivor));
    }

    #[test]
    fn a_shard_that_has_or_can_elect_a_leader_is_not_recovered() {
        let mut all = statuses(&[4, 5, 6]);
        get_mut(&mut all, 5).leader = Some(NodeId(1));
        let led = RecoveryError::HasLeader { leader: NodeId(1), by: NodeId(5) };
        assert_eq!(choose(&[1, 2, 3], &all), Err(led));
        let most = statuses(&[3, 4, 5, 6]);
        assert_eq!(choose(&[1, 2], &most), Err(RecoveryError::Electable(NodeId(3))));
        // In this joint configuration, the outgoing voters have lost their majority.
        let mut joint = statuses(&[4, 5, 6]);
        let ids = |ids: &[u64]| ids.iter().copied().map(ReplicaId).collect::<Vec<_>>();
        for node in [4, 5, 6] {
            get_mut(&mut joint, node).voters = [ids(&[4, 5, 6]), ids(&[1, 2, 4])];
        }
        assert_eq!(choose(&[1, 2, 3], &joint), Ok(NodeId(4)));
        get_mut(&mut joint, 5).voters = [ids(&[4, 5, 6]), Vec::new()];
        assert_eq!(choose(&[1, 2, 3], &joint), Err(RecoveryError::Electable(NodeId(5))));
        // Its log is too old to win an election.
        get_mut(&mut joint, 5).last = (1, 9);
        assert_eq!(choose(&[1, 2, 3], &joint), Ok(NodeId(4)));
    }
}
