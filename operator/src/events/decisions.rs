//! The Events of a reconcile: one for each decision, and one for each new problem.

use std::collections::BTreeSet;
use std::time::Instant;

use hcube_api::load::Balancing;
use hcube_crd::Hypercube;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{EventPublisher, describe};
use crate::names::ObjectNames;
use crate::plan::{Notice, PlanAction, Severity};
use crate::secrets::{HypercubeSecrets, RotationStep};

impl EventPublisher {
    /// Publishes a warning for each new problem. A problem is not new if this process has published it recently, or if
    /// a condition of the Hypercube already has its reason.
    pub async fn problems(&self, hypercube: &Hypercube, notices: &[Notice]) {
        let problems: Vec<&Notice> = notices.iter().filter(|notice| is_problem(notice)).collect();
        let reasons = problems.iter().map(|notice| notice.reason.to_owned()).collect();
        let new = self.dedup.new_problems(uid(hypercube), reasons, Instant::now());
        let conditions =
            hypercube.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
        for reason in new.iter().filter(|reason| !has_reason(conditions, reason)) {
            let messages: BTreeSet<&str> = problems
                .iter()
                .filter(|notice| notice.reason == reason)
                .map(|notice| notice.message.as_str())
                .collect();
            let note = messages.into_iter().collect::<Vec<_>>().join("; ");
            self.warning(hypercube, reason, note).await;
        }
    }

    /// Publishes the moves by load that the status does not count yet.
    pub async fn moves_by_load(&self, hypercube: &Hypercube, balancing: &Balancing) {
        let known = hypercube.status.as_ref().and_then(|status| status.moves_by_load).unwrap_or_default();
        for change in balancing.moves.iter().filter(|change| change.number > known) {
            self.normal(hypercube, "MovedByLoad", format!("{}: {}", change.what, change.why)).await;
        }
    }

    /// Starts the list of decisions of one reconcile.
    pub fn decisions<'e>(&'e self, hypercube: &'e Hypercube, names: &'e ObjectNames) -> Decisions<'e> {
        let previous = self.dedup.take_decisions(uid(hypercube));
        Decisions { events: self, hypercube, names, previous, current: BTreeSet::new() }
    }
}

/// Publishes the decisions of one reconcile. A decision that the previous reconcile also made is not published again:
/// it was only repeated because its effect is not visible yet.
pub struct Decisions<'e> {
    events: &'e EventPublisher,
    hypercube: &'e Hypercube,
    names: &'e ObjectNames,
    previous: BTreeSet<String>,
    current: BTreeSet<String>,
}

impl Decisions<'_> {
    pub async fn action(&mut self, action: &PlanAction) {
        let (reason, note) = describe::action(action, self.names);
        self.publish(format!("{action:?}"), reason, note).await;
    }

    pub async fn rotation(&mut self, secrets: &HypercubeSecrets) {
        let (reason, note) = match secrets.step {
            RotationStep::Introduced => {
                ("SecretsIntroduced", "peers accept the new secrets and the old ones")
            }
            RotationStep::Switched => {
                ("SecretsSwitched", "peers use the new secrets and still accept the old ones")
            }
            RotationStep::Settled => ("SecretsRotated", "peers no longer accept the old secrets"),
        };
        self.other(reason, format!("rotation {}: {note}", secrets.rotation)).await;
    }

    pub async fn other(&mut self, reason: &str, note: String) {
        self.publish(format!("{reason} {note}"), reason, note).await;
    }

    pub async fn warning(&mut self, reason: &str, note: String) {
        if !self.previous.contains(&note) {
            self.events.warning(self.hypercube, reason, note.clone()).await;
        }
        self.current.insert(note);
    }

    async fn publish(&mut self, decision: String, reason: &str, note: String) {
        if !self.previous.contains(&decision) {
            tracing::info!(name = self.names.name, reason, "{note}");
            self.events.normal(self.hypercube, reason, note).await;
        }
        self.current.insert(decision);
    }

    /// Saves the decisions for the next reconcile.
    pub fn finish(self) {
        self.events.dedup.store_decisions(uid(self.hypercube), self.current);
    }
}

fn uid(hypercube: &Hypercube) -> &str {
    hypercube.metadata.uid.as_deref().unwrap_or_default()
}

fn is_problem(notice: &Notice) -> bool {
    notice.severity > Severity::Draining || matches!(notice.reason, "DrainBlocked" | "StepFailed")
}

fn has_reason(conditions: &[Condition], reason: &str) -> bool {
    conditions.iter().any(|condition| condition.reason == reason)
}
