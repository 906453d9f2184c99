//! Damage on the disk: the jobs that find it, what peers exchange to repair it, and what they report.

use std::ops::Range;

use bytes::Bytes;
use hcube_core::conf::ConfState;
use hcube_core::ids::ShardId;
use hcube_log::identity::DiskIdentity;
use hcube_log::{Certainty, DamagedEntry, EntryLink, LogPosition, SortedFileId, SortedFileMeta};
use hcube_metadata::LossRecord;
use hcube_metadata::history::ShardHistory;
use serde::{Deserialize, Serialize};

use super::stored_batch::StoredBatch;
use crate::slot::ChunkLocation;
use crate::{BatchSource, FlushInput, PartitionId};

/// The unit of a check, in the order of a scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskPart {
    Log,
    File(SortedFileId),
    /// Has the remote chunks. Only reads find its damage here.
    Archive,
}

impl From<ChunkLocation> for DiskPart {
    fn from(location: ChunkLocation) -> Self {
        match location {
            ChunkLocation::Log(_) => Self::Log,
            ChunkLocation::File(file) => Self::File(file),
            ChunkLocation::Remote => Self::Archive,
        }
    }
}

/// A read that has failed. Its file may just have been replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailedRead {
    pub part: DiskPart,
    pub record: Option<(PartitionId, u64)>,
}

/// Work for the storage, which executes one at a time.
#[derive(Debug)]
pub enum RepairJob {
    /// Verifies the frames of the log, or the header and footer of a file, and then these chunks.
    Check {
        file: Option<SortedFileMeta>,
        chunks: Vec<(ShardId, FlushInput)>,
    },
    /// Reads entries for a call.
    ReadEntries {
        call: u64,
        positions: Vec<LogPosition>,
    },
    /// Reads an entry for a call, whatever its checksum says.
    ReadDamagedEntry {
        call: u64,
        position: LogPosition,
    },
    /// The same for the batch with an offset.
    ReadDamagedBatch {
        call: u64,
        source: BatchSource,
        partition: PartitionId,
        offset: u64,
    },
    LoadScrub,
    StoreScrub(Bytes),
    /// Stores the copy of the metadata, and the identity if its file is damaged.
    StoreCopy {
        identity: DiskIdentity,
        copy: Bytes,
    },
    /// Deletes the files that a damaged log did not refer to at the start.
    RemoveOrphans,
}

/// What the storage reports, mostly as the result of a [`RepairJob`].
#[derive(Debug)]
pub enum RepairEvent {
    Failed(FailedRead),
    /// `None` if the check itself has failed.
    Checked(Option<CheckedPart>),
    /// The entries before the first unreadable one.
    Entries {
        call: u64,
        data: Vec<Bytes>,
    },
    DamagedEntry {
        call: u64,
        entry: Option<DamagedEntry>,
    },
    DamagedBatch {
        call: u64,
        batch: Option<StoredBatch>,
    },
    /// Empty without a valid file.
    ScrubLoaded(Bytes),
    /// The number of files that were damaged. `None` after an error.
    CopyStored(Option<u64>),
}

#[derive(Debug, Default)]
pub struct CheckedPart {
    /// The first error.
    pub damage: Option<String>,
    pub unreadable: Vec<(ShardId, PartitionId, Range<u64>)>,
}

/// What an administrator wants from a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairOrder {
    Report,
    /// Check everything now.
    Scrub,
    /// Replace the lost records of a partition with holes.
    Skip(PartitionId),
    /// Give up what [`RecoveryReport::previews`] lists.
    AcceptLoss,
}

/// What a node has of the log of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogWitness {
    pub term: u64,
    pub leads: bool,
    /// Term and index of its last entry.
    pub last: (u64, u64),
    /// The same before any damage.
    pub seen: (u64, u64),
    pub certainty: Certainty,
    /// That of its metadata.
    pub epoch: u64,
    /// Index, term, configuration and state: on request, and of the metadata if the requester has an older epoch.
    pub base: Option<(u64, u64, ConfState, Bytes)>,
    pub entries: Vec<CopiedEntry>,
    /// From [`hcube_core::feature::LOSSES`] on. Encoded by [`crate::frame`].
    #[serde(skip)]
    pub details: Option<Box<WitnessDetails>>,
}

impl LogWitness {
    /// The index from which a request returns the base.
    pub const BASE: u64 = 0;
    /// The index from which it returns nothing.
    pub const NO_ENTRIES: u64 = u64::MAX;
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WitnessDetails {
    pub history: ShardHistory,
    pub is_trusted: bool,
    /// Whether its disk went back, or a replica there was reset.
    pub is_rewound: bool,
    /// Whether it has no mark of its own log from some voter yet.
    pub is_provisional: bool,
    /// For how many ticks it has found that no log can reach its least log.
    pub blocked_ticks: Option<u64>,
    /// It has no entry up to this index.
    pub base_index: u64,
    /// The term and index of an entry that stands for all that was lost. No log needs more to be elected.
    pub vouched: Option<(u64, u64)>,
    /// The requested entry, if its checksum is wrong. The data of the first part are empty.
    pub damaged: Option<(CopiedEntry, DamagedEntry)>,
    /// The next entry that it has after that one, without its data.
    pub next_readable: Option<CopiedEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedEntry {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    pub link: EntryLink,
    pub data: Bytes,
}

/// The damage on the disk of a peer. The log counts as one file. Counters begin with the process.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DamageReport {
    /// Damaged files that are being repaired. Those that only wait because of lost records do not count.
    pub waiting: u64,
    /// The age of the oldest one.
    pub waiting_ms: u64,
    /// Replicas whose log is being restored.
    pub untrusted_replicas: u64,
    /// Those of them that need [`RepairOrder::AcceptLoss`].
    pub stuck_replicas: u64,
    pub found: u64,
    pub repaired: u64,
    pub fetched_bytes: u64,
    /// Only the first ones.
    pub lost: Vec<LostRecords>,
    pub scrub: ScrubReport,
    /// Empty below [`hcube_core::feature::LOSSES`]. Encoded by [`crate::frame`].
    #[serde(skip)]
    pub recovery: RecoveryReport,
}

/// What is wrong with a peer although its checksums are right, and what a repair cannot restore.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecoveryReport {
    /// How often the peer has noticed that its disk went back.
    pub old_disks: u64,
    /// Replicas that differ from others, until they are replaced and the metadata has a record of that.
    pub differing_replicas: u64,
    /// Committed entries that did not fit the state of their replica.
    pub impossible_entries: u64,
    /// What [`RepairOrder::AcceptLoss`] would give up.
    pub previews: Vec<LossRecord>,
}

/// Records that no replica can read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct LostRecords {
    pub topic: String,
    pub partition: u16,
    pub first: u64,
    /// Exclusive.
    pub end: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScrubReport {
    pub is_running: bool,
    /// Of sorted files.
    pub checked_bytes: u64,
    pub total_bytes: u64,
    /// The end of the last scrub, in milliseconds since 1970.
    pub completed_ms: Option<u64>,
    /// How much longer than its interval the current scrub has taken.
    pub overdue_ms: u64,
}
