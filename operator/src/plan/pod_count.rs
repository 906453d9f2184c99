//! Plans the number of pods. A pod is only removed after its peer has left the cluster.

use hcube_core::ids::NodeId;
use hcube_crd::hypercube::WhenScaled;

use super::directories::{self, Relation};
use super::{BootstrapPhase, PlanInput};
use crate::observe::state::{IdentityReply, ObservedCluster};

pub(super) fn replicas(input: PlanInput<'_>) -> u16 {
    let desired = input.spec.replicas;
    let present = input.observed.stateful_set.as_ref().map(|set| set.replicas);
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
            let needed = desired.max(view.peers()).max(possible_members_end(input, view));
            retired_claim(input, view).map_or(needed, |ordinal| needed.min(ordinal))
        }
        // Without a view the members are unknown, so no pod is removed.
        (BootstrapPhase::Done(_), None) => {
            let known = input.status.members.iter().map(|member| member.vertex + 1).max().unwrap_or(0);
            present.unwrap_or_else(|| input.observed.claims_end()).max(known).max(desired)
        }
    }
}

/// Returns one more than the highest ordinal that may still be a member, although the view does not list it.
fn possible_members_end(input: PlanInput<'_>, view: &ObservedCluster) -> u16 {
    let surplus = input.observed.pods.keys().copied().filter(|&ordinal| ordinal >= view.peers());
    let possible = surplus.filter(|&ordinal| possible_member(input, view, ordinal).is_some());
    possible.map(|ordinal| ordinal + 1).max().unwrap_or(0)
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
