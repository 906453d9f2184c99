//! The continuous backup of a `Hypercube`, and the restore from it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Without `@` and `?`, so that no password or signature is stored in the resource.
const URL_PATTERN: &str = r"^((s3|gs|az)://[^/@?#]|file:///)[^@?#]*$";
const ENDPOINT_PATTERN: &str = r"^https?://[^@?#]+$";
const DURATION_PATTERN: &str = r"^[1-9][0-9]{0,8}[smhd]$";

/// A continuous backup in an object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveSpec {
    /// `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH`, or `file:///archive/PATH` with claimName. Each Hypercube needs its own.
    #[schemars(length(max = 512), extend("pattern" = URL_PATTERN))]
    pub url: String,
    /// Access to the store.
    #[serde(flatten)]
    pub access: StoreAccessSpec,
    /// Time between two restore points, from `1s` to `1h`. The default is `30s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("pattern" = DURATION_PATTERN))]
    pub interval: Option<String>,
    /// How long restore points stay, such as `36h`. The default is `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("pattern" = DURATION_PATTERN))]
    pub window: Option<String>,
    /// How long messages stay on the volumes, such as `1h`. The archive then has the ONLY copy of older ones, and scaling copies little.
    /// Removing this field brings all messages back to the volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("pattern" = DURATION_PATTERN))]
    pub local_retention: Option<String>,
}

/// Access to an object store.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreAccessSpec {
    /// Secret with the credentials, such as the keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. New values need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// Uses credentials of the platform instead: WebIdentity on EKS and AKS, PodIdentity on EKS, or InstanceMetadata, also on GKE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["WebIdentity", "PodIdentity", "InstanceMetadata"]))]
    pub identity: Option<String>,
    /// URL of the server, if it is not that of the cloud provider. With `https://{bucket}.HOST`, requests to S3 are virtual-hosted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), extend("pattern" = ENDPOINT_PATTERN))]
    pub endpoint: Option<String>,
    /// Region of an S3 bucket. The default is `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub region: Option<String>,
    /// Secret whose key `ca.crt` has the certificate authorities of the endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Volume claim for a `file://` URL. All peers mount it, and do not start without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: Option<String>,
}

/// The restore of a new hypercube.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSpec {
    /// Selects the last restore point up to this time, such as `2026-12-17T08:00:00Z`. Retention then waits for `hcube archive resume`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub at: Option<String>,
    /// Only reads the archive at this URL, whose hypercube may keep running. With claimName, it is `file:///restore/PATH`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), extend("pattern" = URL_PATTERN))]
    pub url: Option<String>,
    /// Access to that store.
    #[serde(flatten)]
    pub access: StoreAccessSpec,
    /// Restores only these topics. Requires url.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub topics: Vec<String>,
    /// Takes the archive over at once, without watching for three intervals whether the old hypercube still writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_wait: bool,
    /// Restores all that is intact. The offsets of damaged messages become holes, which Events and the log of the first peer list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
}

/// The restore points of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestorePointsStatus {
    /// Time of the oldest restore point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_restore_point: Option<String>,
    /// Time of the newest restore point. It is updated twice a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_restore_point: Option<String>,
    /// Size of the messages in the last checkpoint.
    pub bytes: u64,
    /// Size of the messages that it has left for the next ones.
    pub pending_bytes: u64,
    /// The URL of the archive while it may have the only copy of some messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub only_copy_at: Option<String>,
    /// How long messages stay on the volumes, or `returning` until all are back there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_retention: Option<String>,
}
