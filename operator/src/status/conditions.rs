//! Computes the conditions of a Hypercube from the observed state and the plan. Pure.

mod findings;

use hcube_api::admin::MemberStatus;
use hcube_api::cluster::{MemberState, Rebalance};
use hcube_crd::conditions::{ConditionDraft, DEGRADED, DRAINING, READY, REBALANCING, RECONCILING, STALLED};
use hcube_crd::hypercube::HypercubeMemberState;

use super::member_state;
use crate::count::counted;
use crate::events::describe;
use crate::observe::ObservedCluster;
use crate::plan::{BootstrapPhase, NAME_RESOLUTION_FAILED, Notice, PlanInput, ReconcilePlan, Severity};

const SEE_STALLED: &str = "the spec is not reached; see the message of the condition Stalled";

/// Returns the conditions in the order of [`hcube_crd::conditions::ALL`].
pub(crate) fn conditions(input: PlanInput<'_>, plan: &ReconcilePlan) -> Vec<ConditionDraft> {
    if input.is_stopped() && !input.spec.paused {
        return stopped(input, plan);
    }
    let view = match input.phase() {
        BootstrapPhase::Done(cluster) => input.view(cluster),
        BootstrapPhase::New | BootstrapPhase::InProgress(_) => None,
    };
    let ready = ready(input, plan, view);
    // No other condition may report that all is well then.
    let outage = (ready.status != Some(true)).then_some(&ready);
    let degraded = degraded(input, plan, view, outage);
    let fault = outage.or((degraded.status == Some(true)).then_some(&degraded));
    vec![
        ready.clone(),
        stalled(plan, outage),
        reconciling(input, plan, view, fault),
        draining(plan, view),
        rebalancing(view),
        degraded,
    ]
}

fn stopped(input: PlanInput<'_>, plan: &ReconcilePlan) -> Vec<ConditionDraft> {
    let peers = input.status.members.len().max(input.spec.replication_factor.into());
    let start = input.kubectl(&format!("scale hypercube/{} --replicas={peers}", input.names.name));
    let message =
        format!("replicas is 0, so all peers stop, and their volumes stay; start them with {start}");
    let is_stopping = !input.observed.pods.is_empty();
    let draft = |kind, status| {
        ConditionDraft::new(kind, status, if is_stopping { "Stopping" } else { "Stopped" }, &message)
    };
    vec![
        draft(READY, false),
        stalled(plan, None),
        draft(RECONCILING, is_stopping),
        draft(DRAINING, false),
        draft(REBALANCING, false),
        draft(DEGRADED, false),
    ]
}

/// The conditions that change if the operator must not change anything.
pub(crate) fn paused_conditions(reason: &str, message: &str) -> Vec<ConditionDraft> {
    vec![
        ConditionDraft::new(STALLED, true, reason, message),
        ConditionDraft::new(RECONCILING, true, "Stalled", SEE_STALLED),
    ]
}

/// Returns the reason of the first notice with this severity, and the messages of all of them.
fn summary(plan: &ReconcilePlan, severity: Severity) -> Option<(&'static str, String)> {
    let notices: Vec<_> = plan.notices.iter().filter(|notice| notice.severity == severity).collect();
    let reason = notices.first()?.reason;
    Some((reason, notices.iter().map(|notice| notice.message.as_str()).collect::<Vec<_>>().join("; ")))
}

