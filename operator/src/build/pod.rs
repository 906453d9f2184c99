//! The pod template of the peers. It meets the Pod Security Standard *restricted*.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use hcube_crd::Amount;
use hcube_crd::hypercube::{PlaintextListener, Resources, ends_in_number};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, LocalObjectReference,
    ObjectFieldSelector, PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements,
    SeccompProfile, SecurityContext, TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use super::archive::StoreVolumes;
use super::volumes::{self, CERTIFICATE_PATH, SECRETS_PATH, USERS_CA_PATH};
use super::{BuildInput, selector};
use crate::names::{
    ADMIN_PORT, CLIENT_PORT, FEATURE_LEVEL_ENV, KAFKA_CERTIFICATES_PORT, KAFKA_PLAINTEXT_PORT, ObjectNames,
    PEER_PORT, SECRETS_ANNOTATION,
};
use crate::secrets;

/// A user id that no user of the host has.
const USER_ID: i64 = 65_532;
/// Time for a peer to hand over its leaderships and exit, which takes a few seconds. Kubernetes checks a deleted namespace again after
/// half of this time, so a longer one would delay its deletion.
const TERMINATION_GRACE_SECONDS: i64 = 40;
/// How long a terminating peer still accepts connections. Other hosts take one or two seconds to remove its endpoint
/// from the Service.
const SHUTDOWN_DELAY_MS: u32 = 5_000;

/// What a peer reserves by default: the memory that it needs under load, see `docs/benchmarks.md`. Without requests, it
/// would be the first to be evicted from a full node.
const REQUESTS: [(&str, &str); 2] = [("cpu", "50m"), ("memory", "64Mi")];

/// Returns `None` for an empty collection, so that its field is not applied.
fn non_empty<T: Default + PartialEq + Clone>(collection: &T) -> Option<T> {
    (*collection != T::default()).then(|| collection.clone())
}

pub(super) fn template(input: BuildInput<'_>) -> PodTemplateSpec {
    let template = &input.spec.pod_template;
    let mut labels = template.labels.clone();
    labels.extend(super::versioned_labels(input));
    let mut annotations = template.annotations.clone();
    annotations.insert(SECRETS_ANNOTATION.to_owned(), input.secrets_version.to_owned());
    annotations.insert("kubectl.kubernetes.io/default-container".to_owned(), "hcube".to_owned());
    if let Some(account) = &input.spec.service_account {
        // Cloud providers give an identity only to new pods.
        annotations.insert("hcube.dev/service-account".to_owned(), json!(account.annotations).to_string());
    }
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(spec(input)),
    }
}

fn spec(input: BuildInput<'_>) -> PodSpec {
    let scheduling = &input.spec.scheduling;
    let pull_secret =
        |secret: &hcube_crd::hypercube::PullSecret| LocalObjectReference { name: secret.name.clone() };
    let pull_secrets: Vec<_> = input.spec.image_pull_secrets.iter().map(pull_secret).collect();
    let id = input.has_fixed_ids.then_some(USER_ID);
    PodSpec {
        service_account_name: Some(input.names.name.clone()),
        automount_service_account_token: Some(false),
        // A Service named "hcube" would add environment variables that start with HCUBE_, like those of the peer.
        enable_service_links: Some(false),
        termination_grace_period_seconds: Some(TERMINATION_GRACE_SECONDS),
        security_context: Some(PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: id,
            run_as_group: id,
            fs_group: id,
            fs_group_change_policy: Some("OnRootMismatch".into()),
            seccomp_profile: Some(SeccompProfile {
                type_: "RuntimeDefault".into(),
                ..SeccompProfile::default()
            }),
            ..PodSecurityContext::default()
        }),
        topology_spread_constraints: Some(topology_spread(input)),
        containers: vec![container(input)],
        volumes: Some(volumes::volumes(input)),
        image_pull_secrets: non_empty(&pull_secrets),
        node_selector: non_empty(&scheduling.node_selector),
        tolerations: non_empty(&scheduling.tolerations),
        affinity: scheduling.affinity.clone(),
        priority_class_name: scheduling.priority_class_name.clone(),
        ..PodSpec::default()
    }
}

