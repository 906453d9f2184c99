//! Requests of the Kubernetes operator to the peer in a pod. Other peers do not have these paths, so the OpenAPI document omits
//! them.

use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/pod`: what keeps the peer in a pod from working.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PodDiagnosis {
    /// The data directory, if the peer cannot start from it.
    pub unusable: Option<UnusableDirectory>,
    /// The data directories of all nodes that the hypercube of this peer has removed or replaced.
    pub retired: Vec<Incarnation>,
    /// The last DNS look-up, if it failed.
    pub failed_lookup: Option<FailedLookup>,
}

/// A data directory from which no peer can start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UnusableDirectory {
    /// ID of the directory. If the identity file cannot be read, it is only valid until the process ends.
    pub incarnation: Incarnation,
    /// Cluster ID and node ID in the identity file.
    pub owner: Option<(ClusterId, NodeId)>,
    /// What is damaged. `None` if the log is intact, and records the removal of its node.
    pub damage: Option<String>,
}

impl UnusableDirectory {
    /// Creates the description from its fields.
    #[must_use]
    pub fn new(incarnation: Incarnation, owner: Option<(ClusterId, NodeId)>, damage: Option<String>) -> Self {
        Self { incarnation, owner, damage }
    }
}

/// A host name that a peer cannot resolve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedLookup {
    /// The name.
    pub host: String,
    /// The error of the resolver.
    pub error: String,
    /// For how long all look-ups have failed.
    pub seconds: u64,
}

/// Body of `POST /v1/pod/discard`. The peer exits, and starts again with an empty data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiscardDirectory {
    /// ID of the directory. A peer with another one refuses the request, so a late retry deletes nothing.
    pub incarnation: Incarnation,
}
