//! Executes a plan: applies the objects, then runs the actions. A failure does not stop the remaining steps.

mod action;
mod apply;
mod archive;
pub(crate) mod backoff;
mod drift;

use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::runtime::reflector::ObjectRef;

use crate::build::HypercubeObjects;
use crate::context::Context;
use crate::count::counted;
use crate::error::Error;
use crate::events::decisions::Decisions;
use crate::peers::PeerEndpoint;
use crate::plan::{Notice, PlanAction, PlanInput, ReconcilePlan, Severity, rollout_progress, volumes};
use crate::secrets::HypercubeSecrets;
use crate::status::BootstrapRecord;
use apply::ObjectApplier;
pub(crate) use apply::{ignore_gone, with_uid};
use backoff::RejectedAction;

/// Whether the pods have an older template than these objects.
pub(crate) fn changes_pod_template(context: &Context, objects: &HypercubeObjects) -> bool {
    let desired = &objects.stateful_set;
    let live = context.stores.stateful_sets.get(&ObjectRef::from_obj(desired));
    let template = |set: &StatefulSet| set.spec.as_ref().map(|spec| spec.template.clone());
    live.is_some_and(|live| drift::has_drifted(&template(desired), &template(&live)))
}

/// Applies all objects. Returns a notice for each failure, and one if the pods have to follow a change.
pub(crate) async fn apply_objects(
    context: &Context,
    input: PlanInput<'_>,
    plan: &ReconcilePlan,
    objects: &HypercubeObjects,
    decisions: &mut Decisions<'_>,
) -> Vec<Notice> {
    let stores = &context.stores;
    let mut applier = ObjectApplier::new(context);
    applier.apply(&stores.accounts, &objects.service_account).await;
    applier.apply(&stores.services, &objects.peer_service).await;
    applier.apply(&stores.services, &objects.client_service).await;
    applier.apply(&stores.budgets, &objects.disruption_budget).await;
    if let Some(policy) = &objects.network_policy {
        applier.apply(&stores.policies, policy).await;
    }
    if !objects.awaits_node_port {
        applier.apply(&stores.stateful_sets, &objects.stateful_set).await;
    }
    let ObjectApplier { created, mut changed, failures: mut notices, .. } = applier;
    let set = format!("StatefulSet {}", input.names.stateful_set());
    if objects.awaits_node_port {
        let message = format!("waiting for the node port of Service {}", input.names.client_service());
        notices.push(Notice {
            severity: Severity::Progressing,
            reason: rollout_progress::ROLLING_UPDATE,
            message,
        });
    }
    if created.contains(&set) || changed.contains(&set) {
        // The pods were observed before this change, so without this notice the status would report a finished rollout.
        let message = format!("the {set} has changed, its pods will follow");
        notices.push(Notice {
            severity: Severity::Progressing,
            reason: rollout_progress::ROLLING_UPDATE,
            message,
        });
    }
    let pods = input.observed.stateful_set.as_ref().map(|set| set.replicas);
    if let Some(pods) = pods.filter(|pods| *pods != plan.replicas && changed.contains(&set)) {
        changed.retain(|name| *name != set);
        let replicas = counted(plan.replicas, "pod", "pods");
        decisions.other("Scaled", format!("scaled {set} from {pods} to {replicas}")).await;
    }
    for (reason, names) in [("Created", created), ("Changed", changed)] {
        if !names.is_empty() {
            let note = format!("{} {}", reason.to_lowercase(), names.join(", "));
            decisions.other(reason, note).await;
        }
    }
    if !input.spec.network_policy.enabled {
        match apply::delete_network_policy(context, input.names).await {
            Ok(false) => {}
            Ok(true) => {
                decisions.other("Deleted", format!("deleted NetworkPolicy {}", input.names.name)).await
            }
            Err(error) => {
                notices
                    .push(step_failed(format!("cannot delete NetworkPolicy {}: {error}", input.names.name)));
            }
        }
    }
    notices
}

/// Runs all actions. Returns notices for the failures.
pub(crate) async fn run_actions(
    context: &Context,
    input: PlanInput<'_>,
    mut peers: &[PeerEndpoint],
    secrets: &HypercubeSecrets,
    record: &mut BootstrapRecord,
    plan: &ReconcilePlan,
    decisions: &mut Decisions<'_>,
) -> Vec<Notice> {
    let mut failures = Vec::new();
    let previous = context.backoff.take(input.names);
    let mut rejected: Vec<RejectedAction> = Vec::new();
    for action in &plan.actions {
        let now = Instant::now();
        let previous = previous.iter().find(|previous| previous.is_for(action));
        if let Some(previous) = previous.filter(|previous| previous.must_wait(now)) {
            rejected.push(previous.clone());
            continue;
        }
        let Err(error) = action::run(context, input, peers, secrets, record, action, decisions).await else {
            decisions.action(action).await;
            continue;
        };
        if let Some(notice) = archive::notice(input, action, &error) {
            failures.push(notice);
            continue;
        }
        if error.is_rejection() {
            let notice = step_rejected(input, action, &error);
            if previous.is_none() {
                tracing::warn!(name = input.names.name, ?action, %error, "action rejected, retrying later");
            }
            rejected.push(RejectedAction::new(action, notice, previous, now));
            continue;
        }
        if matches!(error, Error::NoResponse) {
            // All member changes need the majority of the metadata group, so the next ones would time out too.
            peers = &[];
        }
        tracing::warn!(name = input.names.name, ?action, %error, "action failed, retrying");
        failures.push(step_failed(error.to_string()));
    }
    // Actions of the same kind are rejected for the same cause, so one notice is enough.
    failures.extend(rejected.first().map(|rejected| rejected.notice.clone()));
    context.backoff.store(input.names, rejected);
    failures
}

/// A notice about an action that fails until the user changes something.
fn step_rejected(input: PlanInput<'_>, action: &PlanAction, error: &Error) -> Notice {
    let advice = match action {
        PlanAction::Expand { .. } => volumes::restore_size(input),
        _ => "check the permissions of the operator".into(),
    };
    Notice { severity: Severity::Stalled, reason: "StepRejected", message: format!("{error}; {advice}") }
}

pub(crate) fn step_failed(message: String) -> Notice {
    Notice { severity: Severity::Waiting, reason: "StepFailed", message }
}