/// Ready means that the replicas of each slot report a majority, and that clients can reach at least one pod.
fn ready(input: PlanInput<'_>, plan: &ReconcilePlan, view: Option<&ObservedCluster>) -> ConditionDraft {
    let Some(view) = view else {
        let (reason, message) = summary(plan, Severity::Stalled)
            .or_else(|| summary(plan, Severity::Waiting))
            .unwrap_or(("Bootstrapping", "the hypercube is being bootstrapped".into()));
        return ConditionDraft::new(READY, false, reason, message);
    };
    let slots = &view.cluster.slots;
    let unavailable = slots.iter().filter(|slot| slot.majority_down || slot.majority_lost).count();
    let any_ready = || view.members.members.iter().any(|member| input.observed.is_ready(member.vertex.0));
    let causes = ["MajorityLost", "MetadataLost", NAME_RESOLUTION_FAILED];
    let cause = plan.notices.iter().find(|notice| causes.contains(&notice.reason));
    if let Some(Notice { reason, message, .. }) = cause.filter(|_| unavailable > 0 || !any_ready()) {
        return ConditionDraft::new(READY, false, reason, message);
    }
    if unavailable == 0 && !any_ready() {
        let message = format!(
            "no pod is ready, so clients cannot connect through the Service {}; see {}",
            input.names.client_service(),
            list_pods(input)
        );
        return ConditionDraft::new(READY, false, "PodsNotReady", message);
    }
    if unavailable == 0 {
        let peers = counted(view.peers(), "peer serves", "peers serve");
        let message = format!("{peers} {}", counted(slots.len(), "slot", "slots"));
        return ConditionDraft::new(READY, true, "Serving", message);
    }
    let cause = match unavailable_pods(input, view).join(", ") {
        none if none.is_empty() => {
            format!("their peers cannot connect to each other; see {}", input.hcube("cluster status"))
        }
        pods => format!("these pods are not available: {pods}; see {}", list_pods(input)),
    };
    let message = format!(
        "publishes to {unavailable} of {} slots are rejected, because most of their replicas are not available: {cause}",
        slots.len()
    );
    ConditionDraft::new(READY, false, "MajorityDown", message)
}

fn list_pods(input: PlanInput<'_>) -> String {
    input.kubectl(&format!("get pods -l app.kubernetes.io/instance={}", input.names.name))
}

/// Returns the pods of members that are not ready or do not respond to the operator.
fn unavailable_pods(input: PlanInput<'_>, view: &ObservedCluster) -> Vec<String> {
    let vertices = view.members.members.iter().map(|member| member.vertex.0);
    let is_unavailable =
        |vertex: &u16| !input.observed.is_ready(*vertex) || input.observed.identity(*vertex).is_none();
    vertices.filter(is_unavailable).map(|vertex| input.names.pod(vertex)).collect()
}

fn stalled(plan: &ReconcilePlan, outage: Option<&ConditionDraft>) -> ConditionDraft {
    match summary(plan, Severity::Stalled) {
        Some((reason, message)) => ConditionDraft::new(STALLED, true, reason, message),
        None if outage.is_some() => {
            let message = "the hypercube is not ready, but may get there by itself; see the condition Ready";
            ConditionDraft::new(STALLED, false, "NoProblem", message)
        }
        None => ConditionDraft::new(STALLED, false, "NoProblem", "no problem needs your attention"),
    }
}

/// False only when the last change is complete. A change that has failed is not.
fn reconciling(
    input: PlanInput<'_>,
    plan: &ReconcilePlan,
    view: Option<&ObservedCluster>,
    fault: Option<&ConditionDraft>,
) -> ConditionDraft {
    let recovering = fault.map(|fault| ("Recovering", fault.message.clone()));
    match difference(input, plan, view).or(recovering) {
        Some((reason, message)) => ConditionDraft::new(RECONCILING, true, reason, message),
        None => ConditionDraft::new(RECONCILING, false, "Settled", "the hypercube matches its spec"),
    }
}

/// Returns reason and message for the most important difference between the spec and the observed state.
fn difference(
    input: PlanInput<'_>,
    plan: &ReconcilePlan,
    view: Option<&ObservedCluster>,
) -> Option<(&'static str, String)> {
    // A rollout continues while something else is stalled, so it is reported first.
    if let Some(progress) = summary(plan, Severity::Progressing) {
        return Some(progress);
    }
    if summary(plan, Severity::Stalled).is_some() {
        return Some(("Stalled", SEE_STALLED.into()));
    }
    if let Some(waiting) = summary(plan, Severity::Waiting).or_else(|| summary(plan, Severity::Draining)) {
        return Some(waiting);
    }
    if let Some(action) = plan.actions.first() {
        return Some(("Reconciling", describe::action(action, input.names).1));
    }
    let Some(view) = view else {
        return Some(("Bootstrapping", "the hypercube is being bootstrapped".into()));
    };
    let Rebalance { moving, waiting, under_replicated, .. } = view.cluster.rebalance;
    let pending = (moving + waiting).max(under_replicated);
    let message = || format!("{} still moving to other peers", counted(pending, "slot is", "slots are"));
    (pending > 0).then(|| ("Rebalancing", message()))
}

