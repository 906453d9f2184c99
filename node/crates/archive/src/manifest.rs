//! The format of `shards/S/N-RANDOM`: parts without a header. The reference to a part has its checksum.
//!
//! A part has [rows](crate::rows), the snapshot of a state, a block of an index, a [page](crate::pages), or a manifest. The last three
//! are a format byte and postcard.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use hcube_core::ids::{ProducerId, ShardId};
use hcube_protocol::PartitionId;
use hcube_protocol::slot::CompactionMarks;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The prefix of their keys.
pub const SHARDS: &str = "shards/";
const FORMAT: u8 = 1;

/// An object of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectId {
    /// That of the checkpoint for which it was written.
    pub number: u64,
    pub random: u64,
}

pub(crate) type ShardObjects = BTreeMap<ShardId, BTreeSet<ObjectId>>;

impl ObjectId {
    pub fn prefix(shard: ShardId) -> String {
        format!("{SHARDS}{shard}/")
    }

    pub fn key(self, shard: ShardId) -> String {
        format!("{}{:020}-{:016x}", Self::prefix(shard), self.number, self.random)
    }

    pub fn parse(shard: ShardId, key: &str) -> Option<Self> {
        let (number, random) = key.rsplit_once('/')?.1.split_once('-')?;
        let id = Self { number: number.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
        (id.key(shard) == key).then_some(id)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ObjectPart {
    pub object: ObjectId,
    pub start: u32,
    pub bytes: u32,
    pub crc32c: u32,
}

impl ObjectPart {
    pub fn range(self) -> Range<u64> {
        self.start.into()..u64::from(self.start) + u64::from(self.bytes)
    }

    /// The verified part among the bytes of its object from a position on.
    pub fn within(self, from: u32, bytes: &Bytes) -> Option<Bytes> {
        let part = bytes.get((self.start - from) as usize..)?.get(..self.bytes as usize)?;
        (crc32c::crc32c(part) == self.crc32c).then(|| bytes.slice_ref(part))
    }
}

/// Names a copy of a partition. A second one replaces the first when it has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CopyKey {
    pub partition: PartitionId,
    pub is_second: bool,
}

impl CopyKey {
    pub fn first(partition: PartitionId) -> Self {
        Self { partition, is_second: false }
    }

    pub fn second(partition: PartitionId) -> Self {
        Self { partition, is_second: true }
    }
}

/// What the part of an extent has. A trimmed one has further offsets outside of the extent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ExtentContent {
    Rows,
    TrimmedRows,
    /// Other extents, with the size of all their rows. From feature level 5 on.
    Page {
        depth: u8,
        rows_bytes: u64,
        is_trimmed: bool,
    },
}

/// Consecutive rows of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RowExtent {
    pub first: u64,
    /// Exclusive.
    pub end: u64,
    pub content: ExtentContent,
    /// The leader's timestamp of the part's last row.
    pub last_ms: u64,
    /// No record has a later timestamp for Kafka consumers.
    pub greatest_ms: Option<i64>,
    pub part: ObjectPart,
    /// Size of the object without its manifest.
    pub object_bytes: u32,
    /// The running time at which the object was written.
    pub written_ms: u64,
}

impl RowExtent {
    /// How many pages lead to its rows.
    pub fn depth(&self) -> u8 {
        if let ExtentContent::Page { depth, .. } = self.content { depth } else { 0 }
    }

    pub fn is_page(&self) -> bool {
        self.depth() > 0
    }

    pub fn is_trimmed(&self) -> bool {
        matches!(self.content, ExtentContent::TrimmedRows | ExtentContent::Page { is_trimmed: true, .. })
    }

    pub fn rows_bytes(&self) -> u64 {
        match self.content {
            ExtentContent::Page { rows_bytes, .. } => rows_bytes,
            ExtentContent::Rows | ExtentContent::TrimmedRows => self.part.bytes.into(),
        }
    }

    /// Keeps only the offsets between two. Returns whether any is left.
    pub fn trim(&mut self, start: u64, end: u64) -> bool {
        if self.first < start || self.end > end {
            match &mut self.content {
                ExtentContent::Page { is_trimmed, .. } => *is_trimmed = true,
                rows => *rows = ExtentContent::TrimmedRows,
            }
        }
        (self.first, self.end) = (self.first.max(start), self.end.min(end));
        self.first < self.end
    }
}

pub(crate) type IndexedExtent = (CopyKey, RowExtent);

/// The archive's records of a partition. They have holes in place of the batches that were aborted at the capture.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct PartitionCopy {
    pub start: u64,
    /// Exclusive.
    pub end: u64,
    /// Producer and first offset of the transactions that were open. The records before the first of them are final.
    pub open: Vec<(ProducerId, u64)>,
    pub marks: CompactionMarks,
    /// The running time since which the leader's records are compacted further.
    pub stale_ms: Option<u64>,
    /// From `start` to `end`. They are stored in the index.
    #[serde(skip)]
    pub extents: Vec<RowExtent>,
}

impl PartitionCopy {
    /// No transaction can abort the records below this offset.
    pub fn final_end(&self) -> u64 {
        self.open.iter().map(|(_, first)| *first).fold(self.end, u64::min)
    }

    pub fn bytes(&self) -> u64 {
        self.extents.iter().map(RowExtent::rows_bytes).sum()
    }
}

/// All extents of a slot at some round, in order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct ExtentIndex {
    /// With the copy and the offset at which each block begins.
    pub blocks: Vec<(CopyKey, u64, ObjectPart)>,
    /// A running time.
    pub written_ms: u64,
    /// Whether the last repacking ran out of time.
    pub is_repack_due: bool,
}

/// A shard in one or more checkpoints. That of round N refers only to objects of its predecessor, and to objects named N.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardManifest {
    /// The log index of a slot, or the hash of the metadata.
    pub version: u64,
    pub state: ObjectPart,
    pub copies: BTreeMap<CopyKey, PartitionCopy>,
    pub index: ExtentIndex,
    /// The positions of the extents in the index that are gone, in order.
    pub removed: Vec<u32>,
    pub added: Vec<IndexedExtent>,
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![FORMAT]).expect("the values of an archive can be encoded").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: Bytes) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
}
