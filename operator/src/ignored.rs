//! Finds the fields of a valid spec that have no effect. Released versions accept them, so they cause a warning and no error. Pure.

use std::collections::BTreeMap;

use hcube_crd::HypercubeSpec;
use k8s_openapi::api::core::v1::PodTemplateSpec;

use crate::archive::{ARCHIVE, RESTORE};
use crate::build::HypercubeObjects;
use crate::plan::{BootstrapPhase, PlanAction, PlanInput, ReconcilePlan};

/// The reason of the Events.
pub(crate) const FIELD_IGNORED: &str = "FieldIgnored";

/// Returns a message for each field, which begins with its path. `rotation` is the number of the last rotation of the secrets.
pub(crate) fn fields(spec: &HypercubeSpec, objects: &HypercubeObjects, rotation: u32) -> Vec<String> {
    let template = objects.stateful_set.spec.as_ref().map(|set| &set.template);
    let mut messages = template.map(|template| replaced_by_operator(spec, template)).unwrap_or_default();
    if !spec.network_policy.enabled && !spec.network_policy.clients.is_empty() {
        messages
            .push("networkPolicy.clients admits all sources, because networkPolicy.enabled is false".into());
    }
    if spec.secret_rotation < rotation {
        messages.push(format!(
            "secretRotation is {}, but the secrets are those of rotation {rotation}; to replace them, set it to {}",
            spec.secret_rotation,
            rotation + 1
        ));
    }
    let archive = spec.archive.iter().map(|archive| (ARCHIVE, &archive.access));
    for (field, access) in archive.chain(spec.restore.iter().map(|restore| (RESTORE, &restore.access))) {
        if access.claim_name.is_some() && (access.secret_name.is_some() || access.ca_secret_name.is_some()) {
            messages
                .push(format!("{field}.claimName needs no credentials; remove secretName and caSecretName"));
        }
    }
    messages
}

/// `spec.restore` may stay after its restore. So it is only reported with a changed spec, and when old volumes prevent the restore.
pub(crate) fn restore(input: PlanInput<'_>, plan: &ReconcilePlan, generation: Option<i64>) -> Option<String> {
    let adopts = plan.actions.iter().any(|action| matches!(action, PlanAction::Adopt { .. }));
    let has_changed =
        matches!(input.phase(), BootstrapPhase::Done(_)) && input.status.observed_generation != generation;
    (input.spec.restore.is_some() && (adopts || has_changed)).then(|| {
        "restore only fills empty volumes, and these have data. To restore again, delete the Hypercube and its volumes, or use \
         restore.url in a second Hypercube"
            .into()
    })
}

fn replaced_by_operator(spec: &HypercubeSpec, template: &PodTemplateSpec) -> Vec<String> {
    let desired = &spec.pod_template;
    let metadata = template.metadata.clone().unwrap_or_default();
    let replaced =
        |field: &str, desired: &BTreeMap<String, String>, actual: Option<BTreeMap<String, String>>| {
            let actual = actual.unwrap_or_default();
            let keys = desired.iter().filter(|(key, value)| actual.get(*key) != Some(value));
            keys.map(|(key, _)| format!("{field}.{key}")).collect::<Vec<_>>()
        };
    let mut paths = replaced("labels", &desired.labels, metadata.labels);
    paths.extend(replaced("annotations", &desired.annotations, metadata.annotations));
    let containers = template.spec.iter().flat_map(|pod| &pod.containers);
    let actual: Vec<_> = containers.flat_map(|container| container.env.iter().flatten()).collect();
    let variables = desired.env.iter().filter(|variable| !actual.contains(variable));
    paths.extend(variables.map(|variable| format!("env.{}", variable.name)));
    paths.iter().map(|path| format!("podTemplate.{path} is set by the operator; remove it")).collect()
}
