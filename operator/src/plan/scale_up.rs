//! Adds pods to the cluster, in the order of their vertices.

use super::{PlanAction, PlanInput, ReconcilePlan, pod_count};
use crate::observe::state::{IdentityReply, ObservedCluster};

pub(super) fn plan(input: PlanInput<'_>, view: &ObservedCluster, plan: &mut ReconcilePlan) {
    let (present, desired) = (view.peers(), input.spec.replicas);
    if desired <= present {
        return;
    }
    if let Some(ordinal) = pod_count::retired_claim(input, view).filter(|ordinal| *ordinal < desired) {
        let message = format!("waiting for the deletion of the old volume of {}", input.pod(ordinal));
        plan.wait("VolumeTerminating", message);
    }
    for ordinal in present..desired.min(plan.replicas) {
        let pod = input.pod(ordinal);
        match input.observed.identities.get(&ordinal) {
            Some(IdentityReply::Received(identity)) if identity.cluster_id.is_none() => {
                let (incarnation, zone) = (identity.incarnation, input.zone(ordinal));
                plan.act(PlanAction::Add { ordinal, incarnation, zone, replaces: None });
                continue;
            }
            // The peer has joined, but the view is older. Or it has old data, which `old_data` handles.
            Some(IdentityReply::Received(_)) => {
                plan.wait("Joining", format!("waiting until all peers list {pod} as a member"));
            }
            Some(IdentityReply::Failed(error)) => {
                plan.wait("ScalingUp", format!("waiting for {pod}, which does not respond: {error}"));
            }
            None => plan.wait("ScalingUp", format!("waiting for {pod} to start")),
        }
        // A vertex can only join after the one below it.
        return;
    }
}
