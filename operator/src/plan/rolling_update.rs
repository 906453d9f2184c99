//! Restarts pods with an outdated template one at a time, without taking the majority from any slot.

use super::{BootstrapPhase, PlanAction, PlanInput, ReconcilePlan, Severity, rollout_progress};
use crate::count::counted;
use crate::observe::state::{ObservedPod, voters};

pub(super) fn plan(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    let Some(revision) = input.observed.stateful_set.as_ref().and_then(|set| set.revision.as_deref()) else {
        return;
    };
    let pods = || input.observed.pods.iter().map(|(ordinal, pod)| (*ordinal, pod));
    let is_outdated =
        |pod: &ObservedPod| !pod.terminating && pod.revision.as_deref().is_some_and(|own| own != revision);
    if !pods().any(|(_, pod)| is_outdated(pod)) {
        return;
    }
    let restart = |ordinal: u16, pod: &ObservedPod, why: &str| PlanAction::Restart {
        ordinal,
        uid: pod.uid.clone(),
        why: why.to_owned(),
    };
    // Failing pods restart at once. They serve no slot, and a restart is the only way to apply a corrected template.
    let failing: Vec<PlanAction> = pods()
        .filter(|(_, pod)| is_outdated(pod) && !pod.ready && pod.failure.is_some())
        .map(|(ordinal, pod)| restart(ordinal, pod, "the pod does not run, and its template has changed"))
        .collect();
    if !failing.is_empty() {
        plan.actions.extend(failing);
        return;
    }
    // A peer that empties its volume is about to restart.
    let is_discarding = plan.actions.iter().any(|action| matches!(action, PlanAction::Discard { .. }));
    if is_discarding || pods().any(|(_, pod)| pod.terminating) {
        return;
    }
    if matches!(input.phase(), BootstrapPhase::Done(_)) {
        if let Some((ordinal, pod)) = pods().rfind(|(_, pod)| !pod.ready) {
            if is_outdated(pod) {
                let why = "the pod is not ready, and its template has changed";
                return plan.act(restart(ordinal, pod, why));
            }
            // Wait until this pod is ready before the next restart.
            return;
        }
        if (0..plan.replicas).any(|ordinal| !input.observed.pods.contains_key(&ordinal)) {
            return;
        }
    }
    let Some((ordinal, pod)) = pods().rfind(|(_, pod)| is_outdated(pod)) else { return };
    match restart_blocker(input, ordinal) {
        Some(message) => plan.notify(Severity::Progressing, rollout_progress::ROLLING_UPDATE, message),
        None => plan.act(restart(ordinal, pod, "its template has changed")),
    }
}

/// Returns why a pod must not restart now.
fn restart_blocker(input: PlanInput<'_>, ordinal: u16) -> Option<String> {
    let BootstrapPhase::Done(cluster) = input.phase() else { return None };
    let pod = input.pod(ordinal);
    let Some(view) = input.view(cluster) else {
        return Some(format!("waiting to restart {pod}: no peer reports the placement of the slots"));
    };
    let moving = view.cluster.rebalance.moving;
    if moving > 0 {
        let moving = counted(moving, "slot is", "slots are");
        return Some(format!("waiting to restart {pod}: {moving} moving"));
    }
    let endangered = view.cluster.slots.iter().find(|slot| {
        let voters = voters(slot);
        let remaining =
            voters.iter().filter(|voter| **voter != ordinal && input.observed.is_ready(**voter)).count();
        // A slot with one replica is unavailable during any restart, so waiting would not help.
        voters.contains(&ordinal) && voters.len() > 1 && remaining <= voters.len() / 2
    });
    endangered.map(|slot| format!("waiting to restart {pod}: slot {} would lose its majority", slot.slot))
}
