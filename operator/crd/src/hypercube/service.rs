//! The Service for clients, and the host names of a `Hypercube`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

const HOSTS_MAX: usize = 32;
const HOST_LENGTH_MAX: usize = 253;
/// Maximum length of a DNS label.
const LABEL_LENGTH_MAX: usize = 63;

/// The Service for clients. It has the name of the Hypercube.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.nodePort) || self.type != 'ClusterIP'")
    .message("service.nodePort requires service.type NodePort or LoadBalancer"))]
#[x_kube(validation = Rule::new("!has(self.externalAddress) || \
    self.externalAddress.matches('^([A-Za-z0-9][-A-Za-z0-9.]*|\\\\[[0-9A-Fa-f:.]+\\\\]):[1-9][0-9]{0,4}$')")
    .message("service.externalAddress must be a host and a port, such as kafka.example.org:9092 or 192.0.2.7:30080"))]
pub struct ServiceSettings {
    /// ClusterIP accepts connections from inside the Kubernetes cluster. NodePort also accepts them at a port of every
    /// node, and LoadBalancer also at an external address. Add the external host names and addresses to `hosts`.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,
    /// Annotations of the Service, for example for a load balancer. They cannot replace annotations of the operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The port of every node. By default, Kubernetes chooses one. With the type NodePort and `hosts`, a change restarts the
    /// peers one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<u16>,
    /// The address that Kafka clients outside the cluster are sent to, as `host:port`. By default, they get the name that
    /// they have called or the first IP address of `hosts`, with the node port or port 8000 of a load balancer. Set it to
    /// choose among several IP addresses, or if a proxy has another port. A change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 259))]
    pub external_address: Option<String>,
}

/// Type of the Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// Connections from inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Also connections to a port of every node.
    NodePort,
    /// Also connections to an external address.
    LoadBalancer,
}

impl ServiceType {
    /// The value of `spec.type` in a Service.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}

/// A set of host names and addresses. A CEL rule of the spec checks them, because its message is clearer than that of a
/// pattern. [`host`] has the full check.
pub(super) fn hosts_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array",
        "maxItems": HOSTS_MAX,
        "x-kubernetes-list-type": "set",
        "items": { "type": "string", "maxLength": HOST_LENGTH_MAX },
    })
}

/// Normalizes a host as peers do: the shortest form of an IP address, or a host name in lower case. Returns `None` if
/// it is neither.
pub fn host(text: &str) -> Option<String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_label = |label: &str| {
        (1..=LABEL_LENGTH_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let is_name = text.len() <= HOST_LENGTH_MAX && text.split('.').all(is_label);
    (is_name && !ends_in_number(text)).then(|| text.to_ascii_lowercase())
}

/// Splits `host:port` or `[v6]:port`, and normalizes the [`host`]. Returns `None` if a part is missing or invalid.
pub fn host_and_port(text: &str) -> Option<(String, u16)> {
    let (name, port) = text.rsplit_once(':')?;
    let name = match name.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|address| address.contains(':'))?,
        None => Some(name).filter(|name| !name.contains(':'))?,
    };
    Some((host(name)?, port.parse().ok().filter(|port| *port > 0)?))
}

/// Whether the last label has only digits. Such a name cannot be in a URL or certificate, because it could be an IP
/// address.
pub fn ends_in_number(name: &str) -> bool {
    name.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_host_and_a_port() {
        assert_eq!(host_and_port("Kafka.example:9092"), Some(("kafka.example".into(), 9092)));
        assert_eq!(host_and_port("[2001:DB8::7]:443"), Some(("2001:db8::7".into(), 443)));
        for invalid in ["a.example", "a.example:", "a:0", "a:65536", ":80", "2001:db8::7", "[a]:80", "a,b:80"]
        {
            assert_eq!(host_and_port(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn host_is_a_name_or_an_address() {
        for (text, normalized) in [
            ("hcube.example.org", "hcube.example.org"),
            ("HCube.Example.ORG", "hcube.example.org"),
            ("machine-1", "machine-1"),
            ("3com.example", "3com.example"),
            ("192.0.2.7", "192.0.2.7"),
            ("2001:DB8:0:0::7", "2001:db8::7"),
        ] {
            assert_eq!(host(text).as_deref(), Some(normalized));
        }
        for invalid in [
            "",
            "a b",
            "http://a.example",
            "a.example:8000",
            "192.0.2.7:80",
            "[2001:db8::7]",
            "a,b",
            "-a",
            "a-",
            "a..b",
            "a.",
            "*.example",
            "under_score",
            "300.0.2.7",
            "peer.7",
            "12",
            "::x",
            &"a".repeat(64),
            &["a"; 128].join("."),
        ] {
            assert_eq!(host(invalid), None, "{invalid}");
        }
    }
}
