//! Writes the status of a HypercubeGrant.

use hcube_crd::conditions::{self, ConditionDraft, READY};
use hcube_crd::{HypercubeGrant, HypercubeGrantStatus};
use kube::ResourceExt;

use crate::context::Context;
use crate::status::apply_status;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum GrantOutcome {
    /// The peers have the grant.
    Applied,
    /// The peers have the grant, but a part of it gives no rights. Holds reason and message.
    Ineffective(&'static str, String),
    /// The operator retries. Holds reason and message.
    Waiting(&'static str, String),
    /// The user has to fix something. Holds reason and message.
    Refused(&'static str, String),
}

/// Writes the status if it has changed. A failure is only logged: the next reconcile of the Hypercube repeats it.
pub(super) async fn patch(context: &Context, grant: &HypercubeGrant, outcome: &GrantOutcome) {
    let draft = match outcome {
        GrantOutcome::Applied => ConditionDraft::new(READY, true, "Applied", "the peers apply the grant"),
        GrantOutcome::Ineffective(reason, message) => ConditionDraft::new(READY, true, reason, message),
        GrantOutcome::Waiting(reason, message) | GrantOutcome::Refused(reason, message) => {
            ConditionDraft::new(READY, false, reason, message)
        }
    };
    let before = grant.status.clone().unwrap_or_default();
    let generation = grant.metadata.generation;
    let conditions = conditions::merge(&before.conditions, &[draft], generation, &crate::context::now());
    let next = HypercubeGrantStatus { observed_generation: generation, conditions };
    if next == before {
        return;
    }
    match apply_status(context, grant, &next).await {
        // The grant has changed or is deleted. The watch triggers another reconcile.
        Err(error) if error.is_conflict() || error.is_not_found() => {}
        Err(error) => tracing::warn!(name = grant.name_any(), %error, "cannot write the status of a grant"),
        Ok(()) => {
            if let GrantOutcome::Refused(reason, message) | GrantOutcome::Ineffective(reason, message) =
                outcome
            {
                context.events.warning(grant, reason, message.clone()).await;
            }
        }
    }
}
