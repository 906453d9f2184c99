//! Each shard has at most one leader per term.

use std::collections::BTreeMap;

use hcube_broker::Peer;
use hcube_core::ids::{Incarnation, ShardId};

use super::check;
use crate::machine::Machine;

/// The leader of each shard and term.
#[derive(Default)]
pub(crate) struct Leaders {
    seen: BTreeMap<(ShardId, u64), Incarnation>,
    pub elections: u64,
}

impl Leaders {
    pub fn check(&mut self, machine: &Machine, peer: &Peer) {
        let shards = peer.meta().shards().map(|(shard, _)| shard);
        let roles: Vec<_> = shards.filter_map(|shard| peer.role(shard)).filter(|role| role.leads).collect();
        for role in roles {
            let elections = &mut self.elections;
            let leader = *self.seen.entry((role.shard, role.term)).or_insert_with(|| {
                *elections += 1;
                machine.incarnation
            });
            check!(
                "one leader per term",
                leader == machine.incarnation,
                "incarnations {leader} and {} lead shard {} in term {}",
                machine.incarnation,
                role.shard,
                role.term
            );
        }
    }
}