/// Spreads the peers over zones, then over hosts.
fn topology_spread(input: BuildInput<'_>) -> Vec<TopologySpreadConstraint> {
    let constraint = |key: &str| TopologySpreadConstraint {
        max_skew: 1,
        topology_key: key.to_owned(),
        when_unsatisfiable: input.spec.scheduling.spread.as_str().to_owned(),
        label_selector: Some(selector(input)),
        // A zone in which no peer may run would otherwise count as empty, and limit the other zones to one peer.
        node_taints_policy: Some("Honor".into()),
        ..TopologySpreadConstraint::default()
    };
    ["topology.kubernetes.io/zone", "kubernetes.io/hostname"].map(constraint).into()
}

fn container(input: BuildInput<'_>) -> Container {
    let port = |(name, port): (&str, u16)| ContainerPort {
        name: Some(name.to_owned()),
        container_port: port.into(),
        protocol: Some("TCP".into()),
        ..ContainerPort::default()
    };
    Container {
        name: "hcube".into(),
        image: Some(super::image(input).to_owned()),
        image_pull_policy: input.spec.image_pull_policy.clone(),
        env: Some(environment(input)),
        ports: Some(super::network::ports(input).map(port).collect()),
        // Liveness does not depend on other peers.
        liveness_probe: Some(probe("/healthz", 10, 6)),
        // A peer stays ready once it has joined and caught up. A lost majority therefore does not empty the Service.
        readiness_probe: Some(probe("/readyz", 1, 3)),
        startup_probe: Some(probe("/healthz", 1, 300)),
        // The conditions of the Hypercube quote this message if the container crashes repeatedly.
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".into()]), ..Capabilities::default() }),
            ..SecurityContext::default()
        }),
        resources: Some(resources(&input.spec.resources)),
        volume_mounts: Some(volumes::mounts(input)),
        ..Container::default()
    }
}

fn probe(path: &str, period_seconds: i32, failure_threshold: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("client".into()),
            scheme: Some("HTTP".into()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(5),
        failure_threshold: Some(failure_threshold),
        ..Probe::default()
    }
}

/// Lets glibc return the memory of large messages to the system at once. It needs half as much memory then, and reads of much data
/// take a quarter longer.
const MALLOC: [(&str, &str); 3] =
    [("MALLOC_ARENA_MAX", "2"), ("MALLOC_MMAP_THRESHOLD_", "65536"), ("MALLOC_TRIM_THRESHOLD_", "65536")];

fn resources(resources: &Resources) -> ResourceRequirements {
    let quantities = |amounts: &BTreeMap<String, Amount>| -> BTreeMap<String, Quantity> {
        amounts.iter().map(|(name, amount)| (name.clone(), amount.into())).collect()
    };
    let mut requests = quantities(&resources.requests);
    // Kubernetes requests as much as the limit if there is only a limit.
    for (name, amount) in REQUESTS.into_iter().filter(|(name, _)| !resources.limits.contains_key(*name)) {
        requests.entry(name.to_owned()).or_insert_with(|| Quantity(amount.to_owned()));
    }
    ResourceRequirements {
        requests: non_empty(&requests),
        limits: non_empty(&quantities(&resources.limits)),
        ..ResourceRequirements::default()
    }
}

/// Whether the container has less than 1 GiB.
fn has_little_memory(resources: &Resources) -> bool {
    let limit = resources.limits.get("memory").and_then(Amount::units);
    limit.is_some_and(|bytes| bytes < 1 << 30)
}

/// Returns the host names that a peer accepts in requests, and that its certificate contains. They are normalized and
/// sorted, so that a new order or spelling in the spec does not restart the peers.
fn hosts(input: BuildInput<'_>) -> String {
    let names = input.names;
    let mut hosts = names.client_hosts();
    let pod = format!("$(POD_NAME).{}", names.peer_service());
    let suffixes = [String::new(), format!(".{}", names.namespace), format!(".{}.svc", names.namespace)];
    hosts.extend(suffixes.map(|suffix| format!("{pod}{suffix}")));
    hosts.push(peer_host(names));
    // The name of a namespace can be a number.
    hosts.retain(|host| !ends_in_number(host));
    hosts.extend(input.external.hosts());
    hosts.join(",")
}

/// Fully qualified DNS name of the pod. Kubernetes replaces the variable.
fn peer_host(names: &ObjectNames) -> String {
    format!("$(POD_NAME).{}.{}.svc.{}", names.peer_service(), names.namespace, names.domain)
}

