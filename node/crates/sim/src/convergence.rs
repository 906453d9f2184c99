//! Checks that the cluster converges after the faults: no operation is in progress, and all replicas match the target
//! placement.

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Meta;
use hcube_metadata::placement::NodeStatus;
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer, replication};

use crate::machine::NEW_LEVEL;
use crate::simulation::Simulation;

/// The newest record of a slot may be this far ahead of the clocks: they run at different speeds, and peers only correct
/// more than a minute.
const AHEAD_MS_MAX: u64 = 90_000;

/// The remaining differences from the target state.
pub(crate) fn differences(sim: &Simulation) -> Vec<String> {
    let meta = sim.newest_meta();
    let mut open = Vec::new();
    let leaving = meta.members.values().filter(|member| member.status != NodeStatus::Active);
    open.extend(leaving.map(|member| format!("node {} is {:?}", member.node, member.status)));
    open.extend(meta.lost.keys().map(|node| format!("replaced node {node} is still listed")));
    // With edges only, the metadata leader is not connected to all members, so it cannot raise the level.
    if meta.feature_level != NEW_LEVEL && !sim.edges_only {
        open.push(format!("the feature level is {}", meta.feature_level));
    }
    if meta.paused {
        open.push("moves are paused".to_owned());
    }
    for (shard, placement) in meta.shards() {
        if !placement.settled || !placement.leaving.is_empty() {
            open.push(format!("shard {shard} is not settled: {placement:?}"));
        }
        let wanted = usize::from(replication(meta));
        if shard != ShardId::META && placement.voters.len() != wanted {
            open.push(format!("shard {shard} has {} of {wanted} voters", placement.voters.len()));
        }
        open.extend(leader(sim, shard));
    }
    match Rebalancer::default().next(meta, MoveLimits::default()) {
        Ok(changes) if changes.is_empty() => {}
        Ok(changes) => open.push(format!("the rebalancer proposes {changes:?}")),
        Err(error) => open.push(error.to_string()),
    }
    if meta.feature_level >= feature::TIME_CORRECTIONS {
        open.extend(sim.running_members().into_iter().filter_map(|at| times(sim, at)));
    }
    for node in meta.members.keys() {
        open.extend(holdings(sim, *node, meta));
    }
    open
}

/// Every shard has a leader.
fn leader(sim: &Simulation, shard: ShardId) -> Option<String> {
    let leads =
        |at: usize| sim.machines[at].peer().and_then(|peer| peer.role(shard)).is_some_and(|role| role.leads);
    let led = sim.running_members().into_iter().any(leads);
    (!led).then(|| format!("shard {shard} has no leader"))
}

/// The clocks are right again, so the newest record of a slot is not from the future.
fn times(sim: &Simulation, at: usize) -> Option<String> {
    let status = sim.machines[at].peer()?.status();
    let ahead_ms = status.slots_ahead_ms;
    (ahead_ms > AHEAD_MS_MAX).then(|| format!("a slot of node {} is {ahead_ms} ms ahead", status.node))
}

/// A member has exactly the replicas that are placed on it.
fn holdings(sim: &Simulation, node: NodeId, meta: &Meta) -> Vec<String> {
    let Some(at) = sim.machine_of_node(node) else { return vec![format!("node {node} has no machine")] };
    let Some(peer) = sim.machines[at].peer() else { return vec![format!("node {node} is down")] };
    if sim.machines[at].is_injured {
        return vec![format!("node {node} is not repaired: {:?}", peer.status().damage)];
    }
    if peer.meta().epoch != meta.epoch {
        return vec![format!(
            "node {node} has metadata epoch {} instead of {}",
            peer.meta().epoch,
            meta.epoch
        )];
    }
    let addresses = &meta.members[&node];
    let current = [sim.machines[at].address("peer"), sim.machines[at].address("client")];
    let listed = [&addresses.peer_address, &addresses.client_address];
    // With edges only, the level may be too old for a change of addresses.
    if listed != current.each_ref() && meta.feature_level >= feature::ADDRESSES {
        return vec![format!("node {node} is listed with {listed:?} instead of {current:?}")];
    }
    let (rules, acknowledged) = (peer.meta().access.version, sim.invariants.access.version);
    if rules < acknowledged {
        return vec![format!("node {node} has access rules {rules} instead of {acknowledged}")];
    }
    let conf_differs = |(shard, placement): (ShardId, &hcube_metadata::Placement)| {
        let conf = peer.conf(shard).filter(|conf| **conf != placement.conf())?;
        Some(format!("node {node} has {conf:?} for shard {shard} instead of {:?}", placement.conf()))
    };
    let differs = |(shard, placement): (ShardId, &hcube_metadata::Placement)| {
        let (holds, wanted) = (peer.replica(shard), placement.replica_on(node));
        (holds != wanted)
            .then(|| format!("node {node} has replica {holds:?} of shard {shard} instead of {wanted:?}"))
    };
    meta.shards().filter_map(differs).chain(meta.shards().filter_map(conf_differs)).collect()
}
