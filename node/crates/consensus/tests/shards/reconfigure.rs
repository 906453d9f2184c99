//! Reconfigures a shard step by step, as a leader does.

use std::collections::BTreeSet;

use hcube_consensus::{ConfStep, ProposeError};
use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;

use super::cluster::{SHARD, TestCluster, ids};

/// Number of ticks after which a condition must hold.
const TICKS_MAX: usize = 600;

impl TestCluster {
    /// Waits for a leader that has applied all configuration changes in its log.
    pub fn elect(&mut self) -> u64 {
        for _ in 0..TICKS_MAX {
            if let Some(leader) = self.leader()
                && !self.shards(leader).has_pending_conf_change(SHARD)
            {
                return leader;
            }
            self.tick();
        }
        panic!("no leader was elected");
    }

    /// Waits until all running replicas of the configuration have applied the same entries as the leader.
    pub fn catch_up(&mut self) -> u64 {
        for _ in 0..TICKS_MAX {
            let leader = self.elect();
            let (conf, applied) = (self.conf(leader), self.applied(leader));
            let members: Vec<_> = self.replica_nodes.iter().filter(|(id, _)| conf.contains(**id)).collect();
            let up = members.iter().map(|(_, node)| node.0).filter(|node| self.is_up(*node));
            if up.map(|node| (self.applied(node), self.conf(node))).all(|at| at == (applied, conf.clone())) {
                return leader;
            }
            self.tick();
        }
        panic!("a replica does not catch up");
    }

    /// The next step towards these voters. Replaced voters do not remain as learners.
    fn next(&mut self, leader: u64, voters: &[ReplicaId]) -> Option<ConfStep> {
        let conf = self.conf(leader);
        if !conf.voters_outgoing.is_empty() {
            return Some(ConfStep::LeaveJoint);
        }
        if let Some(new) = voters.iter().find(|replica| !conf.contains(**replica)) {
            return Some(ConfStep::AddLearner(*new));
        }
        if conf.voters != voters {
            return Some(ConfStep::EnterJoint { voters: voters.to_vec(), demote: Vec::new() });
        }
        conf.learners.first().map(|replica| ConfStep::RemoveLearner(*replica))
    }

    /// Proposes the next step if possible. Returns whether the shard has reached the desired configuration.
    pub fn reconcile(&mut self, desired: &[ReplicaId]) -> bool {
        let Some(leader) = self.leader() else { return false };
        if self.shards(leader).has_pending_conf_change(SHARD) || self.shards(leader).is_transferring(SHARD) {
            return false;
        }
        let conf = self.conf(leader);
        let Some(step) = self.next(leader, desired) else { return true };
        let own = self.nodes[&leader].disk.stored.as_ref().unwrap().replica;
        if step == ConfStep::LeaveJoint && !conf.voters.contains(&own) {
            let followers = self.shards(leader).followers(SHARD);
            let active = |id: &&ReplicaId| followers.iter().any(|one| one.replica == **id && one.active);
            if let Some(to) = conf.voters.iter().find(active) {
                self.shards(leader).transfer(SHARD, *to);
            }
            return false;
        }
        if matches!(step, ConfStep::EnterJoint { .. }) {
            let commit = self.shards(leader).indexes(SHARD).unwrap().commit;
            let followers = self.shards(leader).followers(SHARD);
            let learners: BTreeSet<_> = conf.learners.iter().filter(|id| desired.contains(id)).collect();
            let behind = followers.iter().any(|one| learners.contains(&one.replica) && one.matched < commit);
            if behind {
                return false;
            }
        }
        match self.shards(leader).propose_conf(SHARD, &step, 1) {
            Ok(_) | Err(ProposeError::Dropped) => false,
            Err(error) => panic!("{step:?} in {conf:?}: {error}"),
        }
    }

    /// Changes the voters of the shard.
    pub fn reconfigure(&mut self, voters: &[u64]) {
        let desired = ids(voters);
        for _ in 0..TICKS_MAX {
            if self.reconcile(&desired) {
                let leader = self.catch_up();
                assert_eq!(self.conf(leader), ConfState::simple(desired, Vec::new()));
                return;
            }
            self.tick();
        }
        panic!("{voters:?} are not reached");
    }

    /// Proposes a step and waits until it is applied by all replicas.
    pub fn step(&mut self, step: &ConfStep) {
        let leader = self.elect();
        self.shards(leader).propose_conf(SHARD, step, 1).unwrap();
        self.catch_up();
    }

    /// Commits an entry and returns its index.
    pub fn publish(&mut self, data: &'static [u8]) -> u64 {
        let leader = self.elect();
        let index = self.propose(leader, data).unwrap().index;
        self.run_until_idle();
        assert!(self.applied(leader) >= index, "a shard with its majority commits");
        index
    }
}
