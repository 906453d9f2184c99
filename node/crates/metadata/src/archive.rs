//! What the metadata knows about the archive in object storage. It never has credentials.

mod local_retention;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use serde::{Deserialize, Serialize};

use crate::tiering::Tiering;

/// Longest text in a location or a problem.
const TEXT_BYTES_MAX: usize = 2_000;

/// Where an archive is. An empty text is unset.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct ArchiveLocation {
    /// For example `s3://bucket/prod`. One URL is one chain of checkpoints.
    pub url: String,
    /// The server, unless it is that of the cloud.
    pub endpoint: String,
    /// The region of the bucket.
    pub region: String,
    /// The kind of identity that peers use in place of a secret.
    pub identity: String,
}

/// The settings of an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveSettings {
    /// Where it is.
    pub location: ArchiveLocation,
    /// Time between two checkpoints.
    pub interval_ms: u64,
    /// How long restore points stay. Only the time in which the hypercube runs counts.
    pub window_ms: u64,
}

impl ArchiveSettings {
    /// The allowed intervals.
    pub const INTERVALS_MS: RangeInclusive<u64> = 1_000..=3_600_000;

    /// A checkpoint every 30 seconds, kept for 7 days.
    #[must_use]
    pub fn new(location: ArchiveLocation) -> Self {
        Self { location, interval_ms: 30_000, window_ms: 7 * 86_400_000 }
    }

    /// Checks the limits. Only the store can check the location.
    ///
    /// # Errors
    /// [`ArchiveCause::Invalid`].
    pub fn check(&self) -> Result<(), ArchiveProblem> {
        let Self { location, interval_ms, window_ms } = self;
        let ArchiveLocation { url, endpoint, region, identity } = location;
        let detail = if url.is_empty() {
            "the archive has no URL; set one, such as s3://bucket/prod".to_owned()
        } else if [url, endpoint, region, identity].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            format!("the URL, endpoint and region of an archive have at most {TEXT_BYTES_MAX} bytes")
        } else if !Self::INTERVALS_MS.contains(interval_ms) {
            format!("invalid interval of the archive: {interval_ms} ms (must be 1 second to 1 hour)")
        } else if window_ms < interval_ms {
            format!("invalid window of the archive: {window_ms} ms (must be at least the interval)")
        } else {
            return Ok(());
        };
        Err(ArchiveCause::Invalid.with(detail))
    }
}

/// A complete checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// Its position in the chain, from 1.
    pub number: u64,
    /// Random. A deleted checkpoint can be created again by a fenced hypercube, but with another id.
    pub id: u64,
    /// Milliseconds since 1970. It has nothing that was written later.
    pub time_ms: u64,
}

/// The kind of an [`ArchiveProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveCause {
    /// The store or a peer did not respond. A retry may succeed.
    Unavailable,
    /// The store refuses the location or the credentials, or it overwrites objects.
    Refused,
    /// The newest checkpoint in the store is not the last one of this hypercube.
    Fenced,
    /// An object is missing, or has a wrong checksum.
    Damaged,
    /// The last checkpoints are no restore points, for example because a slot has no leader.
    Incomplete,
    /// The upload has not caught up yet.
    Behind,
    /// The location has the archive of another hypercube.
    Used,
    /// Another hypercube still writes checkpoints there.
    StillWritten,
    /// The location has no restore point, or none for that time.
    NoRestorePoint,
    /// A wrong setting, time or topic, or an archive of a newer version.
    Invalid,
    /// The hypercube has no archive.
    Disabled,
    /// A restore cannot write to the local disk.
    Disk,
}

impl ArchiveCause {
    /// A problem of this kind. A long detail is shortened.
    #[must_use]
    pub fn with(self, detail: impl Into<String>) -> ArchiveProblem {
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(TEXT_BYTES_MAX));
        ArchiveProblem { cause: self, detail }
    }
}

/// Why an archive is not written, or a command has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct ArchiveProblem {
    /// For programs.
    pub cause: ArchiveCause,
    /// What has happened, and the next step.
    pub detail: String,
}

/// The archive at a confirmed checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ArchiveSummary {
    /// The number of that checkpoint, which may be incomplete.
    pub number: u64,
    /// The oldest restore point.
    pub oldest: Option<RestorePoint>,
    /// The newest restore point.
    pub newest: Option<RestorePoint>,
    /// Size of the checkpoint's records and states. Older checkpoints take further space.
    pub bytes: u64,
    /// Size of the records that it lacks, approximately.
    pub pending_bytes: u64,
    /// The actual interval. It exceeds that of the settings if the states are large.
    pub interval_ms: u64,
}

/// The checkpoint from which the founders of a restored hypercube download their replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSource {
    /// Its archive.
    pub location: ArchiveLocation,
    /// The checkpoint that was chosen.
    pub point: RestorePoint,
    /// The checkpoint to download, unless the state has a draft. Before level 5, a takeover had written its own by then.
    pub checkpoint: RestorePoint,
    /// The first term and log index of all slots.
    pub first_index: u64,
}

