//! A view of the hypercube in the types of the API.

use hcube_api::Problem;
use hcube_api::cluster::{Cluster, DataLoss, Group, MemberSummary, SlotPlacement, SlotState};
use hcube_core::ids::ShardId;
use hcube_metadata::Placement;
use hcube_metadata::rebalancer::lacks_majority;

use super::cluster_view::ClusterView;
use super::member_status::MemberStates;
use super::plan_cache::PlanCache;

pub(crate) async fn describe(plans: &PlanCache, view: &ClusterView) -> Result<Cluster, Problem> {
    let plan = plans.plan(&view.meta).await?;
    let (meta, cube, states) = (&view.meta, view.meta.cube(), MemberStates::new(view));
    let member = |member: &hcube_metadata::Member| MemberSummary {
        label: view.label(member.vertex),
        vertex: member.vertex,
        node_id: member.node,
        state: states.state(member),
        client_address: member.client_address.clone(),
        zone: member.zone.clone(),
    };
    Ok(Cluster {
        cluster_id: meta.cluster,
        reported_by: view.label(view.status.vertex),
        version: env!("CARGO_PKG_VERSION").into(),
        peers: cube.peers(),
        dimension: view.dimension,
        replication: meta.replication,
        epoch: meta.epoch,
        feature_level: meta.feature_level,
        members: states.members().into_iter().map(member).collect(),
        edges: cube.edges().map(|(high, low)| [view.label(low), view.label(high)]).collect(),
        metadata: shard(view, ShardId::META, &meta.metadata),
        slots: view.slots().filter_map(|(id, placement)| slot(&states, view, id, placement)).collect(),
        rebalance: plan.rebalance(),
        losses: meta.losses.iter().map(loss_body).collect(),
    })
}

fn shard(view: &ClusterView, id: ShardId, placement: &Placement) -> Group {
    let leader = view.leader(id).and_then(|node| view.label_of(node));
    Group { leader, replicas: view.replicas(placement) }
}

fn slot(
    states: &MemberStates<'_>,
    view: &ClusterView,
    id: ShardId,
    placement: &Placement,
) -> Option<SlotPlacement> {
    let Group { leader, replicas } = shard(view, id, placement);
    let arriving = view.status.arriving.get(&id).into_iter().flatten().copied();
    Some(SlotPlacement {
        slot: id.slot()?,
        leader,
        replicas,
        state: if placement.settled { SlotState::Settled } else { SlotState::Moving },
        // The status may be older than the placement, so nodes that are no longer replicas are left out.
        arriving: view.labels(arriving.filter(|node| placement.replicas().any(|r| r.node == *node))),
        leaving: view.labels(placement.leaving.iter().map(|replica| replica.node)),
        majority_lost: lacks_majority(&view.meta, placement),
        majority_down: states.majority_down(id, placement),
        readers: view.labels(placement.learners.iter().map(|replica| replica.node)),
    })
}

/// Converts a data loss for a response.
pub(crate) fn loss_body(loss: &hcube_metadata::Loss) -> DataLoss {
    let hcube_metadata::Loss { shard, epoch, survivor } = *loss;
    DataLoss { slot: shard.slot(), epoch, survivor }
}
