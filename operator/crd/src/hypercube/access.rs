//! Access and TLS settings of a `Hypercube`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ByteAmount;

/// Who may connect, in addition to the ServiceAccounts of the allowed namespaces, and how much each client may use.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessSettings {
    /// Further OpenID Connect issuers whose tokens are accepted, for example of a CI system. Their identities have no
    /// rights without a HypercubeGrant. A change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["url"]))]
    pub issuers: Vec<TokenIssuer>,
    /// Origins of web pages that may use the HTTP API (CORS), such as `https://shop.example`. They need a token like any
    /// client. There are none by default. A change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(max = 300), regex(pattern = r"^[A-Za-z][A-Za-z0-9+.-]*://[^/*,@?# ]+/?$"))
    )]
    pub allowed_origins: Vec<String>,
    /// Whether the peers serve the web console. The default is true. A change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<bool>,
    /// How much of the hypercube each namespace may use. The namespace of the Hypercube has no limits unless it is
    /// listed. A change applies at once, without a restart.
    #[serde(default)]
    pub quotas: QuotaSettings,
    /// Further ports for Kafka's users, whose rights are ACLs. Both are off by default. A change restarts the peers one at
    /// a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_listeners: Option<KafkaListeners>,
}

/// Further ports for Kafka's users.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct KafkaListeners {
    /// Port 9093 requires a client certificate, whose subject is the user. A Service of the type NodePort lacks this port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificates: Option<CertificatesListener>,
    /// Port 9092 has no TLS, takes no tokens, and is only for pods. With Login, clients need SCRAM. With Anonymous, a
    /// client without a login is User:ANONYMOUS. Unless the Service has the type ClusterIP, only NAME-peers has this port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plaintext: Option<PlaintextListener>,
}

/// The port for users with certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificatesListener {
    /// Secret in the same namespace, whose key `ca.crt` has the authorities of the clients. Its content can change
    /// without a restart.
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: String,
}

/// Who may use the port without TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PlaintextListener {
    /// Users with SCRAM.
    Login,
    /// Also clients without a login.
    Anonymous,
}

impl AccessSettings {
    /// The Secret with the authorities of users, if the port for certificates is on.
    #[must_use]
    pub fn users_ca_secret(&self) -> Option<&str> {
        Some(&self.kafka_listeners.as_ref()?.certificates.as_ref()?.ca_secret_name)
    }

    /// The mode of the port without TLS, if it is on.
    #[must_use]
    pub fn plaintext(&self) -> Option<PlaintextListener> {
        self.kafka_listeners.as_ref()?.plaintext
    }
}

/// Limits for each namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuotaSettings {
    /// Limits of each namespace.
    #[serde(default)]
    pub default: NamespaceQuota,
    /// Limits by namespace, or for `token:NAME` and `User:NAME`. They precede the default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 256))]
    pub namespaces: BTreeMap<String, NamespaceQuota>,
}

/// Limits of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceQuota {
    /// Number of topics that the namespace may own. The default is 10,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100_000))]
    pub topics: Option<u32>,
    /// Number of partitions of all topics that the namespace owns. The default is 100,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100_000_000))]
    pub partitions: Option<u32>,
    /// Requests per second at each peer. There is no limit by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub requests_per_second: Option<u32>,
    /// Published bytes per second at each peer, such as 50Mi. There is no limit by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish_bytes_per_second: Option<ByteAmount>,
}

/// An OpenID Connect issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenIssuer {
    /// URL of the issuer, as in the claim `iss` of its tokens.
    #[schemars(length(min = 9, max = 512), extend("pattern" = r"^https://[A-Za-z0-9.-]+(:[0-9]+)?(/[^?#]*)?$"))]
    pub url: String,
    /// Audience that the tokens must have. The default is `NAME.NAMESPACE.svc`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub audience: Option<String>,
}

/// TLS settings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsSettings {
    /// Secret of type `kubernetes.io/tls` in the same namespace, for example of cert-manager. Its certificate is used
    /// for the names that it contains. For all others, and without this field, the peers make their own certificates. A
    /// change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// Whether clients may connect that only know the certificate authority (CA) from before a rotation. Accept allows
    /// it until that CA expires; the condition PreviousCAAccepted has the date. Refuse ends it at once, for example after
    /// the key of the CA was stolen.
    #[serde(default, rename = "previousCA")]
    pub previous_ca: PreviousCa,
}

/// Whether clients may connect that only know a previous certificate authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum PreviousCa {
    /// Until that authority expires.
    #[default]
    Accept,
    /// Not at all.
    Refuse,
}
