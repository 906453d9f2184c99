//! The archive, a continuous backup in an object store, and the restore from it. No request or response has credentials.

use hcube_core::ids::ClusterId;
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::admin::Bootstrap;
use crate::error::Problem;
use crate::json::UuidSchema;

/// The default directory with the credentials of a peer, beside its secret file.
pub const CREDENTIALS_DIR: &str = "archive-credentials";

const DAY_MS: u64 = 86_400_000;

/// Where an archive is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StoreAddress {
    /// `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH` or `file:///DIRECTORY`.
    pub url: String,
    /// URL of the server, if it is not that of the cloud provider. With `https://{bucket}.HOST`, requests to S3 are virtual-hosted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Region of an S3 bucket. Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Without it, each peer needs files with credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<CloudIdentity>,
}

/// A [`StoreAddress`] in a request. With a mistyped field, peers would use another store.
#[derive(Deserialize)]
#[serde(remote = "StoreAddress", deny_unknown_fields)]
struct RequestedAddress {
    url: String,
    endpoint: Option<String>,
    region: Option<String>,
    identity: Option<CloudIdentity>,
}

impl StoreAddress {
    /// An address with only a URL.
    #[must_use]
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), endpoint: None, region: None, identity: None }
    }
}

/// Credentials that the platform provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CloudIdentity {
    /// IAM roles for service accounts on AWS, or Workload ID on Azure.
    WebIdentity,
    /// EKS Pod Identity.
    PodIdentity,
    /// The metadata service of the machine, or Workload Identity on GKE.
    InstanceMetadata,
}

/// How often an archive gets a restore point, how long it keeps them, and how long the disks keep messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ArchiveSchedule {
    /// Time between two checkpoints, in milliseconds: a second to an hour.
    pub interval_ms: u64,
    /// How long restore points stay, in milliseconds: the interval to ten years.
    pub window_ms: u64,
    /// How long messages stay on the disks, in milliseconds. Older ones are in the archive only. Absent if all stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_retention_ms: Option<u64>,
}

impl Default for ArchiveSchedule {
    fn default() -> Self {
        Self { interval_ms: 30_000, window_ms: 7 * DAY_MS, local_retention_ms: None }
    }
}

impl ArchiveSchedule {
    /// Replaces the values that are given.
    #[must_use]
    pub fn with(self, interval_ms: Option<u64>, window_ms: Option<u64>) -> Self {
        Self {
            interval_ms: interval_ms.unwrap_or(self.interval_ms),
            window_ms: window_ms.unwrap_or(self.window_ms),
            ..self
        }
    }

    /// Validates the fields.
    ///
    /// # Errors
    /// `invalid-argument`. The detail begins with the name of the setting.
    pub fn check(self) -> Result<(), Problem> {
        let Self { interval_ms, window_ms, local_retention_ms } = self;
        if !(1000..=3_600_000).contains(&interval_ms) {
            return Err(Problem::invalid(format!("interval must be 1s to 1h, not {interval_ms} ms")));
        }
        if !(interval_ms..=3650 * DAY_MS).contains(&window_ms) {
            return Err(Problem::invalid(format!(
                "window must be between the interval and 3650d, not {window_ms} ms"
            )));
        }
        if local_retention_ms.is_some_and(|ms| !(1000..=3650 * DAY_MS).contains(&ms)) {
            return Err(Problem::invalid("local-retention must be 1s to 3650d"));
        }
        Ok(())
    }
}

/// The requested schedule. A missing value stays as the hypercube or the archive has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ScheduleChange {
    /// Time between two checkpoints, in milliseconds. 30 seconds for a new archive.
    pub interval_ms: Option<u64>,
    /// How long restore points stay, in milliseconds. 7 days for a new archive.
    pub window_ms: Option<u64>,
    /// How long messages stay on the disks, in milliseconds: a second to ten years. The archive then has the only copy of older ones.
    /// 0 brings all back, and is the value of a new archive. Needs feature level 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_retention_ms: Option<u64>,
}

impl ScheduleChange {
    /// Changes the values that are given.
    #[must_use]
    pub fn new(interval_ms: Option<u64>, window_ms: Option<u64>) -> Self {
        Self { interval_ms, window_ms, local_retention_ms: None }
    }

