//! Reads sorted files.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::codec::Reader;
use hcube_core::ids::TopicId;

use super::content::Content;
use super::footer::{Footer, PartitionRange};
use super::format::{HEADER_BYTES, MAGIC, ROW_HEADER_BYTES, TRAILER_BYTES, VERSION, encode_header, row_crc};
use super::write::add_to_footer;
use super::{Row, SortedError, SortedFileId, SortedFileMeta};
use crate::buffers::BUFFERS;
use crate::disk::Disk;
use crate::segment::u32_at;

/// Size of the first read of rows. It is small, since a reader may only want the first row. Each read is twice as
/// long as the one before.
const READ_BYTES_MIN: usize = 16 << 10;
/// Maximum size of a read, unless a single row is longer.
const READ_BYTES_MAX: usize = 256 << 10;
/// After a row of this size, only the next header is read ahead. Other bytes would be copied to the next buffer.
const LARGE_ROW_BYTES: usize = 64 << 10;
/// Larger than any batch. A damaged length must not exhaust the memory.
const ROW_BYTES_MAX: usize = 32 << 20;
/// The least that a read error affects.
const SECTOR_BYTES: usize = 512;

/// An open sorted file. Clones share the file descriptors, and any thread may read.
#[derive(Debug)]
pub struct SortedFile<D: Disk> {
    shared: Arc<Shared<D>>,
}

#[derive(Debug)]
struct Shared<D: Disk> {
    meta: SortedFileMeta,
    content: Content<D>,
    footer: Footer,
    rows_end: u64,
}

impl<D: Disk> Clone for SortedFile<D> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<D: Disk> SortedFile<D> {
    /// Opens the file that a base refers to. Reads and verifies only header and footer, not the rows.
    pub fn open(disk: &D, meta: SortedFileMeta) -> Result<Self, SortedError> {
        let id = meta.id;
        let content = Content::open(disk, id)?;
        let io = |source| SortedError::Io { id, source };
        if content.len().map_err(io)? != meta.bytes || meta.bytes < HEADER_BYTES + TRAILER_BYTES {
            return Err(SortedError::Other { id });
        }
        let read = |range| read_range(&content, range).map_err(io);
        check_header(&read(0..HEADER_BYTES)?, id)?;
        let trailer_at = meta.bytes - TRAILER_BYTES;
        let trailer = read(trailer_at..meta.bytes)?;
        let (footer_bytes, crc) = decode_trailer(trailer.clone(), id, trailer_at)?;
        if crc != meta.crc {
            return Err(SortedError::Other { id });
        }
        let rows_end = trailer_at
            .checked_sub(footer_bytes)
            .filter(|rows_end| *rows_end >= HEADER_BYTES)
            .ok_or(SortedError::Damaged { id, at: trailer_at })?;
        let raw = read(rows_end..trailer_at)?;
        if crc32c::crc32c_append(crc32c::crc32c(&raw), &trailer[..8]) != crc {
            return Err(SortedError::Damaged { id, at: rows_end });
        }
        let footer = Footer::decode(raw).map_err(|source| SortedError::Malformed { id, source })?;
        Ok(Self { shared: Arc::new(Shared { meta, content, footer, rows_end }) })
    }

    /// Opens a file whose header or footer is damaged, or whose end is missing. It has the rows before the first unreadable one.
    pub fn salvage(disk: &D, meta: SortedFileMeta) -> Result<Self, SortedError> {
        let content = Content::open(disk, meta.id)?;
        let header = read_range(&content, 0..HEADER_BYTES).map(|raw| check_header(&raw, meta.id));
        if let Ok(Err(other @ SortedError::Other { .. })) = header {
            return Err(other);
        }
        let mut file = Self {
            shared: Arc::new(Shared { meta, content, footer: Footer::default(), rows_end: meta.bytes }),
        };
        let mut footer = Footer::default();
        let mut start = HEADER_BYTES;
        for row in file.rows().map_while(Result::ok) {
            let end = start + (ROW_HEADER_BYTES + row.batch.len()) as u64;
            add_to_footer(&mut footer, &row, start, end)
                .map_err(|source| SortedError::Io { id: meta.id, source })?;
            start = end;
        }
        let shared = Arc::get_mut(&mut file.shared).expect("its only reader has ended");
        shared.footer = footer;
        shared.rows_end = start;
        Ok(file)
    }