fn draining(plan: &ReconcilePlan, view: Option<&ObservedCluster>) -> ConditionDraft {
    let members = view.iter().flat_map(|view| &view.members.members);
    let leaving: Vec<_> = members
        .filter(|member| member.state == MemberState::Leaving)
        .map(|member| format!("vertex {} (node {})", member.label, member.node_id))
        .collect();
    if leaving.is_empty() {
        return ConditionDraft::new(DRAINING, false, "NoPeerDraining", "no peer is draining");
    }
    let (reason, message) =
        summary(plan, Severity::Draining).unwrap_or(("Draining", format!("draining {}", leaving.join(", "))));
    ConditionDraft::new(DRAINING, true, reason, message)
}

fn rebalancing(view: Option<&ObservedCluster>) -> ConditionDraft {
    let Some(rebalance) = view.map(|view| view.cluster.rebalance) else {
        let message = "no member responds, so the placement of the slots is unknown";
        return ConditionDraft::unknown(REBALANCING, "PeersUnreachable", message);
    };
    let (moving, waiting) = (rebalance.moving, rebalance.waiting);
    if moving + waiting == 0 {
        return ConditionDraft::new(REBALANCING, false, "Balanced", "no slot is moving");
    }
    let paused = if rebalance.paused { "; rebalancing is paused" } else { "" };
    let seconds = view.and_then(|view| view.health.as_ref()?.moves_remaining_seconds);
    let left = seconds.map(|seconds| format!("; about {seconds} s left")).unwrap_or_default();
    let message = format!(
        "{}, {} to move{left}{paused}",
        counted(moving, "slot is moving", "slots are moving"),
        counted(waiting, "is waiting", "are waiting")
    );
    ConditionDraft::new(REBALANCING, true, "Moving", message)
}

fn degraded(
    input: PlanInput<'_>,
    plan: &ReconcilePlan,
    view: Option<&ObservedCluster>,
    outage: Option<&ConditionDraft>,
) -> ConditionDraft {
    let Some(view) = view else {
        let message = "no member responds, so the state of the replicas is unknown";
        return ConditionDraft::unknown(DEGRADED, "PeersUnreachable", message);
    };
    let mut problems: Vec<(&'static str, String)> = summary(plan, Severity::Degraded).into_iter().collect();
    // Peers that join or leave are not missing. Failing pods have their own notice.
    let is_down = |member: &&MemberStatus| {
        member_state(input, member) == HypercubeMemberState::Down && !plan.failing.contains(&member.vertex.0)
    };
    let down = view.members.members.iter().filter(is_down);
    let down: Vec<String> = down.map(|member| input.names.pod(member.vertex.0)).collect();
    if let Some(pod) = down.first() {
        let command = input.kubectl(&format!("describe pod {pod}"));
        let message = format!("these pods are not available: {}; see {command}", down.join(", "));
        problems.push(("PeersNotReady", message));
    }
    let under_replicated = view.cluster.rebalance.under_replicated;
    if under_replicated > 0 {
        let command = input.hcube("cluster status");
        let slots = counted(under_replicated, "slot has", "slots have");
        let factor = view.cluster.replication;
        let message = format!("{slots} fewer replicas than the replication factor {factor}; see {command}");
        problems.push(("UnderReplicated", message));
    }
    problems.extend(findings::degrading(input, view));
    let is_joining = |member| member_state(input, member) == HypercubeMemberState::Joining;
    let is_starting =
        view.members.members.iter().any(is_joining) && summary(plan, Severity::Stalled).is_none();
    match (problems.first(), outage) {
        (None, Some(_)) if is_starting => {
            let message = "the peers are starting, so the state of the replicas is unknown";
            ConditionDraft::unknown(DEGRADED, "PeersStarting", message)
        }
        (None, Some(ready)) => ConditionDraft::new(DEGRADED, true, &ready.reason, &ready.message),
        (None, None) => {
            let message = "all slots have their replicas, and the peers that hold them are available";
            ConditionDraft::new(
                DEGRADED,
                false,
                "Complete",
                message.to_owned() + &findings::warnings(input, view),
            )
        }
        (Some((reason, _)), _) => {
            let message = problems.iter().map(|(_, message)| message.as_str()).collect::<Vec<_>>().join("; ");
            ConditionDraft::new(DEGRADED, true, reason, message)
        }
    }
}

#[cfg(test)]
mod tests;
