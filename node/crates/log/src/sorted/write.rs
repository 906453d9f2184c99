//! Writes sorted files, in either form.

use std::collections::BTreeSet;
use std::io;

use hcube_core::codec::{Writer, length_u32};

use super::footer::{Footer, IndexPoint, PartitionRange};
use super::format::{DIR, HEADER_BYTES, MAGIC, ROW_HEADER_BYTES, TEMPORARY, VERSION, encode_header, row_crc};
use super::index::{self, PinnedBatch, PinnedSegment};
use super::{Row, SortedFileId, SortedFileMeta};
use crate::disk::{BLOCK_BYTES, Disk, File, remove_if_exists};
use crate::segment;

/// Minimum distance of two entries of the sparse index, in bytes.
const INDEX_EVERY_BYTES: u64 = 16 << 10;
/// Rows are written in chunks of at least this many bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// Writes a sorted file row by row, in the order of (topic, partition, base offset).
///
/// Needs memory for a buffer, the largest row and the index. [`SortedWriter::finish`] makes the file appear under its
/// name, durably. A writer that is dropped before that removes the file.
#[derive(Debug)]
pub struct SortedWriter<D: Disk> {
    disk: D,
    temporary: String,
    contents: Contents,
    output: Output<D::File>,
    is_finished: bool,
}

impl<D: Disk> SortedWriter<D> {
    /// Creates the file under a temporary name.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(disk: &D, id: SortedFileId) -> io::Result<Self> {
        make_dir(disk, DIR)?;
        let temporary = format!("{}{TEMPORARY}", id.path());
        remove_if_exists(disk, &temporary)?;
        let file = disk.create_new(&temporary)?;
        Ok(Self {
            disk: disk.clone(),
            temporary,
            contents: Contents::new(id),
            output: Output { file, buffer: encode_header(id), written: 0 },
            is_finished: false,
        })
    }

    /// Appends a row.
    ///
    /// # Errors
    /// `InvalidInput` if it is out of order or overlaps the previous one; others if the disk fails.
    pub fn append(&mut self, row: &Row) -> io::Result<()> {
        let header = self.contents.add(row)?;
        self.output.buffer.extend_from_slice(&header);
        self.output.buffer.extend_from_slice(&row.batch);
        self.output.flush_beyond(BUFFER_BYTES)
    }

    /// Completes, syncs and renames the file.
    ///
    /// # Errors
    /// If the disk fails. The file does not exist then.
    pub fn finish(mut self) -> io::Result<SortedFileMeta> {
        let (tail, meta) = self.contents.finish();
        self.output.buffer.extend_from_slice(&tail);
        self.output.finish()?;
        self.disk.rename(&self.temporary, &meta.id.path())?;
        self.is_finished = true;
        self.disk.sync_dir(DIR)?;
        Ok(meta)
    }
}

impl<D: Disk> Drop for SortedWriter<D> {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails, the next start removes the file.
            let _ = self.disk.remove(&self.temporary);
        }
    }
}

/// Writes a sorted file with these rows, see [`SortedWriter`].
///
/// # Errors
/// The first error of a row, or as [`SortedWriter::append`]. The file does not exist then.
pub fn write_sorted<D: Disk>(
    disk: &D,
    id: SortedFileId,
    mut rows: impl Iterator<Item = io::Result<Row>>,
) -> io::Result<SortedFileMeta> {
    let mut writer = SortedWriter::create(disk, id)?;
    rows.try_for_each(|row| writer.append(&row?))?;
    writer.finish()
}

/// Writes a sorted file as an index. Rows with a position stay in their segment, others are copied.
///
/// Otherwise like [`write_sorted`], but also keeps the table in memory, 72 bytes a row. Fails with `NotFound` if the
/// log no longer has one of the `segments`, and if the file system has no hard links.
pub fn write_index<D: Disk>(
    disk: &D,
    id: SortedFileId,
    segments: &BTreeSet<u64>,
    rows: impl Iterator<Item = io::Result<(Row, Option<PinnedBatch>)>>,
) -> io::Result<SortedFileMeta> {
    make_dir(disk, DIR)?;
    let written = (|| {
        for segment in segments {
            disk.link(&segment::path(*segment), &id.pin_path(*segment))?;
        }
        // The links become durable together with the name of the index.
        let temporary = format!("{}{TEMPORARY}", id.index_path());
        remove_if_exists(disk, &temporary)?;
        let meta = write_table(disk, &temporary, id, segments, rows).inspect_err(|_| {
            // The disk may be full: free the space. The first error is the one to report.
            let _ = disk.remove(&temporary);
        })?;
        disk.rename(&temporary, &id.index_path())?;
        disk.sync_dir(DIR)?;
        Ok(meta)
    })();
    written.inspect_err(|_| {
        for segment in segments {
            // If this fails, the next start removes the links. The first error is the one to report.
            let _ = disk.remove(&id.pin_path(*segment));
        }
    })
}

