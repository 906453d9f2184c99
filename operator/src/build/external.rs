//! The addresses of a Hypercube for clients outside the Kubernetes cluster. Peers announce them to Kafka clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hcube_crd::HypercubeSpec;
use hcube_crd::hypercube::{ServiceType, host, host_and_port};
use k8s_openapi::api::core::v1::Service;

use crate::names::CLIENT_PORT;

/// How clients outside the cluster reach the Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalAccess {
    /// Normalized and sorted, so that a new order or spelling in the spec does not restart the peers.
    hosts: BTreeSet<String>,
    /// `None` if the Service is not reachable from outside, or has no node port yet.
    port: Option<u16>,
    /// `spec.service.externalAddress`.
    announced: Option<String>,
    /// Whether Kubernetes has yet to choose the node port that the peers need.
    pub awaits_node_port: bool,
}

impl ExternalAccess {
    /// `service` is the live Service for clients.
    pub fn new(spec: &HypercubeSpec, service: Option<&Service>) -> Self {
        let announced = spec.service.external_address.as_deref().and_then(host_and_port);
        let mut hosts: BTreeSet<String> = spec.hosts.iter().filter_map(|text| host(text)).collect();
        hosts.extend(announced.iter().map(|(host, _)| host.clone()));
        let port = match (&announced, spec.service.kind) {
            (Some((_, port)), _) => Some(*port),
            (None, ServiceType::NodePort) => spec.service.node_port.or_else(|| node_port(service?)),
            (None, ServiceType::LoadBalancer) => Some(CLIENT_PORT),
            (None, ServiceType::ClusterIP) => None,
        };
        Self {
            awaits_node_port: spec.service.kind == ServiceType::NodePort
                && port.is_none()
                && !hosts.is_empty(),
            announced: announced.map(|(host, port)| address(&host, port)),
            hosts,
            port,
        }
    }

    /// The host names and IP addresses that clients outside use.
    pub(super) fn hosts(&self) -> impl Iterator<Item = String> {
        self.hosts.iter().cloned()
    }

    /// The value of `HCUBE_SHARED_HOSTS`. `localhost` is the host of `kubectl port-forward`.
    ///
    /// A peer cannot tell which IP address a client has called, and sends all such clients to the shared one. So IP addresses
    /// are only shared if they lead to the Service.
    pub(super) fn shared_hosts(&self) -> String {
        let shared = self.hosts.iter().filter_map(|host| match self.port {
            Some(CLIENT_PORT) => Some(host.clone()),
            Some(port) => Some(address(host, port)),
            None => host.parse::<IpAddr>().is_err().then(|| host.clone()),
        });
        let shared: BTreeSet<String> = shared.chain(["localhost".to_owned()]).collect();
        Vec::from_iter(shared).join(",")
    }

    /// The value of `HCUBE_ANNOUNCED_ADDRESS`.
    pub(super) fn announced(&self) -> Option<String> {
        self.announced.clone()
    }

    /// The addresses for the status, as `host:port`.
    pub fn addresses(&self) -> Vec<String> {
        match (&self.announced, self.port) {
            (Some(announced), _) => vec![announced.clone()],
            (None, Some(port)) => self.hosts.iter().map(|host| address(host, port)).collect(),
            (None, None) => Vec::new(),
        }
    }
}

fn node_port(service: &Service) -> Option<u16> {
    service.spec.as_ref()?.ports.as_ref()?.first()?.node_port?.try_into().ok()
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn access(service: Value, node_port: Option<u16>) -> ExternalAccess {
        let spec = json!({"service": service, "hosts": ["A.example", "2001:DB8::7", "192.0.2.7"]});
        let live = json!({"spec": {"ports": [{"port": 8000, "nodePort": node_port}]}});
        ExternalAccess::new(
            &serde_json::from_value(spec).unwrap(),
            Some(&serde_json::from_value(live).unwrap()),
        )
    }

    #[test]
    fn peers_get_the_port_at_which_the_service_is_reached() {
        for (service, live, shared) in [
            (json!({}), None, "a.example,localhost"),
            (json!({"type": "LoadBalancer"}), Some(31_000), "192.0.2.7,2001:db8::7,a.example,localhost"),
            (
                json!({"type": "NodePort"}),
                Some(31_000),
                "192.0.2.7:31000,[2001:db8::7]:31000,a.example:31000,localhost",
            ),
            (
                json!({"type": "NodePort", "nodePort": 30_080}),
                Some(31_000),
                "192.0.2.7:30080,[2001:db8::7]:30080,a.example:30080,localhost",
            ),
        ] {
            let access = access(service, live);
            assert_eq!(access.shared_hosts(), shared);
            assert_eq!((access.announced(), access.awaits_node_port), (None, false));
        }
        assert!(access(json!({"type": "NodePort"}), None).awaits_node_port);
        assert_eq!(access(json!({}), None).addresses(), [""; 0]);
    }

    #[test]
    fn an_external_address_replaces_all_others() {
        let access = access(json!({"type": "NodePort", "externalAddress": "B.example:443"}), None);
        assert_eq!(access.announced().as_deref(), Some("b.example:443"));
        assert_eq!(access.addresses(), ["b.example:443"]);
        assert!(access.hosts().any(|host| host == "b.example") && !access.awaits_node_port);
    }
}
