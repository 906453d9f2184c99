//! The resource `Hypercube`: a cluster of peers.

mod access;
mod archive;
mod pods;
mod service;
mod status;
mod storage;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use access::{
    AccessSettings, CertificatesListener, KafkaListeners, NamespaceQuota, PlaintextListener, PreviousCa,
    QuotaSettings, TlsSettings, TokenIssuer,
};
pub use archive::{ArchiveSpec, RestorePointsStatus, RestoreSpec, StoreAccessSpec};
pub use pods::{
    NetworkPolicySettings, PodTemplate, PullSecret, Resources, Scheduling, ServiceAccountSettings,
    SpreadPolicy,
};
pub use service::{ServiceSettings, ServiceType, ends_in_number, host, host_and_port};
pub use status::{
    HypercubeMember, HypercubeMemberState, HypercubeStatus, ManagedTopic, OrphanedTopic, RotationStatus,
    SlotsStatus,
};
pub use storage::{StorageSpec, WhenScaled};

/// The desired state of a hypercube.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Debug, Clone, PartialEq)]
#[kube(
    group = "hcube.dev",
    version = "v1alpha1",
    kind = "Hypercube",
    plural = "hypercubes",
    singular = "hypercube",
    shortname = "hc",
    category = "hcube",
    namespaced,
    status = "HypercubeStatus",
    derive = "PartialEq",
    doc = "A hypercube is a replicated publish/subscribe cluster. Each of its peers runs in a pod. \
           `kubectl scale` changes the number of peers.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#,
        description = "Whether clients can publish and subscribe"
    ),
    printcolumn(
        name = "Nodes",
        type_ = "integer",
        json_path = ".status.replicas",
        description = "Number of peers in the cluster"
    ),
    printcolumn(
        name = "Dimension",
        type_ = "integer",
        json_path = ".status.dimension",
        description = "Dimension of the hypercube, which is the length of a vertex label"
    ),
    printcolumn(
        name = "Under-replicated",
        type_ = "integer",
        json_path = ".status.slots.underReplicated",
        description = "Number of slots with fewer replicas than the replication factor"
    ),
    printcolumn(
        name = "Restore-point",
        type_ = "date",
        json_path = ".status.archive.newestRestorePoint",
        description = "Age of the newest restore point in the archive"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#,
        description = "Reason of the condition Ready",
        priority = 1
    ),
    printcolumn(
        name = "Moving",
        type_ = "integer",
        json_path = ".status.slots.moving",
        description = "Number of slots with replicas that move to other peers",
        priority = 1
    ),
    printcolumn(
        name = "Local-retention",
        type_ = "string",
        json_path = ".status.archive.localRetention",
        description = "How long messages stay on the volumes; older ones are in the archive only",
        priority = 1
    ),
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".status.clusterId",
        description = "Permanent cluster ID",
        priority = 1
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since the resource was created"
    ),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')")
        .message("the name must have 1 to 40 characters from a-z, 0-9 and -, start with a letter and not end with -"),
    // A size that the storage class cannot provide can be reverted, because status.storageSize still has the old size.
    validation = Rule::new("quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 \
        || (has(self.status) && has(self.status.storageSize) \
        && quantity(self.spec.storage.size).compareTo(quantity(self.status.storageSize)) >= 0)")
        .message("storage.size cannot be reduced, because volumes cannot shrink"),
    validation = Rule::new("!has(self.status) || !has(self.status.archive) || !has(self.status.archive.onlyCopyAt) \
        || (has(self.spec.archive) ? self.spec.archive.url : '') \
        in [self.status.archive.onlyCopyAt, has(oldSelf.spec.archive) ? oldSelf.spec.archive.url : '']")
        .message("the archive has the only copy of old messages, so it cannot be removed or get another url; remove \
            archive.localRetention first, and wait until status.archive.onlyCopyAt is gone"),
    // Before the cluster has an ID, no volume holds data. Later, only the actual number of slots is accepted.
    validation = Rule::new("self.spec.slots == oldSelf.spec.slots || !has(self.status) || !has(self.status.clusterId) \
        || (has(self.status.slots) && self.spec.slots == self.status.slots.total)")
        .message("slots cannot be changed after the hypercube was created"),
    validation = Rule::new("!has(self.status) || !has(self.status.clusterId) \
        || (has(self.spec.storage.storageClassName) ? self.spec.storage.storageClassName \
        : has(self.spec.storage.className) ? self.spec.storage.className : '') \
        == (has(oldSelf.spec.storage.storageClassName) ? oldSelf.spec.storage.storageClassName \
        : has(oldSelf.spec.storage.className) ? oldSelf.spec.storage.className : '')")
        .message("storage.storageClassName cannot be changed after the hypercube was created")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.replicas >= self.replicationFactor || self.replicas == 0")
        .message("replicas must be at least replicationFactor (3 by default), as each replica needs its own peer; 0 stops all"),
    validation = Rule::new("!has(self.restore) || has(self.restore.url) || has(self.archive)")
        .message("restore requires archive, which it takes over, or restore.url, which it only reads"),
    validation = Rule::new("!has(self.restore) || has(self.restore.url) || !has(self.restore.topics)")
        .message("restore.topics requires restore.url, because a part of an archive cannot continue it"),
    validation = Rule::new("!has(self.hosts) || self.hosts.all(host, \
        host.matches('^([A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?|[0-9A-Fa-f]*:[0-9A-Fa-f:.]*)$'))")
        .message("hosts must be host names or IP addresses without ports, such as hcube.example.org or 192.0.2.7")
)]
pub struct HypercubeSpec {
    /// Number of peers. The operator never changes this field, so `kubectl scale` and autoscalers can set it. 0 stops all
    /// peers, and keeps their volumes.
    #[serde(default = "replicas_default")]
    #[schemars(range(min = 0, max = 1024))]
    pub replicas: u16,
    /// Number of slots. Each slot is a replicated log, and all topics share the slots. A power of two. Cannot be
    /// changed after the hypercube was created.
    #[serde(default = "slots_default")]
    #[schemars(extend("enum" = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]))]
    pub slots: u16,
    /// Number of peers that store each message: 1, 3, 5 or 7. A publish needs a majority of them.
    #[serde(default = "replication_default")]
    #[schemars(extend("enum" = [1, 3, 5, 7]))]
    pub replication_factor: u8,
    /// Whether leaders move away from a peer that is busy for minutes, and replicas from one whose disk fills first. Each move is an
    /// Event. The default is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance_by_load: Option<bool>,
    /// Image of the peers. The default is an option of the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// When to pull the image: Always, IfNotPresent or Never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["Always", "IfNotPresent", "Never"]))]
    pub image_pull_policy: Option<String>,
    /// Secrets in the same namespace for pulling the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<PullSecret>,
    /// Resource requests and limits of each peer.
    #[serde(default)]
    pub resources: Resources,
    /// Volume of each peer.
    #[serde(default)]
    pub storage: StorageSpec,
    /// Constraints for the Kubernetes nodes that run the peers.
    #[serde(default)]
    pub scheduling: Scheduling,
    /// Additional labels, annotations and environment variables of the pods.
    #[serde(default)]
    pub pod_template: PodTemplate,
    /// Limits for the files of each peer.
    #[serde(default)]
    pub limits: PeerLimits,
    /// Service for clients.
    #[serde(default)]
    pub service: ServiceSettings,
    /// Maximum feature level of the hypercube. The level decides which network and disk formats the peers use. Without
    /// this field, it rises to the newest level that all peers support. It never falls, and an older version of hcube
    /// cannot run with a newer level. To be able to downgrade, set this field to `status.featureLevel` before an
    /// upgrade. A change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub feature_level: Option<u32>,
    /// Additional host names and IP addresses, without ports, that clients use to connect, for example those of a load
    /// balancer or an Ingress. Peers reject requests for other hosts. The names of the Service are always accepted. A
    /// change restarts the peers one at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "service::hosts_schema")]
    pub hosts: Vec<String>,
    /// Network access to the peers.
    #[serde(default)]
    pub network_policy: NetworkPolicySettings,
    /// Namespaces whose pods may use this hypercube. Each namespace owns the topics that it creates. To use topics of
    /// other namespaces, it needs a HypercubeGrant. The namespace of the Hypercube may use all topics.
    #[serde(default)]
    pub allowed_namespaces: AllowedNamespaces,
    /// Clients that are not pods of the allowed namespaces, and limits for all clients.
    #[serde(default)]
    pub access: AccessSettings,
    /// TLS certificates for clients.
    #[serde(default)]
    pub tls: TlsSettings,
    /// Continuous backup in an object store. Removing this field, or the Hypercube, keeps the objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveSpec>,
    /// Fills a new hypercube from an archive, whose number of slots it gets. `{}` restores the newest point of `archive`, and
    /// continues that archive. It has no effect on a hypercube that exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,
    /// ServiceAccount of the peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<ServiceAccountSettings>,
    /// What happens to the volumes when the Hypercube is deleted. Retain keeps them, and a new Hypercube with the same
    /// name continues with all messages. Delete removes them.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    /// Increase this number to replace the administration token, the peer secret and the certificate authority. The
    /// peers restart three times, one at a time, and stay connected during the rotation. Clients can connect with the
    /// previous certificate authority; see `tls.previousCA`.
    #[serde(default)]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub secret_rotation: u32,
    /// Pauses the operator. It still updates the status, but changes neither Kubernetes objects nor members.
    #[serde(default)]
    pub paused: bool,
}

