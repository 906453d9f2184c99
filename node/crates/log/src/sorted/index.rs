//! A sorted file whose batches stay in the log segments where they were written.
//!
//! `sorted/<id>.index` replaces `sorted/<id>.sorted`: the bytes of the complete file can be computed from it. Each
//! segment that it refers to is pinned by a hard link, `sorted/<id>-<segment, 20 digits>.pinned`, which keeps the data
//! after the log has deleted the segment. Little-endian:
//!
//! | part | content |
//! |---|---|
//! | copies | batches that are not in one of the segments, one after the other |
//! | table | for each row: its header as in the complete file (48 bytes); its offset there `u64`; the source of its batch `u64`, 0 for the copies or the position in the list of segments, from 1 on; the offset in that source `u64` |
//! | tail | footer and trailer as in the complete file |
//! | segments | for each segment its number `u64`, and the total size of the batches in it `u64` |
//! | trailer, 48 bytes | offset of the table `u64`, rows `u64`, end of the rows in the complete file `u64`, segments `u32`, 4 zero bytes, format version `u32`, crc32c of the segments and the 36 bytes before, magic `HCUBEIDX` |
//!
//! The table needs no checksum: the checksum of a row only matches if the table has led to the right batch.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};

use super::format::{DIR, HEADER_BYTES, ROW_HEADER_BYTES, encode_header};
use super::{SortedError, SortedFileId};
use crate::disk::{Disk, File, list_or_empty};
use crate::segment::{u32_at, u64_at};

const MAGIC: &[u8; 8] = b"HCUBEIDX";
const VERSION: u32 = 1;
const TRAILER_BYTES: u64 = 48;
/// Bytes of the trailer that the CRC covers.
const COVERED_BYTES: usize = 36;
const SEGMENT_BYTES: u64 = 16;
pub(super) const ENTRY_BYTES: usize = ROW_HEADER_BYTES + 24;
/// Rows of the table are read in blocks of this many.
const BLOCK_ROWS: u64 = 64;

/// A log segment that a sorted file pins, because it contains some of the file's batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinnedSegment {
    /// The segment number.
    pub number: u64,
    /// Total size of the file's batches in the segment, in bytes.
    pub bytes: u64,
}

/// The position of a batch that stays in a log segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinnedBatch {
    pub segment: u64,
    /// Offset of the batch in the segment, in bytes.
    pub offset: u64,
}

/// The list of segments and the trailer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IndexTrailer {
    pub(super) table_at: u64,
    pub(super) rows: u64,
    pub(super) rows_end: u64,
    pub(super) segments: Vec<PinnedSegment>,
}

/// An open index with its pinned segments.
#[derive(Debug)]
pub(super) struct SortedIndex<D: Disk> {
    file: D::File,
    header: Vec<u8>,
    trailer: IndexTrailer,
    tail_bytes: u64,
    segments: Vec<D::File>,
}

/// A row of the table.
struct IndexEntry {
    header: Bytes,
    at: u64,
    source: u64,
    offset: u64,
}

pub(super) fn encode_entry(
    table: &mut Vec<u8>,
    header: &[u8; ROW_HEADER_BYTES],
    at: u64,
    source: u64,
    offset: u64,
) {
    table.extend_from_slice(header);
    table.u64(at);
    table.u64(source);
    table.u64(offset);
}