/// Removes the index of a sorted file and the links to its segments. Does nothing if it does not exist.
pub(super) fn remove_index<D: Disk>(disk: &D, id: SortedFileId, was_complete: bool) -> io::Result<()> {
    let pinned: Vec<u64> = match index::pinned_segments(disk, id) {
        Some(pinned) => pinned.iter().map(|segment| segment.number).collect(),
        None if was_complete => Vec::new(),
        // The index may be damaged or missing.
        None => {
            let names = disk.list(DIR)?;
            let pins = names.iter().filter_map(|name| SortedFileId::with_pinned_segment(name));
            pins.filter(|(of, _)| *of == id).map(|(_, segment)| segment).collect()
        }
    };
    remove_if_exists(disk, &id.index_path())?;
    for segment in pinned {
        remove_if_exists(disk, &id.pin_path(segment))?;
    }
    disk.sync_dir(DIR)
}

/// Creates a directory in the data directory, durably.
pub(super) fn make_dir<D: Disk>(disk: &D, dir: &str) -> io::Result<()> {
    if !disk.exists(dir)? {
        disk.create_dir_all(dir)?;
    }
    disk.sync_dir("")
}

fn write_table<D: Disk>(
    disk: &D,
    path: &str,
    id: SortedFileId,
    segments: &BTreeSet<u64>,
    rows: impl Iterator<Item = io::Result<(Row, Option<PinnedBatch>)>>,
) -> io::Result<SortedFileMeta> {
    let mut contents = Contents::new(id);
    let mut output = Output { file: disk.create_new(path)?, buffer: Vec::new(), written: 0 };
    let mut pinned: Vec<_> =
        segments.iter().map(|number| PinnedSegment { number: *number, bytes: 0 }).collect();
    let mut table = Vec::new();
    for row in rows {
        let (row, position) = row?;
        let at = contents.bytes;
        let header = contents.add(&row)?;
        match position {
            Some(PinnedBatch { segment, offset }) => {
                let found = pinned.binary_search_by_key(&segment, |segment| segment.number);
                let source = found.map_err(|_| invalid("a row refers to a segment that is not pinned"))?;
                pinned[source].bytes += row.batch.len() as u64;
                index::encode_entry(&mut table, &header, at, source as u64 + 1, offset);
            }
            None => {
                index::encode_entry(&mut table, &header, at, 0, output.position());
                output.buffer.extend_from_slice(&row.batch);
                output.flush_beyond(BUFFER_BYTES)?;
            }
        }
    }
    let (table_at, rows, rows_end) =
        (output.position(), (table.len() / index::ENTRY_BYTES) as u64, contents.bytes);
    let (tail, meta) = contents.finish();
    output.buffer.extend_from_slice(&table);
    output.buffer.extend_from_slice(&tail);
    output
        .buffer
        .extend_from_slice(&index::IndexTrailer { table_at, rows, rows_end, segments: pinned }.encode());
    output.finish()?;
    Ok(meta)
}

/// The footer and the size of a file while it is being written.
#[derive(Debug)]
struct Contents {
    id: SortedFileId,
    bytes: u64,
    footer: Footer,
}

impl Contents {
    fn new(id: SortedFileId) -> Self {
        Self { id, bytes: HEADER_BYTES, footer: Footer::default() }
    }

    /// Adds a row. Returns its encoded header.
    ///
    /// A timestamp earlier than that of the previous row is raised to it: after a correction of a slot's time was undone,
    /// records from different files can have such timestamps, but searches by time need them in order.
    fn add(&mut self, row: &Row) -> io::Result<[u8; ROW_HEADER_BYTES]> {
        let previous = self.footer.partitions.get(&(row.topic, row.partition));
        let previous_ms = previous.map_or(0, |range| range.last_timestamp_ms);
        let row = &Row { timestamp_ms: row.timestamp_ms.max(previous_ms), ..row.clone() };
        let header = encode_row_header(row)?;
        let start = self.bytes;
        self.bytes += (header.len() + row.batch.len()) as u64;
        add_to_footer(&mut self.footer, row, start, self.bytes)?;
        Ok(header)
    }

