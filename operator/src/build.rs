//! Builds the Kubernetes objects of a Hypercube from a valid spec and a plan. Pure.

mod archive;
mod external;
mod image_version;
mod network;
mod pod;
mod stateful_set;
mod volumes;

use std::collections::BTreeMap;
use std::net::IpAddr;

use hcube_crd::{Hypercube, HypercubeSpec};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::names::{DIGEST_ANNOTATION, ObjectNames};
pub use external::ExternalAccess;

/// Settings of the operator that apply to all Hypercubes.
#[derive(Debug, Clone)]
pub struct BuildDefaults {
    /// Image of the peers if `spec.image` is not set.
    pub image: String,
    /// The operator's namespace. The NetworkPolicy allows it to reach the administration port.
    pub operator_namespace: String,
    /// See [`crate::config::OperatorArgs::peer_listen_ip`].
    pub peer_listen_ip: IpAddr,
    /// See [`crate::openshift`].
    pub is_openshift: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct BuildInput<'i> {
    pub names: &'i ObjectNames,
    pub spec: &'i HypercubeSpec,
    pub owner: &'i OwnerReference,
    pub defaults: &'i BuildDefaults,
    pub external: &'i ExternalAccess,
    /// See [`crate::secrets::HypercubeSecrets::version`].
    pub secrets_version: &'i str,
    /// Pods of the StatefulSet.
    pub replicas: u16,
    /// Volume size in the StatefulSet's claim template.
    pub storage: &'i str,
    /// Storage class in the StatefulSet's claim template, or `None` for the default class.
    pub storage_class: Option<&'i str>,
    /// The maximum feature level of the peers.
    pub feature_level: Option<u32>,
    /// Whether the pods choose their user and group IDs. Otherwise the cluster does.
    pub has_fixed_ids: bool,
}

/// The objects of a Hypercube, except its Secret.
#[derive(Debug, Clone, PartialEq)]
pub struct HypercubeObjects {
    pub service_account: ServiceAccount,
    pub peer_service: Service,
    pub client_service: Service,
    pub disruption_budget: PodDisruptionBudget,
    /// `None` if `spec.networkPolicy.enabled` is false.
    pub network_policy: Option<NetworkPolicy>,
    pub stateful_set: StatefulSet,
    /// Whether the StatefulSet lacks the node port. Pods of it would be restarted a moment later.
    pub awaits_node_port: bool,
}

pub fn objects(input: BuildInput<'_>) -> HypercubeObjects {
    HypercubeObjects {
        service_account: with_digest(service_account(input)),
        peer_service: with_digest(network::peer_service(input)),
        client_service: with_digest(network::client_service(input)),
        disruption_budget: with_digest(disruption_budget(input)),
        network_policy: network::policy(input).map(with_digest),
        stateful_set: with_digest(stateful_set::stateful_set(input)),
        awaits_node_port: input.external.awaits_node_port,
    }
}

/// Returns the owner reference to a Hypercube that was read from the API server.
///
/// # Panics
/// The object has no name or uid.
pub fn owner_reference(hypercube: &Hypercube) -> OwnerReference {
    let owner = hypercube.controller_owner_ref(&()).expect("the API server sets name and uid");
    OwnerReference { block_owner_deletion: Some(false), ..owner }
}

/// Annotates an object with a digest of its content. The digest reveals fields that were removed since the last apply,
/// which a comparison with the live object cannot.
fn with_digest<K: Resource + Serialize>(mut object: K) -> K {
    let json = serde_json::to_value(&object).expect("Kubernetes objects are JSON");
    let digest = Sha256::digest(json.to_string().as_bytes());
    let digest = digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    object.annotations_mut().insert(DIGEST_ANNOTATION.to_owned(), digest);
    object
}

fn metadata(input: BuildInput<'_>, name: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(input.names.namespace.clone()),
        labels: Some(input.names.labels()),
        owner_references: Some(vec![input.owner.clone()]),
        ..ObjectMeta::default()
    }
}

fn selector(input: BuildInput<'_>) -> LabelSelector {
    LabelSelector { match_labels: Some(input.names.selector()), ..LabelSelector::default() }
}

/// Labels of the StatefulSet and its pods. They include the version of the image, not of the operator, so an upgrade of
/// the operator restarts no pods. Other objects have no version, because peers of two versions share them during an
/// update.
fn versioned_labels(input: BuildInput<'_>) -> BTreeMap<String, String> {
    let mut labels = input.names.labels();
    let version = image_version::of(image(input));
    labels.extend(version.map(|version| (image_version::LABEL.to_owned(), version)));
    labels
}

fn image(input: BuildInput<'_>) -> &str {
    input.spec.image.as_ref().unwrap_or(&input.defaults.image)
}

/// An account without any role. Peers have a token of it in a volume of their own.
fn service_account(input: BuildInput<'_>) -> ServiceAccount {
    let annotations = input.spec.service_account.as_ref().map(|account| account.annotations.clone());
    ServiceAccount {
        metadata: ObjectMeta { annotations, ..metadata(input, &input.names.name) },
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}

/// Allows the eviction of one peer at a time, and of none while another peer is not ready.
fn disruption_budget(input: BuildInput<'_>) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata: metadata(input, &input.names.name),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(1)),
            selector: Some(selector(input)),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}

#[cfg(test)]
mod tests;