impl IndexTrailer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut raw = Vec::new();
        for segment in &self.segments {
            raw.u64(segment.number);
            raw.u64(segment.bytes);
        }
        raw.u64(self.table_at);
        raw.u64(self.rows);
        raw.u64(self.rows_end);
        raw.u32(u32::try_from(self.segments.len()).expect("a log has no 4 billion segments"));
        raw.u32(0);
        raw.u32(VERSION);
        raw.u32(crc32c::crc32c(&raw));
        raw.extend_from_slice(MAGIC);
        raw
    }

    /// Reads the trailer of an index of `bytes` bytes. Also returns the size of the tail.
    fn read<F: File>(file: &F, bytes: u64, id: SortedFileId) -> Result<(Self, u64), SortedError> {
        let io = |source| SortedError::Io { id, source };
        let read = |at: u64, count: u64| {
            let mut raw = vec![0; usize::try_from(count).unwrap_or(usize::MAX)];
            file.read_exact_at(&mut raw, at).map_err(io)?;
            Ok::<_, SortedError>(raw)
        };
        let end_at = bytes.checked_sub(TRAILER_BYTES).ok_or(SortedError::Damaged { id, at: 0 })?;
        let malformed = |source| SortedError::Malformed { id, source };
        let raw = read(end_at, TRAILER_BYTES)?;
        let FixedTrailer { table_at, rows, rows_end, segments, version, crc } =
            FixedTrailer::decode(raw.clone().into()).map_err(malformed)?;
        let segments_at = end_at.checked_sub(u64::from(segments) * SEGMENT_BYTES);
        let segments_at = segments_at.ok_or(SortedError::Damaged { id, at: end_at })?;
        let mut covered = read(segments_at, end_at - segments_at)?;
        covered.extend_from_slice(&raw[..COVERED_BYTES]);
        if crc32c::crc32c(&covered) != crc {
            return Err(SortedError::Damaged { id, at: segments_at });
        }
        if version != VERSION {
            return Err(SortedError::Version { id, found: version });
        }
        let tail_at = rows.checked_mul(ENTRY_BYTES as u64).and_then(|bytes| bytes.checked_add(table_at));
        let tail_bytes = tail_at.and_then(|at| segments_at.checked_sub(at));
        let (Some(tail_bytes), true) = (tail_bytes, rows_end >= HEADER_BYTES) else {
            return Err(malformed(DecodeError::Invalid("offsets in the index")));
        };
        let mut reader = Reader::new(covered.into());
        let segments: Result<_, DecodeError> = (0..segments)
            .map(|_| Ok(PinnedSegment { number: reader.u64("segment")?, bytes: reader.u64("bytes")? }))
            .collect();
        Ok((Self { table_at, rows, rows_end, segments: segments.map_err(malformed)? }, tail_bytes))
    }
}

/// The part of the trailer with a fixed size.
struct FixedTrailer {
    table_at: u64,
    rows: u64,
    rows_end: u64,
    segments: u32,
    version: u32,
    crc: u32,
}

impl FixedTrailer {
    fn decode(raw: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(raw);
        let (table_at, rows, rows_end) =
            (reader.u64("table")?, reader.u64("rows")?, reader.u64("rows' end")?);
        let segments = reader.u32("segments")?;
        reader.u32("zeros")?;
        let (version, crc) = (reader.u32("format version")?, reader.u32("crc")?);
        let is_ours = reader.rest() == MAGIC[..];
        is_ours
            .then_some(Self { table_at, rows, rows_end, segments, version, crc })
            .ok_or(DecodeError::Invalid("magic"))
    }
}

impl<D: Disk> SortedIndex<D> {
    /// Opens an index and its pinned segments.
    pub(super) fn open(disk: &D, id: SortedFileId) -> Result<Self, SortedError> {
        let io = |source| SortedError::Io { id, source };
        let file = disk.open(&id.index_path()).map_err(io)?;
        let (trailer, tail_bytes) = IndexTrailer::read(&file, file.len().map_err(io)?, id)?;
        let open = |segment: &PinnedSegment| disk.open(&id.pin_path(segment.number)).map_err(io);
        let segments = trailer.segments.iter().map(open).collect::<Result<_, _>>()?;
        Ok(Self { file, header: encode_header(id), trailer, tail_bytes, segments })
    }

    pub(super) fn open_files(&self) -> usize {
        1 + self.segments.len()
    }

    pub(super) fn evict(&self) {
        self.segments.iter().chain([&self.file]).for_each(|file| file.evict(file.len().unwrap_or_default()));
    }

    /// Size of the complete file in bytes.
    pub(super) fn len(&self) -> u64 {
        self.trailer.rows_end + self.tail_bytes
    }

    /// Fills `buf` from byte `at` of the complete file. Fails with `InvalidData` if the table is damaged.
    pub(super) fn read_exact_at(&self, buf: &mut [u8], at: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buf.len() {
            done += self.read_some(&mut buf[done..], at + done as u64)?;
        }
        Ok(())
    }

    /// Reads at least one byte, from one part of the file.
    fn read_some(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let rows_end = self.trailer.rows_end;
        if at < HEADER_BYTES {
            return Ok(copy(&self.header, at, buf));
        }
        if at < rows_end {
            return self.read_rows(buf, at);
        }
        let left = self.len().checked_sub(at).filter(|left| *left > 0).ok_or(io::ErrorKind::UnexpectedEof)?;
        let count = buf.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        let tail_at = self.trailer.table_at + self.trailer.rows * ENTRY_BYTES as u64;
        self.file.read_exact_at(&mut buf[..count], tail_at + (at - rows_end))?;
        Ok(count)
    }