    /// The local retention after this change.
    #[must_use]
    pub fn local_retention_or(self, current_ms: Option<u64>) -> Option<u64> {
        self.local_retention_ms.or(current_ms).filter(|ms| *ms > 0)
    }

    /// Validates the values that are given.
    ///
    /// # Errors
    /// See [`ArchiveSchedule::check`].
    pub fn check(self) -> Result<(), Problem> {
        ArchiveSchedule {
            interval_ms: 1000,
            window_ms: DAY_MS,
            local_retention_ms: self.local_retention_or(None),
        }
        .with(self.interval_ms, self.window_ms)
        .check()
    }
}

impl From<ArchiveSchedule> for ScheduleChange {
    fn from(schedule: ArchiveSchedule) -> Self {
        let ArchiveSchedule { interval_ms, window_ms, local_retention_ms } = schedule;
        Self { interval_ms: Some(interval_ms), window_ms: Some(window_ms), local_retention_ms }
    }
}

/// Body of `PUT /v1/archive`, which enables the archive or changes its settings, and of `POST /v1/archive/check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PutArchive {
    /// Cluster ID.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// It must be empty, or have the archive of this hypercube.
    #[serde(deserialize_with = "RequestedAddress::deserialize")]
    pub store: StoreAddress,
    /// A missing value stays as it is. A new archive has 30 seconds and 7 days.
    #[serde(default)]
    pub schedule: ScheduleChange,
}

impl PutArchive {
    /// Creates the request from its fields.
    #[must_use]
    pub fn new(cluster_id: ClusterId, store: StoreAddress, schedule: ScheduleChange) -> Self {
        Self { cluster_id, store, schedule }
    }
}

/// Response to `GET /v1/archive`. Times are milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ArchiveOverview {
    /// Whether the hypercube has an archive.
    pub enabled: bool,
    /// Only for administrators.
    pub store: Option<StoreAddress>,
    /// As configured.
    pub schedule: ArchiveSchedule,
    /// The actual time between checkpoints, in milliseconds. Large states of the slots make it longer.
    pub interval_ms: u64,
    /// Time of the oldest restore point from which on no damage is known.
    pub oldest_restore_point_ms: Option<u64>,
    /// Time of the newest one. A total loss costs what came after it.
    pub newest_restore_point_ms: Option<u64>,
    /// Its age, in milliseconds.
    pub age_ms: Option<u64>,
    /// The number of its checkpoint.
    pub checkpoint: Option<u64>,
    /// Size of the messages in the last checkpoint. Older restore points take more space.
    pub bytes: u64,
    /// Size of the messages that the last checkpoint has left for the next ones.
    pub pending_bytes: u64,
    /// Whether old restore points stay until an administrator resumes.
    pub expiry_paused: bool,
    /// Whether the retention of topics waits for that too, after a restore to a given time.
    pub retention_paused: bool,
    /// Whether some messages may be in the archive only: with a local retention, and afterwards until all are back on the disks.
    #[serde(default)]
    pub has_only_copy: bool,
    /// What keeps the archive from working.
    pub fault: Option<ArchiveFailure>,
}

/// Why an archive or a restore does not work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ArchiveFailure {
    /// The kind of the failure.
    pub reason: ArchiveReason,
    /// Its cause.
    pub detail: String,
}

impl ArchiveFailure {
    /// Creates the failure from its fields.
    #[must_use]
    pub fn new(reason: ArchiveReason, detail: impl Into<String>) -> Self {
        Self { reason, detail: detail.into() }
    }

    /// The failure for which a request was refused.
    #[must_use]
    pub fn of(problem: &Problem) -> Option<Self> {
        let reason = ArchiveReason::deserialize(problem.extra.get("archive")?).ok()?;
        Some(Self::new(reason, &*problem.detail))
    }
}

impl From<ArchiveFailure> for Problem {
    fn from(failure: ArchiveFailure) -> Self {
        Self::invalid(failure.detail).with("archive", serde_json::json!(failure.reason))
    }
}

