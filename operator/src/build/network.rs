//! Services and the NetworkPolicy.

use hcube_crd::hypercube::ServiceType;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{BuildInput, metadata, selector};
use crate::names::{ADMIN_PORT, CLIENT_PORT, KAFKA_CERTIFICATES_PORT, KAFKA_PLAINTEXT_PORT, PEER_PORT};

/// IPv4 and IPv6 if the cluster has both. By default, Kubernetes only uses the first one.
const IP_FAMILIES: &str = "PreferDualStack";

/// The name and the number of a port.
type NamedPort = (&'static str, u16);

fn certificates_port(input: BuildInput<'_>) -> Option<NamedPort> {
    input.spec.access.users_ca_secret().map(|_| ("kafka-mtls", KAFKA_CERTIFICATES_PORT))
}

fn plaintext_port(input: BuildInput<'_>) -> Option<NamedPort> {
    input.spec.access.plaintext().map(|_| ("kafka-plain", KAFKA_PLAINTEXT_PORT))
}

/// All ports of a peer.
pub(super) fn ports(input: BuildInput<'_>) -> impl Iterator<Item = NamedPort> {
    let always = [("client", CLIENT_PORT), ("peer", PEER_PORT), ("admin", ADMIN_PORT)];
    always.into_iter().chain(certificates_port(input)).chain(plaintext_port(input))
}

fn service_port((name, port): NamedPort) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: port.into(),
        target_port: Some(IntOrString::String(name.to_owned())),
        protocol: Some("TCP".into()),
        ..ServicePort::default()
    }
}

/// The headless Service that gives each peer a DNS name. It includes pods that are not ready, because a peer only
/// becomes ready after other peers can reach it.
pub(super) fn peer_service(input: BuildInput<'_>) -> Service {
    Service {
        metadata: metadata(input, &input.names.peer_service()),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            ip_family_policy: Some(IP_FAMILIES.into()),
            cluster_ip: Some("None".into()),
            publish_not_ready_addresses: Some(true),
            selector: Some(input.names.selector()),
            ports: Some(ports(input).map(service_port).collect()),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// The Service for clients. It selects all ready peers.
pub(super) fn client_service(input: BuildInput<'_>) -> Service {
    let service = &input.spec.service;
    let mut metadata = metadata(input, input.names.client_service());
    if !service.annotations.is_empty() {
        metadata.annotations = Some(service.annotations.clone());
    }
    let port =
        ServicePort { node_port: service.node_port.map(i32::from), ..service_port(("client", CLIENT_PORT)) };
    let mut ports = vec![port];
    // Peers announce the number of this port, and a node port would have another one.
    ports
        .extend(certificates_port(input).filter(|_| service.kind != ServiceType::NodePort).map(service_port));
    ports.extend(plaintext_port(input).filter(|_| service.kind == ServiceType::ClusterIP).map(service_port));
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(service.kind.as_str().to_owned()),
            ip_family_policy: Some(IP_FAMILIES.into()),
            selector: Some(input.names.selector()),
            ports: Some(ports),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

fn allow(from: Option<Vec<NetworkPolicyPeer>>, ports: &[&str]) -> NetworkPolicyIngressRule {
    let port = |name: &&str| NetworkPolicyPort {
        port: Some(IntOrString::String((*name).to_owned())),
        protocol: Some("TCP".into()),
        ..NetworkPolicyPort::default()
    };
    NetworkPolicyIngressRule { from, ports: Some(ports.iter().map(port).collect()) }
}

fn match_label(key: &str, value: &str) -> Option<LabelSelector> {
    let labels = [(key.to_owned(), value.to_owned())].into();
    Some(LabelSelector { match_labels: Some(labels), ..LabelSelector::default() })
}

/// Allows traffic between peers, from the operator to the administration port, and from clients to the client port.
/// Outgoing connections are not restricted, because a rule cannot name the host of an object store.
pub(super) fn policy(input: BuildInput<'_>) -> Option<NetworkPolicy> {
    let policy = &input.spec.network_policy;
    if !policy.enabled {
        return None;
    }
    let peers = NetworkPolicyPeer { pod_selector: Some(selector(input)), ..NetworkPolicyPeer::default() };
    let operator = NetworkPolicyPeer {
        namespace_selector: match_label("kubernetes.io/metadata.name", &input.defaults.operator_namespace),
        pod_selector: match_label("app.kubernetes.io/name", "hcube-operator"),
        ..NetworkPolicyPeer::default()
    };
    let clients = (!policy.clients.is_empty()).then(|| policy.clients.clone());
    let mut ingress = vec![
        allow(Some(vec![peers]), &["peer", "client"]),
        allow(Some(vec![operator]), &["admin", "client"]),
        allow(clients.clone(), &["client"]),
    ];
    ingress.extend(certificates_port(input).map(|(name, _)| allow(clients.clone(), &[name])));
    // Only pods may connect without TLS. A rule with an empty list would allow all addresses.
    let all_pods = NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    };
    let mut pods = clients.unwrap_or_else(|| vec![all_pods]);
    pods.retain(|client| client.ip_block.is_none());
    ingress.extend(
        plaintext_port(input).filter(|_| !pods.is_empty()).map(|(name, _)| allow(Some(pods), &[name])),
    );
    Some(NetworkPolicy {
        metadata: metadata(input, &input.names.name),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selector(input)),
            policy_types: Some(vec!["Ingress".into()]),
            ingress: Some(ingress),
            ..NetworkPolicySpec::default()
        }),
    })
}