    /// Drops the file from the page cache.
    pub fn evict(&self) {
        self.shared.content.evict();
    }

    /// The first offset after this one from which [`Self::range`] returns a row.
    pub fn next_readable(&self, topic: TopicId, partition: u16, offset: u64) -> Option<u64> {
        let range = self.partitions().get(&(topic, partition))?;
        let first = range.index.partition_point(|point| point.base_offset <= offset).saturating_sub(1);
        range.index[first..].iter().find_map(|point| {
            let mut rows = self.rows_within(point.position..range.end);
            let offsets = std::iter::from_fn(|| rows.read_past_damage().0.ok()).map(|row| row.base_offset);
            offsets.into_iter().find(|base_offset| *base_offset > offset)
        })
    }

    /// The row with this offset as it is, whatever its checksum says. Blocks that cannot be read are zeros.
    pub fn damaged_row(&self, topic: TopicId, partition: u16, offset: u64) -> Option<Row> {
        let range = self.partitions().get(&(topic, partition))?;
        let point =
            range.index[range.index.partition_point(|point| point.base_offset <= offset).saturating_sub(1)];
        let mut position = point.position;
        let mut base_offset = point.base_offset;
        while position < range.end && base_offset <= offset {
            let header = self.read_or_zeros(position, ROW_HEADER_BYTES);
            let bytes = ROW_HEADER_BYTES + u32_at(&header, 0) as usize;
            if bytes == ROW_HEADER_BYTES || bytes > ROW_BYTES_MAX || position + bytes as u64 > range.end {
                return None;
            }
            let raw = self.read_or_zeros(position, bytes);
            // A file may skip offsets, but only a valid checksum can prove that.
            let follows = |(row, _): (Row, u32)| (row.base_offset == base_offset).then_some(row);
            let row = decode_row(raw.clone()).or_else(|| decode_unchecked(raw).and_then(follows))?;
            if (row.base_offset..row.end_offset()).contains(&offset) {
                return Some(row);
            }
            position += bytes as u64;
            base_offset = row.end_offset();
        }
        None
    }

    fn read_or_zeros(&self, at: u64, bytes: usize) -> Bytes {
        let mut raw = vec![0; bytes];
        if self.shared.content.read_exact_at(&mut raw, at).is_err() {
            for (at, sector) in (at..).step_by(SECTOR_BYTES).zip(raw.chunks_mut(SECTOR_BYTES)) {
                if self.shared.content.read_exact_at(sector, at).is_err() {
                    sector.fill(0);
                }
            }
        }
        raw.into()
    }

    pub fn meta(&self) -> SortedFileMeta {
        self.shared.meta
    }

    /// Number of open file descriptors.
    pub fn open_files(&self) -> usize {
        self.shared.content.open_files()
    }

    /// The contents by topic and partition.
    pub fn partitions(&self) -> &BTreeMap<(TopicId, u16), PartitionRange> {
        &self.shared.footer.partitions
    }

    /// The position in the file where a scan for `offset` must start. `None` if the file has nothing at or after the
    /// offset.
    pub fn find(&self, topic: TopicId, partition: u16, offset: u64) -> Option<u64> {
        let range = self.partitions().get(&(topic, partition)).filter(|range| offset < range.end_offset)?;
        let after = range.index.partition_point(|point| point.base_offset <= offset);
        Some(range.index[after.saturating_sub(1)].position)
    }

