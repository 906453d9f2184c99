//! Names, labels and ports of a Hypercube's objects. The operator creates the objects, and the command line finds them.

use std::collections::BTreeMap;

/// Field manager of the operator, for server-side apply.
pub const FIELD_MANAGER: &str = "hcube-operator";
/// Port for clients.
pub const CLIENT_PORT: u16 = 8000;
/// Port for traffic between peers.
pub const PEER_PORT: u16 = 8100;
/// Port for Kafka clients with certificates.
pub const KAFKA_CERTIFICATES_PORT: u16 = 9093;
/// Port for Kafka clients without TLS.
pub const KAFKA_PLAINTEXT_PORT: u16 = 9092;
/// Port for administration.
pub const ADMIN_PORT: u16 = 8200;

/// Key of the administration tokens in the Secret, and name of their file. It has one token per line; clients send the
/// first one.
pub const ADMIN_TOKEN_KEY: &str = "admin-token";

/// Key of the certificate authority's certificates in the Secret and in the ConfigMap for clients. The first one signs.
pub const CA_CERTIFICATE_KEY: &str = "ca.crt";
/// Directory in which client pods mount token and settings.
pub const CLIENT_DIRECTORY: &str = "/hcube";
/// Lifetime of the tokens in client pods. The kubelet renews them after half of it.
pub const CLIENT_TOKEN_SECONDS: i64 = 172_800;

/// Label with the name of the Hypercube.
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
/// Label that all objects of the operator have.
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// Label of an object in another namespace: the namespace of the Hypercube.
pub const HYPERCUBE_NAMESPACE_LABEL: &str = "hcube.dev/hypercube-namespace";
/// Annotation of a volume claim: the ID of the removed node that used it.
pub const RETIRED_ANNOTATION: &str = "hcube.dev/retired-node";
/// Annotation of a volume claim whose peer joined after the bootstrap, or whose volume came with data. The claim is only deleted
/// after the peer was removed.
pub const JOINED_ANNOTATION: &str = "hcube.dev/joined";
/// Annotation of each applied object: a digest of the object.
pub const DIGEST_ANNOTATION: &str = "hcube.dev/digest";
/// Annotation of the StatefulSet: the number of pods that the operator has set.
pub const REPLICAS_ANNOTATION: &str = "hcube.dev/replicas";
/// Annotation of the pods: number and step of the secret rotation.
pub const SECRETS_ANNOTATION: &str = "hcube.dev/secrets";
/// Environment variable of the peers: their maximum feature level.
pub const FEATURE_LEVEL_ENV: &str = "HCUBE_FEATURE_LEVEL";
/// Annotation of a Hypercube: comma-separated IDs of orphaned topics to delete. A later topic of the same name has
/// another ID.
pub const DROP_ORPHANS_ANNOTATION: &str = "hcube.dev/drop-orphans";
/// Annotation of a Hypercube: comma-separated data to delete from its volumes. `POD/CLUSTER_ID/NODE_ID` is that of one node in one
/// pod. `CLUSTER_ID` is all data of another hypercube. An empty peer gets a new node ID, so each entry acts once.
pub const DISCARD_DATA_ANNOTATION: &str = "hcube.dev/discard-data";
/// Annotation of a new Hypercube: the cluster ID of a hypercube to resume, although its data is on newly provisioned volumes.
pub const ADOPT_DATA_ANNOTATION: &str = "hcube.dev/adopt-data";

/// The names of a Hypercube's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectNames {
    /// Name of the Hypercube.
    pub name: String,
    /// Namespace of the Hypercube.
    pub namespace: String,
    /// DNS domain of the Kubernetes cluster.
    pub domain: String,
}

impl ObjectNames {
    /// Name of the StatefulSet.
    pub fn stateful_set(&self) -> &str {
        &self.name
    }

    /// Name of the Service for clients.
    pub fn client_service(&self) -> &str {
        &self.name
    }

    /// Name of the headless Service, which gives each peer a DNS name.
    pub fn peer_service(&self) -> String {
        format!("{}-peers", self.name)
    }

