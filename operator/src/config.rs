//! Command-line arguments and environment variables of the operator.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

#[derive(Debug, Clone, clap::Args)]
pub struct OperatorArgs {
    /// Image of the peers of each Hypercube without spec.image
    #[arg(long, env = "HCUBE_NODE_IMAGE", value_name = "IMAGE")]
    pub node_image: String,
    /// The only namespace to watch [default: all namespaces]
    #[arg(long, env = "HCUBE_WATCH_NAMESPACE", value_name = "NAMESPACE")]
    pub watch_namespace: Option<String>,
    /// DNS domain of the Kubernetes cluster
    #[arg(long, env = "HCUBE_CLUSTER_DOMAIN", value_name = "DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
    /// Listen address for health checks and metrics. `[::]` includes IPv4
    #[arg(long, env = "HCUBE_HTTP_LISTEN", value_name = "IP:PORT", default_value = "[::]:8080")]
    pub http_listen: SocketAddr,
    /// Name of the Lease for leader election
    #[arg(long, env = "HCUBE_LEASE", value_name = "NAME", default_value = "hcube-operator")]
    pub lease: String,
    /// Namespace of the operator
    #[arg(long, env = "POD_NAMESPACE", value_name = "NAMESPACE", default_value = "default")]
    pub namespace: String,
    /// Name of the operator's pod
    #[arg(long, env = "POD_NAME", value_name = "NAME")]
    pub pod: Option<String>,
    /// Addresses of the operator's pod. Peers listen on IPv6 only if one of them is IPv6
    #[arg(long, env = "POD_IPS", value_name = "IPS", value_delimiter = ',')]
    pub pod_ips: Vec<IpAddr>,
    /// Write logs as JSON. RUST_LOG sets the level
    #[arg(long, env = "HCUBE_LOG_JSON")]
    pub log_json: bool,
}

impl OperatorArgs {
    /// Identifies this operator in `status.operator`. All its replicas share the name.
    pub fn name(&self) -> String {
        format!("{}/{}", self.namespace, self.lease)
    }

    /// The only namespace to watch, or `None` for all namespaces.
    pub fn watched(&self) -> Option<&str> {
        // The chart always sets the variable, and leaves it empty for all namespaces.
        self.watch_namespace.as_deref().filter(|namespace| !namespace.is_empty())
    }

    /// Listen address of the peers, for all addresses of their pods. `[::]` includes IPv4. It is not the only value,
    /// because `spec.image` can name an old version, which cannot listen on `[::]` on nodes without IPv6.
    pub fn peer_listen_ip(&self) -> IpAddr {
        if self.pod_ips.iter().any(IpAddr::is_ipv6) {
            Ipv6Addr::UNSPECIFIED.into()
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Operator {
        #[command(flatten)]
        args: OperatorArgs,
    }

    #[test]
    fn peers_listen_on_ipv6_only_where_pods_have_it() {
        let listen = |options: &[&str]| {
            let line = [&["hcube-operator", "--node-image=hcube-node"], options].concat();
            Operator::parse_from(line).args.peer_listen_ip()
        };
        assert_eq!(listen(&[]), Ipv4Addr::UNSPECIFIED);
        assert_eq!(listen(&["--pod-ips=10.244.1.7"]), Ipv4Addr::UNSPECIFIED);
        assert_eq!(listen(&["--pod-ips=fd00::7"]), Ipv6Addr::UNSPECIFIED);
        assert_eq!(listen(&["--pod-ips=10.244.1.7,fd00::7"]), Ipv6Addr::UNSPECIFIED);
    }
}