    /// The base offset of the first row with a timestamp at or after `timestamp_ms`. `None` if all are earlier.
    pub fn find_timestamp(
        &self,
        topic: TopicId,
        partition: u16,
        timestamp_ms: u64,
    ) -> Result<Option<u64>, SortedError> {
        let Some(range) = self.partitions().get(&(topic, partition)) else { return Ok(None) };
        if range.last_timestamp_ms < timestamp_ms {
            return Ok(None);
        }
        let after = range.index.partition_point(|point| point.timestamp_ms < timestamp_ms);
        let start = range.index[after.saturating_sub(1)];
        let mut next = start.base_offset;
        for row in self.rows_within(start.position..range.end) {
            match row {
                Ok(row) if row.timestamp_ms >= timestamp_ms => return Ok(Some(row.base_offset)),
                Ok(row) => next = row.end_offset(),
                // The reader may have a copy of this row elsewhere.
                Err(error) if error.is_damage() => return Ok(Some(next)),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// The rows of a partition with records in this range of offsets, in order. Verifies the CRC of each row.
    pub fn range(&self, topic: TopicId, partition: u16, offsets: Range<u64>) -> Rows<D> {
        let range = self.partitions().get(&(topic, partition));
        let range = match (range, self.find(topic, partition, offsets.start)) {
            (Some(range), Some(start)) => start..range.end,
            _ => 0..0,
        };
        Rows { offsets, ..self.rows_within(range) }
    }

    /// All rows in order.
    pub fn rows(&self) -> Rows<D> {
        self.rows_within(HEADER_BYTES..self.shared.rows_end)
    }

    fn rows_within(&self, range: Range<u64>) -> Rows<D> {
        Rows {
            file: self.clone(),
            offsets: 0..u64::MAX,
            position: range.start,
            end: range.end,
            buffer: Bytes::new(),
            read_bytes: READ_BYTES_MIN,
            ended: false,
        }
    }
}

/// An iterator over rows. Ends after the first error.
#[derive(Debug)]
pub struct Rows<D: Disk> {
    file: SortedFile<D>,
    /// Rows outside this range are skipped.
    offsets: Range<u64>,
    /// Position of the next row, and of the start of the buffer.
    position: u64,
    end: u64,
    buffer: Bytes,
    /// Size of the next read.
    read_bytes: usize,
    ended: bool,
}

impl<D: Disk> Iterator for Rows<D> {
    type Item = Result<Row, SortedError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.ended && self.position < self.end {
            let row = match self.read_past_damage() {
                // Damage before the first offset does not matter.
                (Ok(row), Some(damage))
                    if self.offsets.start == 0 || row.base_offset > self.offsets.start =>
                {
                    Err(damage)
                }
                (Err(_), Some(damage)) => Err(damage),
                (row, _) => row,
            };
            self.ended = row.as_ref().map_or(true, |row| row.end_offset() >= self.offsets.end);
            match row {
                Ok(row) if row.base_offset >= self.offsets.end || row.end_offset() <= self.offsets.start => {}
                row => return Some(row),
            }
        }
        None
    }
}

impl<D: Disk> Rows<D> {
    /// The size of the next batch, if its header has been read ahead. No checksum has verified it yet.
    pub fn next_batch_bytes(&self) -> Option<u64> {
        let length = self.buffer.first_chunk().filter(|_| !self.ended)?;
        Some(u32::from_le_bytes(*length).into())
    }

    /// Reads the next row. If its checksum is wrong, tries the row that its length leads to, and returns the error beside that.
    fn read_past_damage(&mut self) -> (Result<Row, SortedError>, Option<SortedError>) {
        let before = self.position;
        match self.read_row() {
            Err(damage) if self.position > before => (self.read_row(), Some(damage)),
            row => (row, None),
        }
    }

    fn read_row(&mut self) -> Result<Row, SortedError> {
        let id = self.file.shared.meta.id;
        let damaged = SortedError::Damaged { id, at: self.position };
        if !self.fill(ROW_HEADER_BYTES)? {
            return Err(damaged);
        }
        let mut length = [0; 4];
        length.copy_from_slice(&self.buffer[..4]);
        let bytes = ROW_HEADER_BYTES + u32::from_le_bytes(length) as usize;
        if bytes > ROW_BYTES_MAX || !self.fill(bytes)? {
            return Err(damaged);
        }
        let raw = self.buffer.split_to(bytes);
        self.position += bytes as u64;
        decode_row(raw).ok_or(damaged)
    }

    /// Fills the buffer to at least this many bytes. Returns false if the rows end before.
    fn fill(&mut self, bytes: usize) -> Result<bool, SortedError> {
        let Shared { meta, content, .. } = &*self.file.shared;
        let have = self.buffer.len();
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        if bytes <= have || bytes > left {
            return Ok(bytes <= have);
        }
        let want =
            if bytes >= LARGE_ROW_BYTES { bytes + ROW_HEADER_BYTES } else { bytes.max(self.read_bytes) };
        self.read_bytes = READ_BYTES_MAX.min(2 * self.read_bytes);
        let read = |buffer: &mut [u8]| {
            buffer[..have].copy_from_slice(&self.buffer);
            content.read_exact_at(&mut buffer[have..], self.position + have as u64)
        };
        // An error may be in the bytes that were read ahead.
        let filled = BUFFERS.filled(want.min(left), read).or_else(|_| BUFFERS.filled(bytes, read));
        self.buffer = filled.map_err(|source| SortedError::Io { id: meta.id, source })?;
        Ok(true)
    }
}

fn decode_row(raw: Bytes) -> Option<Row> {
    let (header, batch) = raw.split_at(ROW_HEADER_BYTES);
    let computed = row_crc(header, batch);
    decode_unchecked(raw).filter(|(_, stored)| *stored == computed).map(|(row, _)| row)
}

/// The row and its stored checksum.
fn decode_unchecked(raw: Bytes) -> Option<(Row, u32)> {
    let mut reader = Reader::new(raw);
    let row = (|| {
        reader.u32("length")?;
        let stored = reader.u32("crc")?;
        let partition = reader.u16("partition")?;
        reader.u16("zeros")?;
        let records = reader.u32("records")?;
        let topic = TopicId(reader.u128("topic")?);
        let (base_offset, timestamp_ms) = (reader.u64("base offset")?, reader.u64("timestamp")?);
        let row = Row { topic, partition, base_offset, records, timestamp_ms, batch: reader.rest() };
        Ok::<_, hcube_core::codec::DecodeError>((row, stored))
    })();
    row.ok()
}

fn check_header(raw: &Bytes, id: SortedFileId) -> Result<(), SortedError> {
    let version = u32_at(raw, MAGIC.len());
    let crc_at = raw.len() - 4;
    let intact = raw.starts_with(MAGIC) && crc32c::crc32c(&raw[..crc_at]) == u32_at(raw, crc_at);
    match version {
        _ if !intact => Err(SortedError::Damaged { id, at: 0 }),
        VERSION if *raw == encode_header(id) => Ok(()),
        VERSION => Err(SortedError::Other { id }),
        found => Err(SortedError::Version { id, found }),
    }
}

/// Returns the length of the footer and its CRC.
fn decode_trailer(raw: Bytes, id: SortedFileId, at: u64) -> Result<(u64, u32), SortedError> {
    let mut reader = Reader::new(raw);
    let malformed = |source| SortedError::Malformed { id, source };
    let length = reader.u64("footer length").map_err(malformed)?;
    let crc = reader.u32("footer crc").map_err(malformed)?;
    let version = reader.u32("format version").map_err(malformed)?;
    // The version in the header was already checked.
    if version != VERSION || reader.rest() != MAGIC[..] {
        return Err(SortedError::Damaged { id, at });
    }
    Ok((length, crc))
}

fn read_range<D: Disk>(content: &Content<D>, range: Range<u64>) -> io::Result<Bytes> {
    let length = usize::try_from(range.end - range.start).map_err(|_| io::ErrorKind::InvalidInput)?;
    let mut raw = vec![0; length];
    content.read_exact_at(&mut raw, range.start)?;
    Ok(raw.into())
}
