//! The status of a Hypercube.

mod archive;
mod conditions;
mod patch;
mod previous_ca;

use std::collections::BTreeMap;

use hcube_api::admin::MemberStatus;
use hcube_api::cluster::MemberState;
use hcube_crd::hypercube::{HypercubeMember, HypercubeMemberState, RotationStatus, SlotsStatus};
use hcube_crd::{Amount, HypercubeStatus};

pub(crate) use archive::archiving;
pub(crate) use conditions::{conditions, paused_conditions};
pub(crate) use patch::{apply_status, patch, patch_stalled};
pub(crate) use previous_ca::previous_ca;

use crate::observe::ObservedCluster;
use crate::plan::{PlanInput, feature_level, pod_count};
use crate::secrets::HypercubeSecrets;

/// The status fields about the bootstrap. They cannot be derived from the observed state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct BootstrapRecord {
    pub cluster_id: Option<String>,
    pub bootstrap_peers: Option<u16>,
    pub bootstrapped: bool,
}

impl BootstrapRecord {
    pub(crate) fn from_status(status: &HypercubeStatus) -> Self {
        Self {
            cluster_id: status.cluster_id.clone(),
            bootstrap_peers: status.bootstrap_peers,
            bootstrapped: status.bootstrapped,
        }
    }
}

/// Returns the status without conditions and topics. Fields that come from the peers keep their value while no peer
/// responds.
pub(crate) fn compute(
    input: PlanInput<'_>,
    record: BootstrapRecord,
    secrets: &HypercubeSecrets,
    generation: Option<i64>,
) -> HypercubeStatus {
    let before = input.status;
    let view = input.observed.view.as_ref();
    let view = view.filter(|view| record.cluster_id == Some(view.members.cluster_id.to_string()));
    let mut status = HypercubeStatus {
        observed_generation: generation,
        selector: Some(input.names.selector_text()),
        cluster_id: record.cluster_id,
        bootstrap_peers: record.bootstrap_peers,
        bootstrapped: record.bootstrapped,
        feature_level: feature_level::current(input),
        storage_size: storage_size(input).or_else(|| before.storage_size.clone()),
        secret_rotation: Some(RotationStatus {
            number: secrets.rotation,
            step: secrets.step.as_str().to_owned(),
        }),
        ..before.clone()
    };
    if let Some(view) = view {
        status.dimension = Some(view.cluster.dimension);
        status.replication_factor = Some(view.cluster.replication);
        status.members = members(input, view);
        status.slots = Some(slots(view));
        if let Some(overview) = &view.archive {
            status.archive = archive::restore_points(overview);
        }
        let last_move = view.balancing.as_ref().and_then(|balancing| balancing.moves.last());
        status.moves_by_load = last_move.map(|change| change.number).max(before.moves_by_load);
    } else {
        for member in &mut status.members {
            if !input.observed.is_ready(member.vertex) {
                member.state = HypercubeMemberState::Down;
            }
        }
    }
    let peers = if input.is_stopped() { input.observed.pods.len() } else { status.members.len() };
    status.replicas = i32::try_from(peers).unwrap_or(i32::MAX);
    status
}

/// Returns the largest requested volume size, including the volumes of removed peers that still exist.
fn storage_size(input: PlanInput<'_>) -> Option<Amount> {
    let sizes = input.observed.claims.values().map(|claim| &claim.requested);
    sizes.filter(|size| size.units().is_some()).max_by_key(|size| size.units()).cloned()
}

pub(crate) fn members(input: PlanInput<'_>, view: &ObservedCluster) -> Vec<HypercubeMember> {
    let convert = |member: &MemberStatus| {
        let vertex = member.vertex.0;
        HypercubeMember {
            label: member.label.to_string(),
            vertex,
            node_id: member.node_id.0,
            pod: input.names.pod(vertex),
            zone: member.zone.clone(),
            state: member_state(input, member),
            replicas: member.replicas,
        }
    };
    let listed = view.members.members.iter().map(convert);
    let all = listed.chain(pod_count::unlisted_members(input, view).cloned());
    let by_vertex: BTreeMap<u16, HypercubeMember> = all.map(|member| (member.vertex, member)).collect();
    by_vertex.into_values().collect()
}

fn member_state(input: PlanInput<'_>, member: &MemberStatus) -> HypercubeMemberState {
    let vertex = member.vertex.0;
    let has_responded = input.observed.identity(vertex).is_some();
    let before = input.status.members.iter().find(|before| before.node_id == member.node_id.0);
    match (member.state, before) {
        (MemberState::Leaving, _) => HypercubeMemberState::Leaving,
        (MemberState::Joining, _) => HypercubeMemberState::Joining,
        // The reporting peer may have no connection to a pod that is ready and responds to the operator.
        _ if input.observed.is_ready(vertex) && has_responded => HypercubeMemberState::Up,
        // A new peer is ready shortly after it has received its first replicas.
        (_, Some(before)) if before.state == HypercubeMemberState::Joining => HypercubeMemberState::Joining,
        (_, None) if has_responded || member.replicas == member.arriving => HypercubeMemberState::Joining,
        _ => HypercubeMemberState::Down,
    }
}

fn slots(view: &ObservedCluster) -> SlotsStatus {
    let rebalance = view.cluster.rebalance;
    SlotsStatus {
        total: u32::try_from(view.cluster.slots.len()).unwrap_or(u32::MAX),
        under_replicated: rebalance.under_replicated,
        moving: rebalance.moving + rebalance.waiting,
    }
}
