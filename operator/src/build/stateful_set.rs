//! The StatefulSet.

use hcube_crd::hypercube::DeletionPolicy;
use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{BuildInput, metadata, pod, selector, versioned_labels};
use crate::names::REPLICAS_ANNOTATION;

/// All pods start in parallel. Kubernetes only replaces pods that the operator deletes (`OnDelete`), so the operator
/// controls the order of a rolling update and its checks.
pub(super) fn stateful_set(input: BuildInput<'_>) -> StatefulSet {
    let names = input.names;
    let when_deleted = match input.spec.deletion_policy {
        DeletionPolicy::Retain => "Retain",
        DeletionPolicy::Delete => "Delete",
    };
    StatefulSet {
        metadata: ObjectMeta {
            labels: Some(versioned_labels(input)),
            annotations: Some([(REPLICAS_ANNOTATION.to_owned(), input.replicas.to_string())].into()),
            ..metadata(input, names.stateful_set())
        },
        spec: Some(StatefulSetSpec {
            replicas: Some(input.replicas.into()),
            service_name: Some(names.peer_service()),
            pod_management_policy: Some("Parallel".into()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".into()),
                ..StatefulSetUpdateStrategy::default()
            }),
            revision_history_limit: Some(3),
            selector: selector(input),
            persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: Some(when_deleted.into()),
                // The operator deletes the volume of a removed peer, after it has verified the removal.
                when_scaled: Some("Retain".into()),
            }),
            template: pod::template(input),
            volume_claim_templates: Some(vec![claim(input)]),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    }
}

fn claim(input: BuildInput<'_>) -> PersistentVolumeClaim {
    let storage = ("storage".to_owned(), Quantity(input.storage.to_owned()));
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some("data".into()),
            labels: Some(input.names.selector()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".into()]),
            volume_mode: Some("Filesystem".into()),
            resources: Some(VolumeResourceRequirements {
                requests: Some([storage].into()),
                ..VolumeResourceRequirements::default()
            }),
            storage_class_name: input.storage_class.map(str::to_owned),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}
