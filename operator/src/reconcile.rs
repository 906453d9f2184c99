//! Reconciles a Hypercube: observe, validate, plan, build, execute, update the status.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use hcube_crd::{Hypercube, HypercubeSpec, HypercubeStatus, conditions};
use kube::runtime::controller::Action;

use crate::build::{self, BuildInput, ExternalAccess};
use crate::context::Context;
use crate::error::Error;
use crate::peers::PeerEndpoint;
use crate::plan::{Notice, PlanInput, ReconcilePlan, Severity};
use crate::secrets::{HypercubeSecrets, store};
use crate::status::BootstrapRecord;
use crate::topics::orphans;
use crate::{access, execute, ignored, observe, openshift, ownership, plan, status, validate};

/// Interval while a Hypercube changes. Changes of its pods trigger a reconcile immediately.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval while a problem needs the user.
const STALLED_INTERVAL: Duration = Duration::from_secs(10);
/// Interval for a settled Hypercube. Some changes are only visible to peers, so they have to be polled.
const SETTLED_INTERVAL: Duration = Duration::from_secs(30);
/// Limit for the requests about topics. The status is only written afterwards, and its conditions must be current.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(5);
const CONFLICT_DELAY: Duration = Duration::from_millis(200);
const ERROR_DELAY: Duration = Duration::from_secs(5);

/// Reconciles a Hypercube once.
///
/// # Errors
/// The reconcile was aborted. A failed action does not abort it.
pub async fn reconcile(hypercube: Arc<Hypercube>, context: Arc<Context>) -> Result<Action, Error> {
    let started = Instant::now();
    let result = match reconcile_once(&hypercube, &context).await {
        // The status changed since it was read. Start again with the new one.
        Err(error) if error.is_conflict() => Ok(Action::requeue(CONFLICT_DELAY)),
        other => other,
    };
    context.metrics.record_reconcile("Hypercube", started.elapsed(), result.is_ok());
    result
}

/// Handles an error of [`reconcile`].
pub fn on_error(hypercube: Arc<Hypercube>, error: &Error, _: Arc<Context>) -> Action {
    let name = hypercube.metadata.name.as_deref().unwrap_or_default();
    tracing::warn!(name, %error, "cannot reconcile the Hypercube, retrying");
    Action::requeue(ERROR_DELAY)
}

async fn reconcile_once(hypercube: &Hypercube, context: &Context) -> Result<Action, Error> {
    if hypercube.metadata.deletion_timestamp.is_some() {
        // Kubernetes deletes all owned objects.
        return Ok(Action::await_change());
    }
    if let Some(action) = ownership::check(context, hypercube).await? {
        return Ok(action);
    }
    let names = context.names(hypercube);
    let before = hypercube.status.clone().unwrap_or_default();
    let pause = pause_reason(&hypercube.spec);
    if let Some(Notice { reason: "InvalidSpec", message, .. }) =
        pause.clone().filter(|_| !before.bootstrapped)
    {
        return stall(context, hypercube, "InvalidSpec", message).await;
    }
    let mut secrets = match store::load_or_create(context, hypercube, &names).await {
        Ok(secrets) => secrets,
        Err(error) if error.is_permanent() => {
            return stall(context, hypercube, "SecretNotUsable", error.to_string()).await;
        }
        Err(error) => return Err(error),
    };
    let (observed, peers) = observe::observe(context, hypercube, &names, &secrets).await;
    let input = PlanInput { names: &names, spec: &hypercube.spec, status: &before, observed: &observed };
    let mut plan = plan::plan(input);
    let mut record = BootstrapRecord::from_status(&before);
    let mut external_addresses = before.external_addresses.clone();
    if let Some(reason) = pause {
        // The peers keep running, and the status still reports their state.
        plan.pause(reason);
        if !hypercube.spec.paused {
            // An invalid spec must not keep deleted grants in force.
            plan.notices.extend(access::update_rules(context, hypercube, input, &peers).await);
        }
    } else {
        secrets = store::complete(context, hypercube, &names, secrets).await?;
        let mut decisions = context.events.decisions(hypercube, &names);
        let rotated = store::rotate(context, hypercube, input, &secrets, &mut decisions).await;
        let rotation_error = rotated.map(|rotated| secrets = rotated).err();
        let set = context.stores.stateful_set_of(&names).filter(|_| record.bootstrapped);
        let external =
            ExternalAccess::new(&hypercube.spec, context.stores.client_service_of(&names).as_deref());
        external_addresses = external.addresses();
        let objects = build::objects(BuildInput {
            names: &names,
            spec: &hypercube.spec,
            owner: &build::owner_reference(hypercube),
            defaults: &context.defaults,
            external: &external,
            secrets_version: &secrets.version(),
            replicas: plan.replicas,
            storage: &plan.storage.0,
            storage_class: plan.storage_class.as_deref(),
            feature_level: plan.feature_level,
            has_fixed_ids: openshift::has_fixed_ids(context.defaults.is_openshift, set.as_deref()),
        });
        if execute::changes_pod_template(context, &objects) {
            plan.forget_old_pods();
        }
        for warning in &plan.warnings {
            decisions.warning(warning.reason, warning.message.clone()).await;
        }
        let fields = ignored::fields(&hypercube.spec, &objects, secrets.rotation);
        for message in fields.into_iter().chain(ignored::restore(input, &plan, hypercube.metadata.generation))
        {
            decisions.warning(ignored::FIELD_IGNORED, format!("spec.{message}")).await;
        }
        let mut notices = execute::apply_objects(context, input, &plan, &objects, &mut decisions).await;
        notices.extend(
            execute::run_actions(context, input, &peers, &secrets, &mut record, &plan, &mut decisions).await,
        );
        let certificates = secrets.ca_certificates();
        notices.extend(access::apply(context, hypercube, input, &peers, &certificates, &mut decisions).await);
        decisions.finish();
        notices.extend(
            rotation_error.map(|error| execute::step_failed(format!("cannot rotate the secrets: {error}"))),
        );
        notices.extend(store::progress(&hypercube.spec, &secrets));
        plan.notices.extend(notices);
    }
    context.events.problems(hypercube, &plan.notices).await;
    let mut next = status::compute(input, record, &secrets, hypercube.metadata.generation);
    next.operator = Some(context.operator.clone());
    next.external_addresses = external_addresses;
    report(context, hypercube, input, &peers, &secrets, &plan, next).await
}