/// The replicated state of the archive.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ArchiveState {
    /// `None` without an archive.
    pub settings: Option<ArchiveSettings>,
    /// Incremented by each change that makes a round in progress stale.
    pub version: u64,
    /// The last checkpoint, as it is written to the store.
    pub checkpoint: Bytes,
    /// Its number.
    pub number: u64,
    /// Of the last confirmed checkpoint.
    pub summary: ArchiveSummary,
    /// Rounds do not wait for the interval until a restore point has at least this number.
    pub requested: u64,
    /// Shards whose next upload must not build on the last one.
    pub reset: BTreeSet<ShardId>,
    /// Why the last round gave no restore point. See [`Self::problem`].
    pub failure: Option<ArchiveProblem>,
    /// The last damage that was found, until [`ArchiveChange::Resume`].
    pub damage: Option<ArchiveProblem>,
    /// Whether all restore points stay, until [`ArchiveChange::Resume`].
    pub is_floor_paused: bool,
    /// Whether nothing is deleted by age or compacted, until [`ArchiveChange::Resume`].
    pub is_retention_paused: bool,
    /// Set for ever if the hypercube began with a restore.
    pub source: Option<RestoreSource>,
    /// A section of its own in a snapshot.
    #[serde(skip)]
    pub tiering: Option<Tiering>,
}

/// A change of the [`ArchiveState`]. One with a `version` is refused at any other. New variants go to the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the state")]
pub enum ArchiveChange {
    /// Begins to write to a location, with a checkpoint that has no shards.
    Begin { version: u64, settings: ArchiveSettings, number: u64, checkpoint: Bytes },
    /// Changes the settings of the same archive.
    Configure { version: u64, settings: ArchiveSettings },
    /// Stops writing.
    Disable,
    /// Decides the next checkpoint.
    Commit { version: u64, checkpoint: Bytes, failure: Option<ArchiveProblem> },
    /// The last checkpoint is the newest one in the store.
    Confirm { version: u64, summary: ArchiveSummary },
    /// A round has ended without a checkpoint.
    Fail { version: u64, failure: ArchiveProblem },
    /// These shards refer to damaged objects.
    Damage { version: u64, shards: BTreeSet<ShardId>, damage: ArchiveProblem },
    /// Requests a restore point with all that is committed now.
    Request,
    /// Ends the pauses.
    Resume,
    /// The ID only counts if tiering begins. This and the next one exist from [`hcube_core::feature::TIERING`] on.
    LocalRetention { id: u64, local_retention_ms: Option<u64> },
    /// All replicas have had their records back in this turn.
    EndTiering { id: u64, turn: u64 },
}

impl ArchiveState {
    /// What an administrator should know first.
    #[must_use]
    pub fn problem(&self) -> Option<&ArchiveProblem> {
        let is_urgent = |failure: &&ArchiveProblem| failure.cause != ArchiveCause::Behind;
        self.failure.as_ref().filter(is_urgent).or(self.damage.as_ref()).or(self.failure.as_ref())
    }

    /// Whether the hypercube has stopped writing, because the store has another newest checkpoint.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.cause == ArchiveCause::Fenced)
    }

    /// Whether the last checkpoint is known to be in the store.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.summary.number == self.number
    }

    /// Returns false and changes nothing if the change is stale.
    pub(crate) fn apply(&mut self, change: ArchiveChange) -> bool {
        match change {
            ArchiveChange::Begin { version, .. }
            | ArchiveChange::Configure { version, .. }
            | ArchiveChange::Commit { version, .. }
            | ArchiveChange::Confirm { version, .. }
            | ArchiveChange::Fail { version, .. }
            | ArchiveChange::Damage { version, .. }
                if version != self.version =>
            {
                return false;
            }
            // The archive has the only copy of some records.
            ArchiveChange::Disable if self.tiering.is_some() => return false,
            ArchiveChange::Begin { settings, .. }
                if self.tiering.is_some()
                    && self.settings.as_ref().is_some_and(|own| own.location != settings.location) =>
            {
                return false;
            }
            ArchiveChange::LocalRetention { id, local_retention_ms } => {
                return self.set_local_retention(id, local_retention_ms);
            }
            ArchiveChange::EndTiering { id, turn } => {
                return self.tiering.take_if(|tiering| (tiering.id, tiering.turn) == (id, turn)).is_some();
            }
            ArchiveChange::Begin { settings, number, checkpoint, .. } => {
                *self = Self {
                    settings: Some(settings),
                    number,
                    checkpoint,
                    tiering: self.tiering,
                    ..self.disabled()
                };
                self.suspect_below(number);
            }
            ArchiveChange::Configure { settings, .. } => self.settings = Some(settings),
            ArchiveChange::Disable => *self = self.disabled(),
            ArchiveChange::Commit { checkpoint, failure, .. } => {
                self.number += 1;
                self.checkpoint = checkpoint;
                self.failure = failure;
                self.reset.clear();
            }
            ArchiveChange::Confirm { summary, .. } => self.summary = summary,
            ArchiveChange::Fail { failure, .. } => self.failure = Some(failure),
            ArchiveChange::Damage { shards, damage, .. } => {
                self.reset.extend(shards);
                self.damage = Some(damage);
                self.suspect_below(self.number + 1);
                self.is_floor_paused = true;
            }
            ArchiveChange::Request => {
                // The next checkpoint may be captured already.
                self.requested = self.number + 2;
                return true;
            }
            ArchiveChange::Resume => {
                self.damage = None;
                self.is_floor_paused = false;
                self.is_retention_paused = false;
            }
        }
        self.version += 1;
        true
    }

    fn disabled(&self) -> Self {
        let Self { version, is_floor_paused, is_retention_paused, .. } = *self;
        Self { version, is_floor_paused, is_retention_paused, source: self.source.clone(), ..Self::default() }
    }

    /// Handles a forced recovery. The shards may assign offsets again, and only the archive has what they have lost.
    pub(crate) fn recovered(&mut self, shards: impl IntoIterator<Item = ShardId>) {
        if self.settings.is_some() && !failpoints::is_enabled(Failpoint::CopyKeptAfterLoss) {
            self.version += 1;
            self.reset.extend(shards);
            self.suspect_below(self.number + 1);
            self.is_floor_paused = true;
        }
    }
}
