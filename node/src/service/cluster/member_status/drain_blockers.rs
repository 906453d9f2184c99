//! Explains why the drain of a member makes no progress.

use std::collections::BTreeSet;

use hcube_core::ids::{NodeId, ShardId, Slot};
use hcube_metadata::Placement;

use super::MemberStates;
use crate::service::cluster::plan_cache::CachedPlan;

/// Longer lists of slots are abbreviated.
const SLOTS_LISTED_MAX: usize = 8;

impl MemberStates<'_> {
    /// The reason why a node's replicas cannot move away. `None` while they move or wait for a free transfer.
    pub(crate) fn drain_blocker(&self, node: NodeId, plan: &CachedPlan) -> Option<String> {
        let meta = &self.view.meta;
        let hosted = || self.view.slots().filter(|(_, placement)| Self::holds_replica(placement, node));
        let is_assigned = |placement: &Placement| placement.replicas().any(|replica| replica.node == node);
        if meta.paused && hosted().any(|(_, placement)| is_assigned(placement)) {
            return Some("moves are paused: resume them".into());
        }
        let target = match &plan.target {
            Ok(target) => target,
            Err(error) => return Some(format!("no placement without this node: {error}")),
        };
        let stays = |shard: ShardId| {
            let slot = shard.slot().map_or(usize::MAX, |Slot(slot)| slot.into());
            target.slots.get(slot).is_some_and(|assignment| assignment.replicas.contains(&node))
        };
        let stuck: Vec<ShardId> = hosted().map(|(shard, _)| shard).filter(|shard| stays(*shard)).collect();
        if !stuck.is_empty() {
            let (slots, replication) = (format_shards(&stuck), meta.replication);
            return Some(format!(
                "too few other peers for {replication} replicas of {slots}: add peers or lower the replication"
            ));
        }
        self.unreachable_peers(node)
    }

    /// The shards of a node that wait for peers which are down, and these peers.
    fn unreachable_peers(&self, node: NodeId) -> Option<String> {
        let meta = &self.view.meta;
        // The metadata shard blocks a drain while the node votes in it, or while a change of its voters is unfinished.
        let is_relevant = |(shard, placement): &(ShardId, &Placement)| match shard.slot() {
            Some(_) => Self::holds_replica(placement, node),
            None => placement.votes(node) || !placement.settled,
        };
        let (mut shards, mut down) = (Vec::new(), BTreeSet::new());
        for (shard, placement) in meta.shards().filter(is_relevant) {
            let missing = self.missing_peers(shard, placement);
            if !missing.is_empty() {
                shards.push(shard);
                down.extend(missing);
            }
        }
        let name = |node: &NodeId| match self.view.label_of(*node) {
            Some(label) => format!("{label} (node {node})"),
            None => format!("node {node}"),
        };
        let peers: Vec<String> = down.iter().map(name).collect();
        let blocker = || {
            format!("{} cannot move until these peers are up: {}", format_shards(&shards), peers.join(", "))
        };
        (!shards.is_empty()).then(blocker)
    }

    /// The peers that are down and that a shard needs to change its replicas.
    fn missing_peers(&self, shard: ShardId, placement: &Placement) -> Vec<NodeId> {
        let is_down = |node: &NodeId| self.is_up(*node) == Some(false);
        let arriving = self.view.status.arriving.get(&shard);
        let voters = self.current_voters(shard, placement);
        let down: Vec<NodeId> = voters.iter().copied().filter(is_down).collect();
        if !down.is_empty() && down.len() * 2 >= voters.len() {
            return down;
        }
        if placement.settled {
            return Vec::new();
        }
        // New voters must catch up before the shard can change its configuration.
        let is_needed = |node: &NodeId| arriving.is_none_or(|arriving| arriving.contains(node));
        placement.voting_nodes().filter(is_needed).filter(is_down).collect()
    }
}

/// Formats shards for people: `slots 3, 5`, or `the metadata`.
pub(crate) fn format_shards(shards: &[ShardId]) -> String {
    let slots: Vec<String> = shards.iter().filter_map(|shard| Some(shard.slot()?.to_string())).collect();
    let more = slots.len().saturating_sub(SLOTS_LISTED_MAX);
    let mut text = match slots.len() {
        0 => String::new(),
        1 => format!("slot {}", slots[0]),
        _ => format!("slots {}", slots[..slots.len() - more].join(", ")),
    };
    if more > 0 {
        text += &format!(" and {more} more");
    }
    match (shards.len() > slots.len(), slots.is_empty()) {
        (true, true) => "the metadata".into(),
        (true, false) => text + " and the metadata",
        (false, _) => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_of_shards_are_abbreviated() {
        let slots = |slots: &[u16]| slots.iter().map(|slot| Slot(*slot).into()).collect::<Vec<ShardId>>();
        assert_eq!(format_shards(&slots(&[3])), "slot 3");
        assert_eq!(format_shards(&slots(&[3, 5])), "slots 3, 5");
        let ten = slots(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
        assert_eq!(format_shards(&ten), "slots 0, 1, 2, 3, 4, 5, 6, 7 and 2 more");
        assert_eq!(format_shards(&[ShardId::META]), "the metadata");
        assert_eq!(format_shards(&[slots(&[3]), vec![ShardId::META]].concat()), "slot 3 and the metadata");
    }
}
