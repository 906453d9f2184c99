//! Removes peers from the highest vertex down: drain, wait until the clients have moved, verify the identity, remove, delete the
//! pod, delete the volume.

use hcube_api::admin::MemberStatus;
use hcube_api::cluster::MemberState;
use hcube_core::feature;
use hcube_core::ids::ClusterId;
use hcube_core::limits::DRAINS_MAX;

use super::{PlanAction, PlanInput, ReconcilePlan, Severity, drain_guard, pod_count};
use crate::count::counted;
use crate::observe::state::{IdentityReply, ObservedCluster};

pub(super) fn plan(
    input: PlanInput<'_>,
    cluster: ClusterId,
    view: &ObservedCluster,
    plan: &mut ReconcilePlan,
) {
    cancel_drains(input, view, plan);
    drain_and_remove(input, cluster, view, plan);
    repeat_removals(input, view, plan);
    delete_retired_claims(input, view, plan);
    delete_unused_claims(input, view, plan);
    await_deleted_claims(input, view, plan);
}

fn is_leaving(member: &MemberStatus) -> bool {
    member.state == MemberState::Leaving
}

/// Cancels the drains of members that the spec includes again.
fn cancel_drains(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    let desired = view.members.members.iter().filter(|member| member.vertex.0 < input.spec.replicas);
    if let Some(member) = desired.filter(|member| is_leaving(member)).max_by_key(|member| member.vertex) {
        plan.act(PlanAction::CancelDrain { ordinal: member.vertex.0, node: member.node_id });
    }
}

/// Drains surplus members. Removes the highest one once it is empty and its clients have moved.
fn drain_and_remove(
    input: PlanInput<'_>,
    cluster: ClusterId,
    view: &ObservedCluster,
    plan: &mut ReconcilePlan,
) {
    let highest = view.peers().saturating_sub(1);
    let at_once = if view.cluster.feature_level < feature::TIERING { DRAINS_MAX } else { usize::MAX };
    let blocker = drain_guard::blocker(input, view);
    for ordinal in (input.spec.replicas..view.peers()).rev().take(at_once) {
        let Some(member) = view.member_at(ordinal) else { continue };
        let node = member.node_id;
        // The repeated removal of a predecessor would succeed, and mark the claim of the present member as retired.
        if pod_count::unlisted_members(input, view).any(|known| known.vertex == ordinal) {
            let message = format!("waiting for a peer that knows the present node of {}", input.pod(ordinal));
            return plan.wait("MembersOutdated", message);
        }
        if !is_leaving(member) {
            if let Some((reason, message)) = blocker {
                return plan.wait(reason, message);
            }
            plan.act(PlanAction::Drain { ordinal, node });
            continue;
        }
        if ordinal == highest && member.held == 0 {
            if may_have_clients(input, ordinal) {
                let message = format!("the clients of {} are moving to other peers", input.pod(ordinal));
                plan.notify(Severity::Draining, "MovingClients", message);
                continue;
            }
            match verify_identity(input, cluster, member) {
                Ok(()) => {
                    let claim = input.observed.claims.get(&ordinal).map(|claim| claim.uid.clone());
                    plan.act(PlanAction::Remove { ordinal, node, claim });
                }
                Err(message) => plan.stall("IdentityMismatch", message),
            }
            continue;
        }
        let pod = input.pod(ordinal);
        match &member.drain_blocker {
            Some(reason) => {
                plan.notify(Severity::Draining, "DrainBlocked", format!("cannot drain {pod} now: {reason}"))
            }
            None => {
                let left = counted(member.held, "replica is left", "replicas are left");
                plan.notify(Severity::Draining, "Draining", format!("draining {pod} (node {node}): {left}"));
            }
        }
    }
}

/// Whether the Service still sends clients to a drained peer. Once removed, the peer could only refuse them. It reports that it
/// is not ready, and Kubernetes then takes it out of the Service. Older peers stay ready until they are removed.
fn may_have_clients(input: PlanInput<'_>, ordinal: u16) -> bool {
    input.observed.is_ready(ordinal)
        && input.observed.identity(ordinal).is_some_and(|identity| identity.ready.is_some())
}

/// Checks that the pod is the node to remove. An unreachable pod passes, because the drained node holds no replica.
fn verify_identity(input: PlanInput<'_>, cluster: ClusterId, member: &MemberStatus) -> Result<(), String> {
    let ordinal = member.vertex.0;
    let Some(IdentityReply::Received(identity)) = input.observed.identities.get(&ordinal) else {
        return Ok(());
    };
    let is_member = identity.incarnation == member.incarnation
        && identity.cluster_id == Some(cluster)
        && identity.node_id == Some(member.node_id);
    if is_member {
        return Ok(());
    }
    Err(format!(
        "cannot remove node {}: {} runs with the volume of another node; bind the claim {} to its own volume again",
        member.node_id,
        input.pod(ordinal),
        input.names.claim(ordinal)
    ))
}

/// Repeats the removal for pods above the member list, which may be stale. The removal is idempotent and confirms that
/// the peer has left.
fn repeat_removals(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    for (ordinal, node) in pod_count::possible_members(input, view) {
        if ordinal >= input.spec.replicas {
            let claim = input.observed.claims.get(&ordinal).map(|claim| claim.uid.clone());
            plan.act(PlanAction::Remove { ordinal, node, claim });
        }
    }
}

/// Deletes the claims of removed members after their pods are gone.
fn delete_retired_claims(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    for (&ordinal, claim) in &input.observed.claims {
        let Some(node) = claim.retired else { continue };
        if ordinal < view.peers() || input.observed.pods.contains_key(&ordinal) || claim.terminating {
            continue;
        }
        if pod_count::deletes_claims(input) {
            let why = "its peer was removed from the hypercube";
            plan.act(PlanAction::DeleteClaim { ordinal, uid: claim.uid.clone(), why });
        } else if ordinal < input.spec.replicas {
            let claim = input.names.claim(ordinal);
            plan.stall(
                "VolumeRetained",
                format!(
                    "{} cannot join with the volume of the removed node {node}, which storage.whenScaled retained; \
                     delete it with {}",
                    input.pod(ordinal),
                    input.kubectl(&format!("delete pvc {claim}"))
                ),
            );
        }
    }
}

/// Deletes the claims of pods that never became members, because the spec was scaled down again before they joined.
fn delete_unused_claims(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    let end = plan.replicas.max(view.peers()).max(input.spec.replicas);
    if !pod_count::deletes_claims(input) {
        return;
    }
    for (&ordinal, claim) in input.observed.claims.range(end..) {
        let was_member = claim.joined
            || claim.retired.is_some()
            || pod_count::possible_member(input, view, ordinal).is_some();
        if !was_member && !claim.terminating && !input.observed.pods.contains_key(&ordinal) {
            let why = "its pod never joined the hypercube";
            plan.act(PlanAction::DeleteClaim { ordinal, uid: claim.uid.clone(), why });
        }
    }
}

/// Scaling down is complete when the volumes of the removed peers are deleted.
fn await_deleted_claims(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    let end = view.peers().max(input.spec.replicas);
    if let Some((&ordinal, _)) = input.observed.claims.range(end..).find(|(_, claim)| claim.terminating) {
        let message = format!("waiting for the deletion of the volume of {}", input.pod(ordinal));
        plan.wait("VolumeTerminating", message);
    }
}
