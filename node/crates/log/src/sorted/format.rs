//! File names, headers and row checksums of sorted files.

use hcube_core::codec::Writer;
use hcube_core::ids::{ReplicaId, ShardId};

use super::SortedFileId;

/// Directory of all sorted files.
pub(super) const DIR: &str = "sorted";
/// Suffix of incomplete files.
pub(super) const TEMPORARY: &str = ".tmp";
pub(super) const MAGIC: &[u8; 8] = b"HCUBESRT";
pub(super) const VERSION: u32 = 2;
pub(super) const HEADER_BYTES: u64 = 40;
pub(super) const TRAILER_BYTES: u64 = 24;
pub(super) const ROW_HEADER_BYTES: usize = 48;

const _: () = assert!(HEADER_BYTES == 8 + 4 + 4 + 8 + 8 + 4 + 4);

impl SortedFileId {
    pub(super) fn path(self) -> String {
        format!("{DIR}/{self}.sorted")
    }

    pub(super) fn index_path(self) -> String {
        format!("{DIR}/{self}.index")
    }

    /// Path of the hard link that pins a log segment.
    pub(super) fn pin_path(self, segment: u64) -> String {
        format!("{DIR}/{self}-{segment:020}.pinned")
    }

    /// Parses the name of a complete sorted file.
    pub(super) fn from_file_name(name: &str) -> Option<Self> {
        Self::parse(name.strip_suffix(".sorted")?)
    }

    /// Parses the name of an index.
    pub(super) fn from_index_name(name: &str) -> Option<Self> {
        Self::parse(name.strip_suffix(".index")?)
    }

    /// Parses the name of a hard link that pins a log segment.
    pub(super) fn from_pin_name(name: &str) -> Option<Self> {
        Self::with_pinned_segment(name).map(|(id, _)| id)
    }

    /// The same, with the number of the segment.
    pub(super) fn with_pinned_segment(name: &str) -> Option<(Self, u64)> {
        let (id, segment) = name.strip_suffix(".pinned")?.rsplit_once('-')?;
        Self::parse(id).zip(segment.parse().ok())
    }

    /// The inverse of `Display`.
    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('-');
        let id = Self {
            shard: ShardId(parts.next()?.parse().ok()?),
            replica: ReplicaId(parts.next()?.parse().ok()?),
            generation: parts.next()?.parse().ok()?,
        };
        // Accept only the canonical form of numbers, so that each id has exactly one name.
        (parts.next().is_none() && id.to_string() == name).then_some(id)
    }
}

pub(super) fn encode_header(id: SortedFileId) -> Vec<u8> {
    let mut raw = MAGIC.to_vec();
    raw.u32(VERSION);
    raw.u32(id.shard.0);
    raw.u64(id.replica.0);
    raw.u64(id.generation);
    raw.u32(0);
    raw.u32(crc32c::crc32c(&raw));
    raw
}

/// crc32c of a row without its CRC field.
pub(super) fn row_crc(header: &[u8], batch: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&header[..4]), &header[8..]);
    crc32c::crc32c_append(crc, batch)
}
