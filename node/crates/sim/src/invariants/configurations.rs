//! All replicas have the same configuration after the same entries.

use std::collections::BTreeMap;

use hcube_broker::{Peer, Status};
use hcube_core::conf::ConfState;
use hcube_core::ids::ShardId;

use super::check;
use super::committed::CommittedEntries;
use crate::machine::Machine;

/// All observed configurations.
#[derive(Default)]
pub(crate) struct Configurations {
    seen: BTreeMap<(ShardId, u64), ConfState>,
    /// Highest committed index when each configuration was first observed. Entries up to it may have been committed
    /// under the previous configuration.
    before: BTreeMap<(ShardId, u64), u64>,
    pub changes: u64,
    pub joint: u64,
}

impl Configurations {
    pub fn check(&mut self, committed: &CommittedEntries, machine: &Machine, peer: &Peer, status: &Status) {
        for (shard, state) in &status.shards {
            let Some(conf) = peer.conf(*shard) else { continue };
            // A new replica has no configuration before its first snapshot.
            if conf.voters.is_empty() {
                continue;
            }
            let index = committed.conf_index(*shard, state.indexes.applied);
            match self.seen.get(&(*shard, index)) {
                Some(first) => check!(
                    "replicas have the same configurations",
                    same(first, conf),
                    "shard {shard} is {first:?} and {conf:?} on machine {} after entry {index}",
                    machine.incarnation
                ),
                None => {
                    self.changes += u64::from(index > 0);
                    self.joint += u64::from(!conf.voters_outgoing.is_empty());
                    self.seen.insert((*shard, index), conf.clone());
                    self.before.insert((*shard, index), committed.last(*shard));
                }
            }
        }
    }

    /// Whether an entry was certainly committed under the configuration made by the entry `made_by`. A configuration
    /// takes effect when it is applied, so entries after it may have been committed together with it.
    pub fn committed_under(&self, shard: ShardId, made_by: u64, index: u64) -> bool {
        self.before.get(&(shard, made_by)).is_some_and(|before| index > *before)
    }

    /// The newest configuration that any replica has applied.
    pub fn newest(&self, shard: ShardId) -> Option<&ConfState> {
        self.seen.range((shard, 0)..=(shard, u64::MAX)).next_back().map(|(_, conf)| conf)
    }
}

/// Compares only the voters. A snapshot lists its receiver as a learner before the entry that adds it, so learners
/// are compared at the end of the run.
fn same(one: &ConfState, other: &ConfState) -> bool {
    let votes = |conf: &ConfState| {
        let ConfState { voters, voters_outgoing, learners_next, .. } = conf.clone();
        (voters, voters_outgoing, learners_next)
    };
    votes(one) == votes(other)
}