/// Returns the environment of a peer; see `hcube_node::run`. Variables of the user come last and cannot replace those
/// of the operator.
fn environment(input: BuildInput<'_>) -> Vec<EnvVar> {
    let names = input.names;
    let listen = |port: u16| SocketAddr::new(input.defaults.peer_listen_ip, port).to_string();
    let variable =
        |name: &str, value: String| EnvVar { name: name.to_owned(), value: Some(value), ..EnvVar::default() };
    let pod_name = EnvVarSource {
        field_ref: Some(ObjectFieldSelector {
            field_path: "metadata.name".into(),
            api_version: Some("v1".into()),
        }),
        ..EnvVarSource::default()
    };
    let mut variables = vec![
        EnvVar { name: "POD_NAME".into(), value_from: Some(pod_name), ..EnvVar::default() },
        variable("HCUBE_DATA_DIR", "/data/hcube".into()),
        variable("HCUBE_CLIENT_LISTEN", listen(CLIENT_PORT)),
        variable("HCUBE_PEER_LISTEN", listen(PEER_PORT)),
        variable("HCUBE_ADMIN_LISTEN", listen(ADMIN_PORT)),
        variable("HCUBE_PEER_ADDRESS", format!("{}:{PEER_PORT}", peer_host(names))),
        variable("HCUBE_SECRET_FILE", format!("{SECRETS_PATH}/{}", secrets::PEER_SECRET_KEY)),
        variable("HCUBE_TOKEN_FILE", format!("{SECRETS_PATH}/{}", secrets::ADMIN_TOKEN_KEY)),
        variable("HCUBE_TLS_DIR", SECRETS_PATH.into()),
        variable("HCUBE_AUDIENCE", names.audience()),
        variable("HCUBE_HOME_NAMESPACE", names.namespace.clone()),
        variable("HCUBE_HOSTS", hosts(input)),
        variable("HCUBE_SHARED_HOSTS", input.external.shared_hosts()),
        variable("HCUBE_SHUTDOWN_DELAY_MS", SHUTDOWN_DELAY_MS.to_string()),
        variable("HCUBE_LOG_JSON", "true".into()),
    ];
    variables.extend(input.external.announced().map(|address| variable("HCUBE_ANNOUNCED_ADDRESS", address)));
    if input.spec.tls.secret_name.is_some() {
        variables.push(variable("HCUBE_CERTIFICATE_DIR", CERTIFICATE_PATH.into()));
    }
    if !input.spec.access.issuers.is_empty() {
        variables.push(variable("HCUBE_ISSUERS", json!(input.spec.access.issuers).to_string()));
    }
    if !input.spec.access.allowed_origins.is_empty() {
        // Sorted, so that a new order does not restart the peers.
        let origins: BTreeSet<&str> = input.spec.access.allowed_origins.iter().map(String::as_str).collect();
        variables.push(variable("HCUBE_ALLOWED_ORIGINS", Vec::from_iter(origins).join(",")));
    }
    if input.spec.access.users_ca_secret().is_some() {
        variables.push(variable("HCUBE_KAFKA_CERTIFICATES_PORT", KAFKA_CERTIFICATES_PORT.to_string()));
        variables.push(variable(
            "HCUBE_KAFKA_CLIENT_CA",
            format!("{USERS_CA_PATH}/{}", secrets::CA_CERTIFICATE_KEY),
        ));
    }
    if let Some(mode) = input.spec.access.plaintext() {
        variables.push(variable("HCUBE_KAFKA_PLAINTEXT_PORT", KAFKA_PLAINTEXT_PORT.to_string()));
        variables.push(variable("HCUBE_KAFKA_ANONYMOUS", (mode == PlaintextListener::Anonymous).to_string()));
    }
    if input.spec.access.console == Some(false) {
        variables.push(variable("HCUBE_NO_CONSOLE", "true".into()));
    }
    if let Some(bytes) = input.spec.limits.segment_bytes {
        variables.push(variable("HCUBE_SEGMENT_BYTES", bytes.to_string()));
    }
    if let Some(level) = input.feature_level {
        variables.push(variable(FEATURE_LEVEL_ENV, level.to_string()));
    }
    variables.extend(StoreVolumes::of(input.spec).variables);
    if has_little_memory(&input.spec.resources) {
        variables.extend(MALLOC.map(|(name, value)| variable(name, value.to_owned())));
    }
    let reserved: BTreeSet<String> = variables.iter().map(|variable| variable.name.clone()).collect();
    let additional = input.spec.pod_template.env.iter().filter(|variable| !reserved.contains(&variable.name));
    variables.extend(additional.cloned());
    variables
}
