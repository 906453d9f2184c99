//! Replaces members whose volumes were lost, and checks the settings that are fixed at the bootstrap.

use hcube_api::admin::{MemberStatus, PeerIdentity};
use hcube_core::ids::ClusterId;

use super::{PlanAction, PlanInput, ReconcilePlan, Severity, data_loss};
use crate::observe::state::ObservedCluster;

pub(super) fn plan(
    input: PlanInput<'_>,
    cluster: ClusterId,
    view: &ObservedCluster,
    plan: &mut ReconcilePlan,
) {
    let mut lost = Vec::new();
    for member in &view.members.members {
        let ordinal = member.vertex.0;
        let Some(identity) = input.observed.identity(ordinal) else { continue };
        match check_volume(identity, member, cluster) {
            VolumeCheck::Own => {}
            VolumeCheck::Empty => lost.push(member),
            VolumeCheck::Foreign(owner) => plan.stall(
                "VolumeMismatch",
                format!(
                    "the volume of {} belongs to {owner}, not to node {}; bind the claim {} to its own volume again, \
                     or delete the claim to replace the node",
                    input.pod(ordinal),
                    member.node_id,
                    input.names.claim(ordinal)
                ),
            ),
        }
    }
    if !data_loss::is_metadata_lost(input, view, &lost, plan) {
        lost.into_iter().for_each(|member| replace(input, member, plan));
    }
    check_cluster_settings(input, view, plan);
}

/// Adds the peer with the empty volume as the successor of the lost node.
fn replace(input: PlanInput<'_>, member: &MemberStatus, plan: &mut ReconcilePlan) {
    let ordinal = member.vertex.0;
    let Some(identity) = input.observed.identity(ordinal) else { return };
    let node = member.node_id;
    let message = format!(
        "the volume of {} is empty; the pod replaces node {node} and copies its replicas from other peers",
        input.pod(ordinal)
    );
    plan.notify(Severity::Degraded, "VolumeLost", message);
    let (incarnation, zone) = (identity.incarnation, input.zone(ordinal));
    plan.act(PlanAction::Add { ordinal, incarnation, zone, replaces: Some(node) });
}

enum VolumeCheck {
    /// The volume belongs to the member.
    Own,
    Empty,
    /// The volume belongs to this other node or cluster.
    Foreign(String),
}

fn check_volume(identity: &PeerIdentity, member: &MemberStatus, cluster: ClusterId) -> VolumeCheck {
    if identity.incarnation == member.incarnation {
        return VolumeCheck::Own;
    }
    match (identity.cluster_id, identity.node_id) {
        (None, _) => VolumeCheck::Empty,
        // Two pods have swapped their volumes.
        (Some(other), Some(node))
            if other == cluster && identity.vertex.is_some_and(|own| own != member.vertex) =>
        {
            VolumeCheck::Foreign(format!("node {node} at another vertex"))
        }
        (Some(other), _) if other != cluster => VolumeCheck::Foreign(format!("hypercube {other}")),
        // The view may be older than the replacement of this node.
        (Some(_), Some(node)) if node > member.node_id => VolumeCheck::Own,
        (Some(_), node) => VolumeCheck::Foreign(
            node.map_or_else(|| "an unknown node".into(), |node| format!("the removed node {node}")),
        ),
    }
}

/// Applies the replication factor and balancing by load. Reports a changed number of slots, which is fixed at the bootstrap.
fn check_cluster_settings(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    let replication = input.spec.replication_factor;
    if view.cluster.replication != replication {
        plan.act(PlanAction::SetReplication { replication });
    }
    let enabled = input.spec.balance_by_load.unwrap_or(true);
    if view.balancing.as_ref().is_some_and(|balancing| balancing.enabled != enabled) {
        plan.act(PlanAction::SetBalancing { enabled });
    }
    let slots = view.cluster.slots.len();
    if slots != usize::from(input.spec.slots) {
        let name = &input.names.name;
        let restore = format!(r#"patch hypercube {name} --type=merge -p '{{"spec":{{"slots":{slots}}}}}'"#);
        plan.stall(
            "SlotsImmutable",
            format!(
                "spec.slots is {}, but the hypercube was created with {slots} slots, which cannot change. Restore the \
                 value with {}. For another number, create a new hypercube without the present messages: delete the \
                 Hypercube, delete its volumes with {}, and apply the resource again",
                input.spec.slots,
                input.kubectl(&restore),
                input.kubectl(&format!("delete pvc -l app.kubernetes.io/instance={name}"))
            ),
        );
    }
}
