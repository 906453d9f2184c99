//! Reconciles a HypercubeTopic: creates the topic with its consumer groups, and corrects any difference to the spec.

mod changes;
mod deletion;
mod groups;
pub(crate) mod orphans;
mod plan;
mod reference;
pub(crate) mod retained;
mod status;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_api::Code;
use hcube_crd::conditions::{self, ConditionDraft, READY, RECONCILING, STALLED};
use hcube_crd::{HypercubeTopic, HypercubeTopicStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::controller::Action;

pub use changes::changed_by_others;
pub use deletion::on_deleted;

use crate::context::Context;
use crate::error::Error;
use crate::observe::ready_peers;
use crate::peers::TopicChange;
use crate::status::apply_status;

/// Interval while a topic does not match its spec.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval for a topic that matches its spec. It updates the numbers in the status. [`changed_by_others`] detects most
/// differences earlier.
const SETTLED_INTERVAL: Duration = Duration::from_secs(60);
const CONFLICT_DELAY: Duration = Duration::from_millis(200);

/// Reconciles a HypercubeTopic once.
///
/// # Errors
/// A request to Kubernetes failed.
pub async fn reconcile(topic: Arc<HypercubeTopic>, context: Arc<Context>) -> Result<Action, Error> {
    let started = Instant::now();
    let result = match reconcile_once(&topic, &context).await {
        Err(error) if error.is_conflict() => Ok(Action::requeue(CONFLICT_DELAY)),
        other => other,
    };
    context.metrics.record_reconcile("HypercubeTopic", started.elapsed(), result.is_ok());
    result
}

/// Handles an error of [`reconcile`].
pub fn on_error(topic: Arc<HypercubeTopic>, error: &Error, _: Arc<Context>) -> Action {
    let name = topic.metadata.name.as_deref().unwrap_or_default();
    tracing::warn!(name, %error, "cannot reconcile the HypercubeTopic, retrying");
    Action::requeue(ACTIVE_INTERVAL)
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    /// The topic matches its spec.
    Settled,
    /// The topic matches its spec, and keeps settings that the spec leaves out. Holds the message.
    KeepsSettings(String),
    /// The operator retries. Holds reason and message.
    Waiting(&'static str, String),
    /// The user has to fix something. Holds reason and message.
    Stalled(&'static str, String),
}

async fn reconcile_once(topic: &HypercubeTopic, context: &Context) -> Result<Action, Error> {
    if topic.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let hypercube = reference::hypercube(context, topic);
    if hypercube.is_some_and(|hypercube| context.is_managed_by_other(&hypercube)) {
        return Ok(Action::requeue(SETTLED_INTERVAL));
    }
    let mut next = topic.status.clone().unwrap_or_default();
    let outcome = reconcile_topic(topic, context, &mut next).await?;
    let generation = topic.metadata.generation;
    next.observed_generation = generation;
    next.conditions =
        conditions::merge(&next.conditions, &drafts(&outcome), generation, &crate::context::now());
    patch_status(context, topic, &next).await?;
    let is_settled = matches!(outcome, Outcome::Settled | Outcome::KeepsSettings(_));
    Ok(Action::requeue(if is_settled { SETTLED_INTERVAL } else { ACTIVE_INTERVAL }))
}

async fn reconcile_topic(
    topic: &HypercubeTopic,
    context: &Context,
    next: &mut HypercubeTopicStatus,
) -> Result<Outcome, Error> {
    let reference = match reference::resolve(context, topic) {
        Ok(reference) => reference,
        Err(outcome) => return Ok(outcome),
    };
    let peers = ready_peers(context, &reference.names).await?;
    let (Some(peer), Some(cluster)) = (peers.first(), reference.cluster) else {
        let message = format!("waiting until the Hypercube {} is ready", reference.names.name);
        return Ok(Outcome::Waiting("HypercubeNotReady", message));
    };
    let live = match context.peers.topic(peer, &reference.topic).await {
        Ok(live) => live,
        Err(error) => return Ok(Outcome::Waiting("RequestFailed", error.to_string())),
    };
    next.topic = Some(reference.topic.to_string());
    let changes = match plan::plan(&topic.spec, &reference, cluster, live.as_ref()) {
        Ok(changes) => changes,
        Err((reason, message)) => return Ok(Outcome::Stalled(reason, message)),
    };
    for change in &changes {
        if let Err(error) = context.peers.change_topic(peer, change).await {
            return Ok(failed(&error));
        }
        let existed = next.topic_id.is_some();
        let (reason, note) = plan::describe(change, existed);
        match change {
            TopicChange::Create(..) if existed => context.events.warning(topic, reason, note).await,
            _ => context.events.normal(topic, reason, note).await,
        }
    }
    let live = match changes.is_empty() {
        true => live,
        false => context.peers.topic(peer, &reference.topic).await.unwrap_or(live),
    };
    let Some(live) = live else {
        return Ok(Outcome::Waiting("Creating", "the topic is being created".into()));
    };
    let (groups, outcome) = match groups::reconcile(topic, context, peer, &reference.topic).await {
        Ok((groups, outcome)) => (Some(groups), outcome),
        Err(error) => (None, failed(&error)),
    };
    // Without a response, the status keeps them: the topic matches its spec anyway.
    let kafka_groups = context.peers.kafka_groups(peer, &reference.topic).await.ok();
    status::update(next, &live, groups.as_deref(), kafka_groups.as_deref(), crate::context::now());
    Ok(match plan::kept_settings(&topic.spec, &live) {
        Some(message) if outcome == Outcome::Settled => Outcome::KeepsSettings(message),
        _ => outcome,
    })
}

/// A value that the peers refuse needs the user.
fn failed(error: &hcube_client::Error) -> Outcome {
    match error.code() {
        Some(Code::InvalidArgument) => Outcome::Stalled("InvalidSpec", error.to_string()),
        _ => Outcome::Waiting("RequestFailed", error.to_string()),
    }
}

fn drafts(outcome: &Outcome) -> [ConditionDraft; 3] {
    let synced = |message: &str| {
        [
            ConditionDraft::new(READY, true, "Synced", message),
            ConditionDraft::new(STALLED, false, "NoProblem", "no problem needs your attention"),
            ConditionDraft::new(RECONCILING, false, "Synced", "the topic matches its spec"),
        ]
    };
    match outcome {
        Outcome::Settled => synced("the topic matches its spec"),
        Outcome::KeepsSettings(message) => synced(message),
        Outcome::Waiting(reason, message) => [
            ConditionDraft::new(READY, false, reason, message),
            ConditionDraft::new(STALLED, false, "NoProblem", "no problem needs your attention"),
            ConditionDraft::new(RECONCILING, true, reason, message),
        ],
        Outcome::Stalled(reason, message) => [
            ConditionDraft::new(READY, false, reason, message),
            ConditionDraft::new(STALLED, true, reason, message),
            ConditionDraft::new(RECONCILING, true, reason, "see the message of the condition Stalled"),
        ],
    }
}

/// Writes the status if it has changed. Publishes a warning if the topic stalls for a new reason.
async fn patch_status(
    context: &Context,
    topic: &HypercubeTopic,
    next: &HypercubeTopicStatus,
) -> Result<(), Error> {
    if topic.status.as_ref() == Some(next) {
        return Ok(());
    }
    let before = topic.status.as_ref().and_then(|status| stalled_reason(&status.conditions));
    if let Some((reason, message)) =
        stalled_reason(&next.conditions).filter(|now| before.as_ref() != Some(now))
    {
        context.events.warning(topic, &reason, message).await;
    }
    apply_status(context, topic, next).await
}

/// Returns reason and message of the condition Stalled if it is true.
fn stalled_reason(conditions: &[Condition]) -> Option<(String, String)> {
    let stalled =
        conditions.iter().find(|condition| condition.type_ == STALLED && condition.status == "True");
    stalled.map(|condition| (condition.reason.clone(), condition.message.clone()))
}

#[cfg(test)]
mod tests;
