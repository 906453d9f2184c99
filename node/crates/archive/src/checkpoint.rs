//! The format of `checkpoints/N`: the JSON `{"crc32c":"8 digits","checkpoint":{...}}`. The checksum covers the inner object's text.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ClusterId, ShardId};
use hcube_metadata::archive::{ArchiveCause, ArchiveState, ArchiveSummary, RestorePoint};
use hcube_protocol::PartitionId;
use serde::{Deserialize, Serialize};

use crate::manifest::ObjectPart;
use crate::tasks::Result;

/// The prefix of their keys.
pub const CHECKPOINTS: &str = "checkpoints/";
const FORMAT: u32 = 1;

/// The state of all shards at the end of a round.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    format: u32,
    pub number: u64,
    /// Random.
    pub id: u64,
    pub cluster: ClusterId,
    pub feature_level: u32,
    pub slots: u16,
    /// Milliseconds since 1970.
    pub time_ms: u64,
    /// The sum of the durations of all rounds.
    pub running_ms: u64,
    pub interval_ms: u64,
    /// The interval and the window of the settings. The next writer keeps them by default.
    pub schedule_ms: (u64, u64),
    pub pending_bytes: u64,
    /// The last complete checkpoint, which may be this one.
    pub newest: Option<RestorePoint>,
    /// The oldest one that can be restored. It never falls.
    pub floor: Option<RestorePoint>,
    /// The running time at which the floor was last chosen. Each change starts a sweep.
    pub floor_ms: u64,
    pub is_floor_paused: bool,
    pub is_retention_paused: bool,
    /// No term or log index of the chain is greater.
    pub index_max: u64,
    /// Oldest first.
    pub takeovers: Vec<Takeover>,
    /// The manifest of the metadata with the newest access rules.
    pub(crate) rules: Option<ObjectPart>,
    pub shards: BTreeMap<ShardId, ShardEntry>,
    /// Whether damage was found since the last complete checkpoint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_repairing: bool,
    /// The first complete checkpoint after the last damage. Earlier ones may not restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intact_from: Option<RestorePoint>,
    /// The shard that was scrubbed last, and the running time at which that began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) scrubbed: Option<(ShardId, u64)>,
    /// Set while records may be in the archive only. A takeover keeps it by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_retention_ms: Option<u64>,
    /// With tiering: the slots whose copies may have another history above their tiered ends. Their next upload cuts them there.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) to_cut: BTreeSet<ShardId>,
    /// Whether a slot may have returned to an earlier manifest since the last complete checkpoint. The floor waits for the next one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_anchor: bool,
    /// The first complete checkpoints after that, as long as they are above the floor. They are roots of the sweep.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) anchors: Vec<RestorePoint>,
    /// Only in a [draft](Self::is_draft).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) gaps: Option<RestoreGaps>,
}

/// Where a restore differs from its restore point. All founders leave out the same records, whatever each of them can read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct RestoreGaps {
    /// The shards with damage.
    pub shards: BTreeSet<ShardId>,
    /// The slots among them that have an earlier state, or none. Their partitions continue behind a hole.
    pub rewound: BTreeSet<ShardId>,
    /// In order.
    pub offsets: Vec<MissingOffsets>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct MissingOffsets {
    pub partition: PartitionId,
    pub first: u64,
    /// Exclusive.
    pub end: u64,
}

/// A shard in a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardEntry {
    pub term: u64,
    pub index: u64,
    /// Size of its records and its state.
    pub bytes: u64,
    pub(crate) manifest: ObjectPart,
}

/// A restore that continues the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The first checkpoint of the new hypercube.
    pub checkpoint: RestorePoint,
    /// The checkpoint whose shards it has.
    pub restored: RestorePoint,
    /// The time that was requested.
    pub at_ms: Option<u64>,
}

impl Takeover {
    pub(crate) fn without_time(self) -> Self {
        Self { at_ms: None, ..self }
    }
}

