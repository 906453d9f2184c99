//! The status of a `Hypercube`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Amount;
use crate::topic::TopicDeletionPolicy;

/// The observed state of a hypercube.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HypercubeStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The operator that manages this Hypercube, as `namespace/lease`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,
    /// Number of peers in the cluster.
    #[serde(default)]
    pub replicas: i32,
    /// Label selector of the pods, for `kubectl scale` and autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Permanent cluster ID. It is assigned before the cluster is bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Number of peers at the bootstrap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_peers: Option<u16>,
    /// Whether the cluster was bootstrapped. It is never bootstrapped again. Peers that lose their volumes are
    /// replaced.
    #[serde(default)]
    pub bootstrapped: bool,
    /// Dimension of the hypercube, which is the length of a vertex label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dimension: Option<u8>,
    /// Current replication factor of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u8>,
    /// Current feature level of the cluster. `spec.featureLevel` cannot be lower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
    /// Addresses for clients outside the Kubernetes cluster, as `host:port`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external_addresses: Vec<String>,
    /// Peers of the cluster, by vertex.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<HypercubeMember>,
    /// Slots of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots: Option<SlotsStatus>,
    /// Number of the moves of leaders and replicas that load has caused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_by_load: Option<u64>,
    /// The largest requested volume size. `spec.storage.size` cannot be lower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::storage::observed_size_schema")]
    pub storage_size: Option<Amount>,
    /// Restore points of the archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<super::archive::RestorePointsStatus>,
    /// Progress of the secret rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_rotation: Option<RotationStatus>,
    /// Topics of HypercubeTopics with the deletionPolicy Delete or DeleteIfEmpty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub managed_topics: Vec<ManagedTopic>,
    /// Topics whose HypercubeTopics were deleted while the operator was not running, so that their deletionPolicy was
    /// not applied. To keep such a topic, create a HypercubeTopic with its name. To delete topics with their messages,
    /// set the annotation `hcube.dev/drop-orphans: ID,ID` on the Hypercube.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub orphaned_topics: Vec<OrphanedTopic>,
    /// Conditions: Ready, Reconciling, Stalled, Draining, Rebalancing, Degraded, PreviousCAAccepted and, with an archive, Archiving.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// A peer of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HypercubeMember {
    /// Vertex label, in binary digits.
    pub label: String,
    /// Vertex number. It equals the ordinal of the pod.
    pub vertex: u16,
    /// Node ID. It is never reused.
    pub node_id: u64,
    /// Name of the pod.
    pub pod: String,
    /// Zone of the pod, used as its failure domain.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// State of the peer: Up, Down, Joining or Leaving.
    pub state: HypercubeMemberState,
    /// Number of replicas that are assigned to the peer.
    pub replicas: u32,
}

/// State of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HypercubeMemberState {
    /// The peer is ready.
    Up,
    /// The peer is not ready or not reachable.
    Down,
    /// The peer is copying its first replicas.
    Joining,
    /// The peer is draining: its replicas move to other peers.
    Leaving,
}

/// Slots of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SlotsStatus {
    /// Number of slots.
    pub total: u32,
    /// Number of slots with fewer replicas than the replication factor.
    pub under_replicated: u32,
    /// Number of slots with replicas that move, or wait to move, to other peers.
    pub moving: u32,
}

/// Progress of a secret rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotationStatus {
    /// Number of the last rotation that was started.
    pub number: u32,
    /// Step of the rotation: Introduced, Switched, or Settled when it is complete.
    pub step: String,
}

/// A topic that is managed by a HypercubeTopic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ManagedTopic {
    /// Name of the topic.
    pub name: String,
    /// ID of the topic. A topic that is deleted and created again has a new ID.
    pub id: String,
    /// The HypercubeTopic, as `namespace/name`.
    pub resource: String,
    /// What happens to the topic when the HypercubeTopic is deleted.
    pub deletion_policy: TopicDeletionPolicy,
}

/// A topic whose HypercubeTopic was deleted while the operator was not running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OrphanedTopic {
    /// Name of the topic.
    pub name: String,
    /// ID of the topic. A topic that is deleted and created again has a new ID.
    pub id: String,
    /// The deleted HypercubeTopic, as `namespace/name`.
    pub resource: String,
}