/// The kind of a failure. A refused request has it in the member `archive` of its problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ArchiveReason {
    /// The store does not respond, or fails.
    StoreUnavailable,
    /// The address or the credentials are wrong, or the store lacks a feature.
    StoreRefused,
    /// The archive belongs to another hypercube.
    InUse,
    /// The store has a checkpoint that this hypercube did not write.
    Fenced,
    /// An object is missing or damaged.
    Damaged,
    /// The last checkpoint is no restore point, for example because a slot had no leader.
    Incomplete,
    /// The archive has nothing for the requested time.
    NoRestorePoint,
    /// Any other cause, or a reason of a newer version.
    #[serde(other)]
    Other,
}

/// Response to `POST /v1/archive/checkpoint`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RequestedCheckpoint {
    /// A restore point with at least this number has all that was acknowledged before the request.
    pub checkpoint: u64,
}

/// What to restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RestoreSelection {
    /// The archive.
    #[serde(deserialize_with = "RequestedAddress::deserialize")]
    pub store: StoreAddress,
    /// The new hypercube takes the archive over, with this schedule. Without it, the archive is only read.
    pub take_over: Option<ScheduleChange>,
    /// Selects the last restore point up to this time, in milliseconds since 1970. Defaults to the newest one.
    pub at_ms: Option<u64>,
    /// Only these topics, without `take_over`.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub topics: Vec<Name>,
    /// A takeover does not watch whether the old hypercube still writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_wait: bool,
    /// Continues without what is damaged. Lost offsets become holes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
}

impl RestoreSelection {
    /// All topics at the newest restore point, read-only.
    #[must_use]
    pub fn new(store: StoreAddress) -> Self {
        Self {
            store,
            take_over: None,
            at_ms: None,
            topics: Vec::new(),
            skip_wait: false,
            accept_data_loss: false,
        }
    }
}

/// Body of `POST /v1/restore`, which creates a hypercube from an archive. Repeat it to get the progress.
///
/// Send it to the first founder, then with its `plan` to the others. When all have downloaded, send `finish` to the first one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StartRestore {
    /// The new hypercube. Its number of slots is that of the archive.
    pub bootstrap: Bootstrap,
    /// What to restore.
    pub selection: RestoreSelection,
    /// From the response of the first founder.
    pub plan: Option<u64>,
    /// Repeats a failed attempt at once. Otherwise that happens after a pause.
    #[serde(default)]
    pub retry: bool,
    /// Creates the hypercube if this peer has downloaded its replicas.
    #[serde(default)]
    pub finish: bool,
}

impl StartRestore {
    /// The first request to the first founder.
    #[must_use]
    pub fn new(bootstrap: Bootstrap, selection: RestoreSelection) -> Self {
        Self { bootstrap, selection, plan: None, retry: false, finish: false }
    }

    /// Validates the fields.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn check(&self) -> Result<(), Problem> {
        self.bootstrap.check()?;
        if self.selection.take_over.is_some() && !self.selection.topics.is_empty() {
            return Err(Problem::invalid("a restore of some topics cannot take the archive over"));
        }
        if self.selection.take_over.is_none() && self.selection.skip_wait {
            return Err(Problem::invalid("only a takeover waits, so remove skip_wait"));
        }
        self.selection.take_over.map_or(Ok(()), ScheduleChange::check)
    }
}

/// Response to `POST /v1/restore`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RestoreReport {
    /// How far the restore is.
    pub stage: RestoreStage,
    /// Stands for the chosen restore point.
    pub plan: Option<u64>,
    /// Its time, in milliseconds since 1970.
    pub restore_point_ms: Option<u64>,
    /// Its number of slots.
    pub slots: Option<u16>,
    /// How much of `total_bytes` has arrived.
    pub downloaded_bytes: u64,
    /// Size of the replicas, or of all records while a plan looks for their damage.
    pub total_bytes: u64,
    /// Why the last attempt has failed. It stays until another attempt gets further.
    pub failure: Option<ArchiveFailure>,
    /// How much longer a takeover watches for checkpoints of the old hypercube, in milliseconds.
    #[serde(default)]
    pub wait_ms: Option<u64>,
    /// The damage that the restore goes around, and what that costs. It is known before the download.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The steps of a restore, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum RestoreStage {
    /// The peer chooses the restore point. Before a takeover, it watches whether checkpoints still appear.
    #[default]
    Planning,
    /// It downloads its replicas.
    Downloading,
    /// It waits for `finish`.
    Downloaded,
    /// It is a member of the new hypercube.
    Finished,
}
