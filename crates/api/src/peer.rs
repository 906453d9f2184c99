//! What one peer reports about itself: the connections of its clients, and its settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::label::Label;

/// The connections to the client port of one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeerConnections {
    /// The responding peer.
    pub peer: Label,
    /// The connections that the sender may see, the oldest first.
    pub connections: Vec<ConnectedClient>,
}

impl PeerConnections {
    /// Creates the list of a peer.
    #[must_use]
    pub fn new(peer: Label, connections: Vec<ConnectedClient>) -> Self {
        Self { peer, connections }
    }
}

/// The connection of a client.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ConnectedClient {
    /// IP address and port of the client, or of a proxy before it.
    pub address: String,
    /// `http/1.1`, `http/2` or `kafka`.
    pub protocol: String,
    /// The sender of the last request with a valid token: its identity, `administrator`, or `anyone` at a peer without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// The `client.id` of a Kafka client. Any text that the client has chosen, shortened to 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The first `User-Agent`, or name and version of a Kafka client's library. Also any text of up to 200 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub software: Option<String>,
    /// Age of the connection, in milliseconds.
    pub age_ms: u64,
    /// Time without a request in flight, in milliseconds. 0 during a subscription or a publish stream.
    pub idle_ms: u64,
    /// Number of requests. A subscription or a publish stream is one request.
    pub requests: u64,
    /// The kind of the last request, as in the label `operation` of metrics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_operation: Option<String>,
    /// Whether the request for this list came over this connection.
    #[serde(default)]
    pub own: bool,
}

/// The settings with which a peer runs. Secrets appear as the names of their files only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeerSettings {
    /// The responding peer.
    pub peer: Label,
    /// The value of each setting by its environment variable, such as `HCUBE_ZONE`. Empty if it is not set.
    pub settings: BTreeMap<String, String>,
    /// Limits that are fixed or follow from the memory of the peer, such as `connections_max`.
    pub limits: BTreeMap<String, u64>,
}

impl PeerSettings {
    /// Creates the settings of a peer.
    #[must_use]
    pub fn new(peer: Label, settings: BTreeMap<String, String>, limits: BTreeMap<String, u64>) -> Self {
        Self { peer, settings, limits }
    }
}
