//! Who may use a Hypercube: the allowed namespaces, the HypercubeGrants, and the ConfigMaps with settings for clients.
//!
//! The peers decide by their own copy of the rules, so that clients do not depend on the operator.

pub(crate) mod client_config;
mod grant_status;
mod ineffective;
mod missing;
pub(crate) mod namespaces;
mod policy;

use std::time::Duration;

use hcube_api::accounts::PolicyDefinition;
use hcube_core::access::Right;
use hcube_core::feature;
use hcube_crd::Hypercube;

#[cfg(test)]
pub(crate) use missing::clean_up;
pub(crate) use missing::handle_missing_hypercubes;

use crate::context::Context;
use crate::error::Error;
use crate::events::decisions::Decisions;
use crate::execute::step_failed;
use crate::peers::PeerEndpoint;
use crate::peers::any_peer::send_to_any;
use crate::plan::{BootstrapPhase, Notice, PlanInput};
use grant_status::GrantOutcome;

/// Limit for the requests to the peers. The status of the Hypercube is only written afterwards.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Updates the ConfigMaps for clients and the access rules of the peers. Returns notices for the failures.
pub(crate) async fn apply(
    context: &Context,
    hypercube: &Hypercube,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    ca_certificates: &str,
    decisions: &mut Decisions<'_>,
) -> Vec<Notice> {
    for failure in client_config::apply(context, hypercube, input.names, ca_certificates).await {
        // No notice: others must not be able to change the conditions of a Hypercube with a ConfigMap.
        decisions.other("ClientConfigFailed", failure).await;
    }
    update_rules(context, hypercube, input, peers).await
}

/// Sends the access rules to the peers if they have others, and updates the status of all grants. Returns notices if the
/// peers did not take the rules, and if a quota is invalid.
pub(crate) async fn update_rules(
    context: &Context,
    hypercube: &Hypercube,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
) -> Vec<Notice> {
    let namespaces = namespaces::admitted(hypercube, &context.stores.namespaces);
    let grants = context.stores.grants_of(input.names);
    let (mut policy, mut outcomes) =
        policy::build(input.names, namespaces, &hypercube.spec.access.quotas, &grants);
    // Older peers would refuse all rules because of this right.
    if input.observed.view.as_ref().is_some_and(|view| view.cluster.feature_level < feature::ACCOUNTS) {
        policy.observing_grants.clear();
        for (grant, outcome) in grants.iter().zip(&mut outcomes) {
            if grant.spec.verbs.contains(&Right::Observe) && *outcome == GrantOutcome::Applied {
                let message = "observe needs feature level 4; finish the upgrade. The other verbs apply";
                *outcome = GrantOutcome::Waiting("HypercubeNotReady", message.into());
            }
        }
    }
    let sent = match input.phase() {
        BootstrapPhase::Done(_) if input.observed.view.is_some() => {
            let sent = send_to_any(peers, |peer| send(context, peer, &policy));
            let sent = tokio::time::timeout(TIMEOUT, sent).await.unwrap_or(Err(Error::NoResponse));
            sent.map_err(Some)
        }
        _ => Err(None),
    };
    if let Err(error) = &sent {
        let waiting = format!("waiting until the Hypercube {} has the grant", input.names.name);
        let (reason, message) = match error {
            Some(error) => ("RequestFailed", format!("{waiting}: {error}")),
            None => ("HypercubeNotReady", waiting),
        };
        for outcome in outcomes.iter_mut().filter(|outcome| **outcome == GrantOutcome::Applied) {
            *outcome = GrantOutcome::Waiting(reason, message.clone());
        }
    }
    for (grant, outcome) in grants.iter().zip(&mut outcomes) {
        let excluded = namespaces::excluded_subjects(hypercube, &policy.namespaces, &grant.spec);
        if let Some(message) = excluded.filter(|_| *outcome == GrantOutcome::Applied) {
            *outcome = GrantOutcome::Refused("NamespaceNotAllowed", message);
        }
        if *outcome == GrantOutcome::Applied
            && let Some((reason, message)) = ineffective::part(input.spec, &input.names.namespace, grant)
        {
            *outcome = GrantOutcome::Ineffective(reason, message);
        }
    }
    for (grant, outcome) in grants.iter().zip(&outcomes) {
        grant_status::patch(context, grant, outcome).await;
    }
    let failure = |error| step_failed(format!("cannot send the access rules to the peers: {error}"));
    let failure = sent.err().flatten().map(failure);
    policy::quota_notice(&hypercube.spec.access.quotas).into_iter().chain(failure).collect()
}

async fn send(
    context: &Context,
    peer: &PeerEndpoint,
    policy: &PolicyDefinition,
) -> Result<(), hcube_client::Error> {
    if context.peers.access_policy(peer).await? == *policy {
        return Ok(());
    }
    context.peers.set_access_policy(peer, policy).await
}
