//! Early elections after the connection to the leader's node is lost.

use hcube_core::ids::{NodeId, ReplicaId};
use raft::{INVALID_ID, StateRole};

use super::Shard;

/// Ticks before the first follower starts an election, so that all others suspect the leader too and vote.
const FIRST_TICKS: usize = 1;
/// Ticks between two followers. This is long enough for an election and avoids split votes.
const INTERVAL_TICKS: usize = 2;

impl Shard {
    /// Handles the loss of the connection to `node`.
    ///
    /// If the leader is on that node and was silent for `silent` ticks, its followers drop its lease, so that they
    /// vote immediately. They start elections one after another, in the same order on all nodes.
    ///
    /// This is safe even if the leader is still alive: a majority must also suspect it, and the usual rules for logs
    /// apply. Reads do not depend on leases. Any message from the leader ends the suspicion.
    pub fn suspect_leader(&mut self, node: NodeId, silent: usize) {
        let leader = ReplicaId(self.raw.raft.leader_id);
        let raft = &self.raw.raft;
        let follows = raft.state == StateRole::Follower && self.nodes.get(&leader) == Some(&node);
        if !follows || raft.election_elapsed < silent {
            return;
        }
        let order = self.election_order(leader);
        let raft = &mut self.raw.raft;
        raft.leader_id = INVALID_ID;
        if let Some(order) = order {
            let wait = FIRST_TICKS + INTERVAL_TICKS * order;
            let campaign_at = raft.randomized_election_timeout().saturating_sub(wait);
            raft.election_elapsed = raft.election_elapsed.max(campaign_at);
        }
    }

    /// Number of voters that come before this one, counting from the leader. `None` if this replica is not a voter.
    fn election_order(&self, leader: ReplicaId) -> Option<usize> {
        let conf = self.confs.latest();
        let mut voters: Vec<_> = conf.voters.iter().chain(&conf.voters_outgoing).collect();
        voters.sort_unstable();
        voters.dedup();
        voters.retain(|voter| **voter != leader);
        let first = voters.partition_point(|voter| **voter < leader);
        let own = voters.iter().position(|voter| **voter == self.replica)?;
        Some((own + voters.len() - first) % voters.len())
    }
}
