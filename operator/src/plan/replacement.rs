//! Replaces members whose volumes were lost, and checks the settings that are fixed at the bootstrap.

use hcube_api::admin::MemberStatus;

use super::{PlanAction, PlanInput, ReconcilePlan, Severity, data_loss};
use crate::observe::state::ObservedCluster;

pub(super) fn plan(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    // A member that has not received its invitation yet has no cluster ID either.
    let is_lost = |member: &&MemberStatus| {
        let identity = input.observed.identity(member.vertex.0);
        identity.is_some_and(|identity| {
            identity.cluster_id.is_none() && identity.incarnation != member.incarnation
        })
    };
    let lost: Vec<&MemberStatus> = view.members.members.iter().filter(is_lost).collect();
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
    if slots != usize::from(input.spec.slots) && input.spec.restore.is_none() {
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