fn replicas_default() -> u16 {
    3
}

fn slots_default() -> u16 {
    64
}

fn replication_default() -> u8 {
    3
}

/// What happens to the volumes of a deleted Hypercube.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// Keep the volumes.
    #[default]
    Retain,
    /// Delete the volumes.
    Delete,
}

/// Limits for the files of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PeerLimits {
    /// Size of a log segment in bytes: a multiple of 512 between 16 MiB and 2 GiB. The default is 64 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 16_777_216, max = 2_147_483_648_u64), extend("multipleOf" = 512))]
    pub segment_bytes: Option<u64>,
}

/// Namespaces that may use a Hypercube.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(self.from == 'Selector') == has(self.selector)")
    .message("allowedNamespaces.selector must be set if, and only if, from is Selector"))]
pub struct AllowedNamespaces {
    /// Same allows the namespace of the Hypercube, All allows every namespace, and Selector allows the namespaces that
    /// match the selector.
    #[serde(default)]
    pub from: NamespacesFrom,
    /// Selects namespaces by their labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<LabelSelector>,
}

/// How namespaces are selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum NamespacesFrom {
    /// The namespace of the Hypercube.
    #[default]
    Same,
    /// Every namespace.
    All,
    /// Namespaces that match a label selector.
    Selector,
}
