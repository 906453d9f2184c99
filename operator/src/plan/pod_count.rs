//! Plans the number of pods. Unless all stop, a pod is only removed after its peer has left the cluster.

use std::collections::BTreeSet;

use hcube_core::ids::NodeId;
use hcube_crd::hypercube::{HypercubeMember, WhenScaled};

use super::directories::{self, Relation};
use super::{BootstrapPhase, PlanInput, ReconcilePlan};
use crate::observe::state::{IdentityReply, ObservedCluster};

pub(super) fn replicas(input: PlanInput<'_>) -> u16 {
    let desired = input.spec.replicas;
    if input.is_stopped() {
        return 0;
    }
    // After a stop, all members start again. Surplus ones are then drained.
    let present = input.observed.stateful_set.as_ref().map(|set| set.replicas).filter(|pods| *pods > 0);
    let phase = input.phase();
    let view = match phase {
        BootstrapPhase::Done(cluster) => input.view(cluster),
        BootstrapPhase::New | BootstrapPhase::InProgress(_) => None,
    };
    match (phase, view) {
        // Retained volumes may hold a cluster with more peers than the spec.
        (BootstrapPhase::New, _) => desired.max(input.observed.claims_end()),
        (BootstrapPhase::InProgress(_), _) => {
            desired.max(input.status.bootstrap_peers.unwrap_or(0)).max(present.unwrap_or(0))
        }
        (BootstrapPhase::Done(_), Some(view)) => {
            let possible = possible_members(input, view).last().map_or(0, |(ordinal, _)| ordinal + 1);
            let kept = present.filter(|_| !input.observed.has_ready_reporter(view)).unwrap_or(0);
            let needed = desired.max(view.peers()).max(possible).max(kept);
            retired_claim(input, view).map_or(needed, |ordinal| needed.min(ordinal))
        }
        // Without a view the members are unknown, so no pod is removed.
        (BootstrapPhase::Done(_), None) => {
            let known = input.status.members.iter().map(|member| member.vertex + 1).max().unwrap_or(0);
            present.unwrap_or_else(|| input.observed.claims_end()).max(known).max(desired)
        }
    }
}

/// Reports that others have scaled the StatefulSet. The operator undoes that.
pub(super) fn report_manual_scaling(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    let Some(set) = &input.observed.stateful_set else { return };
    let Some(applied) = set.applied_replicas.filter(|applied| *applied != set.replicas) else { return };
    let (name, pods, replication) = (&input.names.name, set.replicas, input.spec.replication_factor);
    let replicas = if pods == 0 { 0 } else { pods.max(replication.into()) };
    let scale = input.kubectl(&format!("scale hypercube/{name} --replicas={replicas}"));
    let advice = match pods {
        0 => "to stop all pods".to_owned(),
        _ if pods < replication.into() => {
            format!("replicationFactor {replication} needs as many peers. To change their number")
        }
        _ => "to change the number of peers".to_owned(),
    };
    let message = format!(
        "StatefulSet {} was scaled from {applied} to {pods}, but the Hypercube decides on its pods; {advice}, use {scale}",
        input.names.stateful_set()
    );
    plan.warn("StatefulSetScaled", message);
}

/// Returns the ordinals above the view that may still be members, in ascending order and with their nodes.
pub(super) fn possible_members(input: PlanInput<'_>, view: &ObservedCluster) -> Vec<(u16, NodeId)> {
    let observed = input.observed;
    let ordinals: BTreeSet<u16> = observed.pods.keys().chain(observed.claims.keys()).copied().collect();
    let surplus = ordinals.range(view.peers()..);
    surplus.filter_map(|&ordinal| Some((ordinal, possible_member(input, view, ordinal)?))).collect()
}

/// Returns the members of the status that the view lacks, or has a predecessor of, while nothing proves that they have left. The
/// view of a peer whose disk returned from a snapshot must not erase them.
pub(crate) fn unlisted_members<'i>(
    input: PlanInput<'i>,
    view: &ObservedCluster,
) -> impl Iterator<Item = &'i HypercubeMember> {
    input.status.members.iter().filter(move |member| {
        let (ordinal, node) = (member.vertex, NodeId(member.node_id));
        view.member_at(ordinal).is_none_or(|listed| listed.node_id < node)
            && input.observed.claims.contains_key(&ordinal)
            && possible_member(input, view, ordinal) == Some(node)
    })
}

/// Returns the node of a pod that the view does not list, unless its claim proves that the node was removed. The view
/// may be outdated.
pub(super) fn possible_member(input: PlanInput<'_>, view: &ObservedCluster, ordinal: u16) -> Option<NodeId> {
    let retired = input.observed.claims.get(&ordinal).and_then(|claim| claim.retired);
    match input.observed.identities.get(&ordinal) {
        Some(IdentityReply::Received(identity)) => {
            let relation = directories::of(input, ordinal)?.relation(input, view.members.cluster_id);
            let is_ours = matches!(relation, Relation::Own | Relation::Removed);
            identity.node_id.filter(|node| is_ours && retired != Some(*node))
        }
        Some(IdentityReply::Failed(_)) | None if retired.is_some() => None,
        Some(IdentityReply::Failed(_)) | None => {
            let member = input.status.members.iter().find(|member| member.vertex == ordinal)?;
            Some(NodeId(member.node_id))
        }
    }
}

/// Returns the lowest ordinal with the claim of a removed member. No pod may start there until the claim is deleted.
pub(super) fn retired_claim(input: PlanInput<'_>, view: &ObservedCluster) -> Option<u16> {
    let claims = input.observed.claims.iter().filter(|(ordinal, _)| **ordinal >= view.peers());
    claims.filter(|(_, claim)| claim.retired.is_some()).map(|(ordinal, _)| *ordinal).min()
}

/// Whether the operator deletes the volumes of removed peers.
pub(super) fn deletes_claims(input: PlanInput<'_>) -> bool {
    input.spec.storage.when_scaled == WhenScaled::Delete
}