fn opening(inner: &[u8]) -> String {
    format!(r#"{{"crc32c":"{:08x}","checkpoint":"#, crc32c::crc32c(inner))
}

impl Checkpoint {
    pub fn key(number: u64) -> String {
        format!("{CHECKPOINTS}{number:020}")
    }

    pub(crate) fn number_of(key: &str) -> Option<u64> {
        key.strip_prefix(CHECKPOINTS)?.parse().ok().filter(|number| *number > 0 && Self::key(*number) == key)
    }

    /// The last checkpoint of an enabled archive.
    pub(crate) fn last_of(state: &ArchiveState) -> Result<Self> {
        let invalid = || {
            Err(ArchiveCause::Invalid
                .with("the metadata has no valid checkpoint; disable the archive, and enable it again"))
        };
        Self::decode(&state.checkpoint).unwrap_or_else(invalid)
    }

    /// An incomplete successor without changes.
    pub(crate) fn followed_by(&self, RestorePoint { number, id, time_ms }: RestorePoint) -> Self {
        Self { format: FORMAT, number, id, time_ms, pending_bytes: 0, ..self.clone() }
    }

    pub(crate) fn complete(&mut self) {
        self.newest = Some(self.point());
        self.floor = self.floor.or(self.newest);
        self.anchors.retain(|anchor| self.floor.is_some_and(|floor| floor.number < anchor.number));
        self.anchors.extend(self.newest.filter(|_| std::mem::take(&mut self.lacks_anchor)));
        if std::mem::take(&mut self.is_repairing) {
            self.intact_from = self.newest;
        }
    }

    /// Makes the next uploads of these shards begin again. With tiering, the slots keep what they may no longer have.
    pub(crate) fn reset(&mut self, shards: &BTreeSet<ShardId>, is_tiered: bool) {
        self.to_cut.extend(shards.iter().filter(|shard| self.shards.contains_key(shard)));
        let keeps = is_tiered && !failpoints::is_enabled(Failpoint::TieredManifestDropped);
        for shard in self.to_cut.extract_if(.., |shard| !keeps || *shard == ShardId::META) {
            self.shards.remove(&shard);
        }
        self.lacks_anchor |= !self.to_cut.is_empty();
    }

    /// Whether it is the plan of a restore. That is only in the metadata, and has neither an id nor a time.
    pub(crate) fn is_draft(&self) -> bool {
        (self.id, self.time_ms) == (0, 0)
    }

    /// Turns the draft of a takeover into the first checkpoint of the new hypercube. Damaged shards are uploaded from their start.
    pub(crate) fn finish_draft(mut self, id: u64, time_ms: u64) -> Self {
        (self.id, self.time_ms) = (id, time_ms);
        let point = self.point();
        self.takeovers.last_mut().expect("the draft of a takeover lists it").checkpoint = point;
        match self.gaps.take() {
            Some(gaps) => {
                self.shards.retain(|shard, _| !gaps.shards.contains(shard));
                self.is_repairing = true;
            }
            None => self.complete(),
        }
        self
    }

    /// The oldest restore point from which on no damage is known.
    pub fn oldest_intact(&self) -> Option<RestorePoint> {
        self.floor.into_iter().chain(self.intact_from).max_by_key(|point| point.number)
    }

    pub fn point(&self) -> RestorePoint {
        RestorePoint { number: self.number, id: self.id, time_ms: self.time_ms }
    }

    pub fn is_complete(&self) -> bool {
        self.newest == Some(self.point())
    }

    /// The takeover that has written this checkpoint.
    pub fn takeover(&self) -> Option<Takeover> {
        self.takeovers.last().copied().filter(|takeover| takeover.checkpoint == self.point())
    }

    pub fn summary(&self) -> ArchiveSummary {
        let Self { number, newest, pending_bytes, interval_ms, .. } = *self;
        let oldest = self.oldest_intact();
        let bytes = self.shards.values().map(|entry| entry.bytes).sum();
        ArchiveSummary { number, oldest, newest, bytes, pending_bytes, interval_ms }
    }

    pub fn encode(&self) -> Bytes {
        let inner = serde_json::to_vec(self).expect("a checkpoint can be encoded");
        [opening(&inner).as_bytes(), &inner, b"}\n"].concat().into()
    }

    /// `None` if the bytes are damaged, and an error if they have a newer format.
    pub fn decode(bytes: &[u8]) -> Option<Result<Self>> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        let (start, inner) = bytes.strip_suffix(b"}\n")?.split_at_checked(opening(&[]).len())?;
        if start != opening(inner).as_bytes() {
            return None;
        }
        match serde_json::from_slice::<Versioned>(inner).ok()?.format {
            FORMAT => serde_json::from_slice(inner).ok().map(Ok),
            other => Some(Err(ArchiveCause::Invalid
                .with(format!("the archive has format {other}; use a newer version of hcube")))),
        }
    }
}