    /// Returns the encoded footer and trailer, and the reference for the base.
    fn finish(&self) -> (Vec<u8>, SortedFileMeta) {
        let batch_bytes = self.footer.partitions.values().map(|range| range.batch_bytes).sum();
        let mut tail = self.footer.encode();
        tail.u64(tail.len() as u64);
        let crc = crc32c::crc32c(&tail);
        tail.u32(crc);
        tail.u32(VERSION);
        tail.extend_from_slice(MAGIC);
        let bytes = self.bytes + tail.len() as u64;
        (tail, SortedFileMeta { id: self.id, bytes, batch_bytes, crc })
    }
}

/// A file that is written sequentially through a buffer.
#[derive(Debug)]
struct Output<F> {
    file: F,
    buffer: Vec<u8>,
    written: u64,
}

impl<F: File> Output<F> {
    fn position(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Writes all whole blocks once the buffer exceeds `bytes`.
    ///
    /// Bypasses the page cache: sorted data would evict pages that are being read, and freeing those costs more time
    /// than the sorting.
    fn flush_beyond(&mut self, bytes: usize) -> io::Result<()> {
        if self.buffer.len() > bytes {
            let blocks = self.buffer.len() / BLOCK_BYTES * BLOCK_BYTES;
            self.file.write_direct_at(&self.buffer[..blocks], self.written)?;
            self.wrote(blocks);
        }
        Ok(())
    }

    /// Writes the rest and syncs the file.
    fn finish(&mut self) -> io::Result<()> {
        self.flush_beyond(BLOCK_BYTES)?;
        self.file.write_at(&self.buffer, self.written)?;
        self.wrote(self.buffer.len());
        self.file.sync_data()
    }

    fn wrote(&mut self, bytes: usize) {
        self.written += bytes as u64;
        self.buffer.drain(..bytes);
    }
}

fn encode_row_header(row: &Row) -> io::Result<[u8; ROW_HEADER_BYTES]> {
    if u32::try_from(row.batch.len()).is_err() {
        return Err(invalid("a batch is 4 GiB or larger"));
    }
    let mut raw = Vec::with_capacity(ROW_HEADER_BYTES);
    raw.u32(length_u32(row.batch.len()));
    raw.u32(0);
    raw.u16(row.partition);
    raw.u16(0);
    raw.u32(row.records);
    raw.u128(row.topic.0);
    raw.u64(row.base_offset);
    raw.u64(row.timestamp_ms);
    let mut header = [0; ROW_HEADER_BYTES];
    header.copy_from_slice(&raw);
    let crc = row_crc(&header, &row.batch);
    header[4..8].copy_from_slice(&crc.to_le_bytes());
    Ok(header)
}

pub(super) fn add_to_footer(footer: &mut Footer, row: &Row, start: u64, end: u64) -> io::Result<()> {
    let point = IndexPoint { base_offset: row.base_offset, timestamp_ms: row.timestamp_ms, position: start };
    let key = (row.topic, row.partition);
    if row.records == 0 || row.base_offset.checked_add(row.records.into()).is_none() {
        return Err(invalid("a row has no records or ends beyond the last offset"));
    }
    match footer.partitions.last_entry() {
        Some(mut last) if *last.key() == key => {
            let range = last.get_mut();
            if row.base_offset < range.end_offset {
                return Err(invalid("rows overlap or are out of order"));
            }
            range.end_offset = row.end_offset();
            range.last_timestamp_ms = row.timestamp_ms;
            range.batch_bytes += row.batch.len() as u64;
            range.end = end;
            if range.index.last().is_none_or(|last| start - last.position >= INDEX_EVERY_BYTES) {
                range.index.push(point);
            }
        }
        Some(last) if *last.key() > key => return Err(invalid("partitions are out of order")),
        _ => {
            let range = PartitionRange {
                first_offset: row.base_offset,
                end_offset: row.end_offset(),
                first_timestamp_ms: row.timestamp_ms,
                last_timestamp_ms: row.timestamp_ms,
                batch_bytes: row.batch.len() as u64,
                start,
                end,
                index: vec![point],
            };
            footer.partitions.insert(key, range);
        }
    }
    Ok(())
}

fn invalid(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}