/// Completes and writes the status, and updates events and metrics.
async fn report(
    context: &Context,
    hypercube: &Hypercube,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    secrets: &HypercubeSecrets,
    plan: &ReconcilePlan,
    mut next: HypercubeStatus,
) -> Result<Action, Error> {
    let PlanInput { names, status: before, observed, .. } = input;
    // After a timeout, the lists of topics keep their value.
    let update = orphans::update(context, hypercube, input, peers, &mut next);
    let _elapsed = tokio::time::timeout(TOPICS_TIMEOUT, update).await;
    let mut drafts = status::conditions(input, plan);
    drafts.push(status::previous_ca(secrets, SystemTime::now()));
    drafts.extend(status::archiving(input));
    next.conditions =
        conditions::merge(&before.conditions, &drafts, hypercube.metadata.generation, &crate::context::now());
    status::patch(context, hypercube, &next).await?;
    if let Some(balancing) = observed.view.as_ref().and_then(|view| view.balancing.as_ref()) {
        context.events.moves_by_load(hypercube, balancing).await;
    }
    let is_true = |condition| conditions::status(&next.conditions, condition) == Some(true);
    let (ready, stalled) = (is_true(conditions::READY), is_true(conditions::STALLED));
    let ready = (hypercube.spec.replicas > 0).then_some(ready);
    context.metrics.set_hypercube(&names.namespace, &names.name, ready, stalled, next.replicas);
    Ok(Action::requeue(interval(plan, &next)))
}

/// Returns why the operator must not change anything: the spec is invalid or paused.
fn pause_reason(spec: &HypercubeSpec) -> Option<Notice> {
    let errors = validate::errors(spec);
    if !errors.is_empty() {
        let message = errors.join("; ");
        return Some(Notice { severity: Severity::Stalled, reason: "InvalidSpec", message });
    }
    let message = "spec.paused is true: the operator changes nothing until it is false".into();
    spec.paused.then_some(Notice { severity: Severity::Stalled, reason: "Paused", message })
}

/// Reports a problem that prevents the reconcile, and changes nothing else.
async fn stall(
    context: &Context,
    hypercube: &Hypercube,
    reason: &'static str,
    message: String,
) -> Result<Action, Error> {
    let notice = Notice { severity: Severity::Stalled, reason, message };
    context.events.problems(hypercube, std::slice::from_ref(&notice)).await;
    status::patch_stalled(context, hypercube, &notice).await?;
    Ok(Action::requeue(SETTLED_INTERVAL))
}

fn interval(plan: &ReconcilePlan, status: &HypercubeStatus) -> Duration {
    let is_true = |condition| conditions::status(&status.conditions, condition) == Some(true);
    let is_changing = !plan.actions.is_empty()
        || [conditions::RECONCILING, conditions::DRAINING, conditions::REBALANCING].into_iter().any(is_true)
        || !is_true(conditions::READY) && plan.replicas > 0;
    match (is_changing, is_true(conditions::STALLED)) {
        (true, false) => ACTIVE_INTERVAL,
        (true, true) => STALLED_INTERVAL,
        (false, _) => SETTLED_INTERVAL,
    }
}

#[cfg(test)]
pub(crate) mod tests;
