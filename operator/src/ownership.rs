//! Ownership: which of several operators manages a Hypercube. `status.operator` is the name of the owner.
//!
//! Two operators that manage the same Hypercube would overwrite each other's objects forever. An operator that finds
//! another owner in the status writes its own name and waits 30 s. If the old owner is alive, it reclaims the Hypercube
//! in that time. Then the operator whose name sorts last backs off.
//!
//! The Lease of the other operator shows whether it still runs. If that Lease cannot be read, the operator that backed
//! off tries again after two minutes.

mod lease;
pub(crate) mod tracker;

use std::time::{Duration, Instant};

use hcube_crd::Hypercube;
use kube::runtime::controller::Action;

use crate::context::Context;
use crate::error::Error;
use crate::status;
use tracker::OwnershipDecision;

/// How soon to reconcile again after a claim was written.
const AFTER_CLAIM: Duration = Duration::from_secs(2);
/// How often to read the Lease of the other operator.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Returns `None` if this operator may manage the Hypercube now. Otherwise returns when to check again.
///
/// # Errors
/// The claim cannot be written to the status.
pub async fn check(context: &Context, hypercube: &Hypercube) -> Result<Option<Action>, Error> {
    let (own, now) = (&context.operator, Instant::now());
    let uid = hypercube.metadata.uid.as_deref().unwrap_or_default();
    let status = hypercube.status.clone().unwrap_or_default();
    let owner = status.operator.clone();
    let other = owner.clone().unwrap_or_default();
    let mut decision = context.ownership.decide(uid, own, owner.as_deref(), now);
    if let OwnershipDecision::BackOff { pause, is_new } = decision {
        decision = match lease::is_current(context, &other).await {
            Some(true) => OwnershipDecision::BackOff { pause: pause.min(LEASE_CHECK_INTERVAL), is_new },
            Some(false) => {
                context.ownership.forget(uid);
                context.ownership.decide(uid, own, owner.as_deref(), now)
            }
            None => decision,
        };
    }
    let pause = match decision {
        OwnershipDecision::Manage => return Ok(None),
        OwnershipDecision::Wait(remaining) => remaining,
        OwnershipDecision::Claim { is_contested } => {
            let mut next = status;
            next.operator = Some(own.clone());
            status::patch(context, hypercube, &next).await?;
            context.ownership.claimed(uid, is_contested, now);
            if is_contested {
                warn(
                    context,
                    hypercube,
                    format!("{other} tried to manage this Hypercube, which {own} manages"),
                )
                .await;
            } else {
                let note = format!("{own} takes over this Hypercube from {other}");
                context.events.normal(hypercube, "TakenOver", note).await;
            }
            AFTER_CLAIM
        }
        OwnershipDecision::BackOff { pause, is_new } => {
            if is_new {
                let names = context.names(hypercube);
                context.metrics.remove_hypercube(&names.namespace, &names.name);
                warn(context, hypercube, format!("{other} manages this Hypercube, so {own} ignores it"))
                    .await;
            }
            pause
        }
    };
    Ok(Some(Action::requeue(pause)))
}

async fn warn(context: &Context, hypercube: &Hypercube, what: String) {
    tracing::warn!(name = hypercube.metadata.name, "{what}");
    let note = format!("{what}. Configure only one operator for each namespace (chart value watchNamespace)");
    context.events.warning(hypercube, "OperatorConflict", note).await;
}