    /// Reads rows, from the one with byte `at` to the end of its block in the table.
    fn read_rows(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let mut done = 0;
        for entry in self.block(at)? {
            let next = at + done as u64;
            let length = u32_at(&entry.header, 0);
            let batch_at = entry.at.saturating_add(ROW_HEADER_BYTES as u64);
            let end = batch_at.saturating_add(length.into());
            if next >= end || done == buf.len() {
                continue;
            }
            let skip = next.checked_sub(entry.at).ok_or_else(damaged)?;
            done += copy(&entry.header, skip, &mut buf[done..]);
            let skip = (at + done as u64).saturating_sub(batch_at);
            let count = usize::try_from(end - batch_at - skip).unwrap_or(usize::MAX).min(buf.len() - done);
            let part = &mut buf[done..done + count];
            let offset = entry.offset.saturating_add(skip);
            match usize::try_from(entry.source).ok().and_then(|source| source.checked_sub(1)) {
                None => self.file.read_exact_at(part, offset)?,
                Some(place) => self.segments.get(place).ok_or_else(damaged)?.read_exact_at(part, offset)?,
            }
            done += count;
        }
        if done == 0 { Err(damaged()) } else { Ok(done) }
    }

    /// The block of the table with the row that contains byte `at`.
    fn block(&self, at: u64) -> io::Result<Vec<IndexEntry>> {
        let (mut low, mut high) = (0, self.trailer.rows.div_ceil(BLOCK_ROWS));
        while low + 1 < high {
            let middle = low + (high - low) / 2;
            let mut raw = [0; 8];
            let entry_at = self.trailer.table_at + middle * BLOCK_ROWS * ENTRY_BYTES as u64;
            self.file.read_exact_at(&mut raw, entry_at + ROW_HEADER_BYTES as u64)?;
            if u64::from_le_bytes(raw) <= at { low = middle } else { high = middle }
        }
        let first = low * BLOCK_ROWS;
        let count = BLOCK_ROWS.min(self.trailer.rows - first);
        let mut raw = vec![0; usize::try_from(count).unwrap_or_default() * ENTRY_BYTES];
        self.file.read_exact_at(&mut raw, self.trailer.table_at + first * ENTRY_BYTES as u64)?;
        let raw = Bytes::from(raw);
        let entry = |start: usize| {
            let fields = start + ROW_HEADER_BYTES;
            let header = raw.slice(start..fields);
            let field = |at| u64_at(&raw, fields + at);
            IndexEntry { header, at: field(0), source: field(8), offset: field(16) }
        };
        Ok((0..raw.len()).step_by(ENTRY_BYTES).map(entry).collect())
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the table of a sorted file's index is damaged")
}

/// Copies bytes from `from` after the first `skip`, as many as fit. Returns their number.
fn copy(from: &[u8], skip: u64, to: &mut [u8]) -> usize {
    let rest = usize::try_from(skip).ok().and_then(|skip| from.get(skip..)).unwrap_or_default();
    let count = rest.len().min(to.len());
    to[..count].copy_from_slice(&rest[..count]);
    count
}

/// The pinned segments of every sorted file. Skips indexes that cannot be read.
pub fn list_pinned_segments<D: Disk>(disk: &D) -> io::Result<BTreeMap<SortedFileId, Vec<PinnedSegment>>> {
    let names = list_or_empty(disk, DIR)?;
    let ids = names.iter().filter_map(|name| SortedFileId::from_index_name(name));
    Ok(ids.filter_map(|id| Some((id, pinned_segments(disk, id)?))).collect())
}

/// The pinned segments of a sorted file, or `None` if it has no readable index.
pub fn pinned_segments<D: Disk>(disk: &D, id: SortedFileId) -> Option<Vec<PinnedSegment>> {
    let file = disk.open(&id.index_path()).ok()?;
    let (trailer, _) = IndexTrailer::read(&file, file.len().ok()?, id).ok()?;
    Some(trailer.segments)
}

/// Size of a pinned segment in bytes.
pub fn pinned_segment_bytes<D: Disk>(disk: &D, id: SortedFileId, segment: u64) -> io::Result<u64> {
    disk.open(&id.pin_path(segment))?.len()
}
