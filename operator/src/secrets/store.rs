//! Creates the Secret of a Hypercube and writes the steps of its rotation.

use std::time::SystemTime;

use hcube_crd::{Hypercube, HypercubeSpec};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use super::{HypercubeSecrets, RotationStep};
use crate::access::client_config;
use crate::build;
use crate::context::Context;
use crate::error::Error;
use crate::events::decisions::Decisions;
use crate::names::{FIELD_MANAGER, ObjectNames};
use crate::observe::ObservedPod;
use crate::plan::{Notice, PlanInput, Severity};

pub(crate) async fn load_or_create(
    context: &Context,
    hypercube: &Hypercube,
    names: &ObjectNames,
) -> Result<HypercubeSecrets, Error> {
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &names.namespace);
    if let Some(found) = api.get_opt(&names.secret()).await? {
        let invalid = || {
            Error::Object(format!(
                "the Secret {} has no valid {}, {}, {} or {}: restore its previous content",
                names.secret(),
                super::ADMIN_TOKEN_KEY,
                super::PEER_SECRET_KEY,
                super::CA_CERTIFICATE_KEY,
                super::CA_KEY_KEY
            ))
        };
        return HypercubeSecrets::from_object(&found).ok_or_else(invalid);
    }
    let mut secrets = HypercubeSecrets::new(hypercube.spec.secret_rotation)?;
    if hypercube.status.as_ref().is_some_and(|status| status.bootstrapped) {
        // The Secret was deleted. The peers use the previous CA until they restart.
        let previous = client_config::certificates(context, names);
        secrets.authorities.trust_previous(&previous.unwrap_or_default());
    }
    let object = secrets.to_object(names, build::owner_reference(hypercube));
    // `create` fails if the Secret exists by now. `apply` would overwrite it.
    let parameters = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
    secrets.resource_version = api.create(&parameters, &object).await?.metadata.resource_version;
    context.metrics.count_write();
    Ok(secrets)
}

/// Writes what the Secret lacks or what the user no longer wants. Must succeed before the pods that need it are created.
pub(crate) async fn complete(
    context: &Context,
    hypercube: &Hypercube,
    names: &ObjectNames,
    secrets: HypercubeSecrets,
) -> Result<HypercubeSecrets, Error> {
    let completed = secrets.completed(hypercube.spec.tls.previous_ca)?;
    if completed == secrets { Ok(secrets) } else { write(context, names, completed).await }
}

async fn write(
    context: &Context,
    names: &ObjectNames,
    secrets: HypercubeSecrets,
) -> Result<HypercubeSecrets, Error> {
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &names.namespace);
    let patch = json!({
        // A former leader has an old version, and must not replace the secrets of its successor.
        "metadata": { "resourceVersion": secrets.resource_version, "annotations": secrets.annotations() },
        // `stringData` takes precedence, so the key is only removed if there is none.
        "data": { super::OTHER_CA_KEY_KEY: null },
        "stringData": secrets.string_data(),
    });
    let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    let written = api.patch(&names.secret(), &parameters, &Patch::Merge(&patch)).await?;
    context.metrics.count_write();
    Ok(HypercubeSecrets { resource_version: written.metadata.resource_version, ..secrets })
}

/// Writes the next step of a rotation if one is due. Returns the current secrets.
pub(crate) async fn rotate(
    context: &Context,
    hypercube: &Hypercube,
    input: PlanInput<'_>,
    secrets: &HypercubeSecrets,
    decisions: &mut Decisions<'_>,
) -> Result<HypercubeSecrets, Error> {
    let now = SystemTime::now();
    let (certificates, started) = (secrets.ca_certificates(), secrets.step_started);
    let is_rolled_out = is_rolled_out(input, secrets)
        && (!secrets.needs_clients()
            || client_config::is_rolled_out(context, input.names, &certificates, started, now));
    let Some(next) = secrets.next(hypercube.spec.secret_rotation, is_rolled_out, now)? else {
        return Ok(secrets.clone());
    };
    let next = write(context, input.names, next).await?;
    decisions.rotation(&next).await;
    Ok(next)
}

/// Reports an unfinished rotation. It ends after all peers have restarted three times.
pub(crate) fn progress(spec: &HypercubeSpec, secrets: &HypercubeSecrets) -> Option<Notice> {
    if secrets.step == RotationStep::Settled && secrets.rotation >= spec.secret_rotation {
        return None;
    }
    let message = match secrets.step {
        RotationStep::Settled => "waiting to rotate the secrets",
        RotationStep::Introduced => "rotating the secrets: step 1 of 3",
        RotationStep::Switched => "rotating the secrets: step 2 of 3",
    };
    Some(Notice { severity: Severity::Progressing, reason: "SecretRotation", message: message.into() })
}

/// Whether all pods run with the current secrets.
fn is_rolled_out(input: PlanInput<'_>, secrets: &HypercubeSecrets) -> bool {
    let Some(set) = &input.observed.stateful_set else { return false };
    let Some(revision) = &set.revision else { return false };
    let complete = set.replicas > 0 && input.observed.pods.len() == usize::from(set.replicas);
    let is_current =
        |pod: &ObservedPod| pod.ready && !pod.terminating && pod.revision.as_ref() == Some(revision);
    set.secrets_version == secrets.version() && complete && input.observed.pods.values().all(is_current)
}