    /// Name of the Secret with administration token, peer secret and certificate authority.
    pub fn secret(&self) -> String {
        format!("{}-secrets", self.name)
    }

    /// Name of the ConfigMap with certificate authority and settings for clients. Each allowed namespace has one. The
    /// name contains the namespace of the Hypercube, so that Hypercubes of the same name do not conflict.
    pub fn client_config(&self) -> String {
        format!("hcube-{}.{}", self.name, self.namespace)
    }

    /// Audience of the tokens for this Hypercube, and the host name that clients use.
    pub fn audience(&self) -> String {
        format!("{}.{}.svc", self.client_service(), self.namespace)
    }

    /// URL for clients in the Kubernetes cluster.
    pub fn client_url(&self) -> String {
        format!("https://{}:{CLIENT_PORT}", self.audience())
    }

    /// Name of a pod.
    pub fn pod(&self, ordinal: u16) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// Name of a pod's volume claim.
    pub fn claim(&self, ordinal: u16) -> String {
        format!("data-{}-{ordinal}", self.name)
    }

    /// Returns the ordinal of a pod or volume claim, or `None` if it belongs to another StatefulSet.
    pub fn ordinal(&self, object: &str) -> Option<u16> {
        let object =
            object.strip_prefix("data-").filter(|rest| rest.starts_with(&self.name)).unwrap_or(object);
        let digits = object.strip_prefix(&self.name)?.strip_prefix('-')?;
        digits.parse().ok().filter(|ordinal: &u16| ordinal.to_string() == digits)
    }

    /// Fully qualified DNS name of a pod.
    pub fn host(&self, ordinal: u16) -> String {
        format!("{}.{}.{}.svc.{}", self.pod(ordinal), self.peer_service(), self.namespace, self.domain)
    }

    /// Address of a pod for other peers.
    pub fn peer_address(&self, ordinal: u16) -> String {
        format!("{}:{PEER_PORT}", self.host(ordinal))
    }

    /// Address of a pod for clients.
    pub fn client_address(&self, ordinal: u16) -> String {
        format!("{}:{CLIENT_PORT}", self.host(ordinal))
    }

    /// Host names of the Service for clients.
    pub fn client_hosts(&self) -> Vec<String> {
        let (service, namespace) = (self.client_service(), &self.namespace);
        vec![
            service.to_owned(),
            format!("{service}.{namespace}"),
            format!("{service}.{namespace}.svc"),
            format!("{service}.{namespace}.svc.{}", self.domain),
        ]
    }

    /// Labels that select the pods. They must never change, because the selector of a StatefulSet is immutable.
    pub fn selector(&self) -> BTreeMap<String, String> {
        [("app.kubernetes.io/name", "hcube"), (INSTANCE_LABEL, &self.name), (MANAGED_BY_LABEL, FIELD_MANAGER)]
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }

    /// Labels of each object.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.selector();
        labels.insert("app.kubernetes.io/component".into(), "peer".into());
        labels.insert("app.kubernetes.io/part-of".into(), "hcube".into());
        labels
    }

    /// The selector in the format of the scale subresource.
    pub fn selector_text(&self) -> String {
        let pairs = self.selector().into_iter().map(|(key, value)| format!("{key}={value}"));
        pairs.collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinal_is_parsed_from_pod_and_claim_names() {
        let names =
            ObjectNames { name: "data-x".into(), namespace: "n".into(), domain: "cluster.local".into() };
        for ordinal in [0, 7, 1023] {
            assert_eq!(names.ordinal(&names.pod(ordinal)), Some(ordinal));
            assert_eq!(names.ordinal(&names.claim(ordinal)), Some(ordinal));
        }
        for other in ["data-x", "data-x-", "data-x-01", "data-x-y-0", "other-0", "data-x-70000"] {
            assert_eq!(names.ordinal(other), None, "{other}");
        }
        assert_eq!(names.peer_address(2), "data-x-2.data-x-peers.n.svc.cluster.local:8100");
        assert_eq!(names.client_config(), "hcube-data-x.n");
    }
}
