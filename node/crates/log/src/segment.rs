//! Segments: the files of the write-ahead log.
//!
//! `log/<number, 20 digits>.wal`, counted up from 1. The first 64 bytes are the header, followed by frames. Zeros
//! fill the rest, or old data of a recycled file, whose frames are invalid under the new segment number's salt. In a
//! full segment, zeros mark the end of the frames: as many as a frame header has, or as many as fit.
//!
//! The header, little-endian:
//!
//! | byte | field |
//! |---|---|
//! | 0 | magic `HCUBEWAL` |
//! | 8 | format version `u32`, 4 zero bytes |
//! | 16 | segment number `u64` |
//! | 24 | log salt `u64` |
//! | 32 | size of the segment in bytes `u64` |
//! | 40 | 20 zero bytes |
//! | 60 | crc32c of everything before, `u32` |
//!
//! A segment gets its name only after it was allocated and synced, so every named segment is complete.

use std::io;
use std::sync::Arc;

use hcube_core::codec::Writer;

use crate::disk::{Disk, File, ZEROS_BYTES, zero};
use crate::error::OpenError;
use crate::frame::FRAME_HEADER_BYTES;

/// Directory of all segments.
pub(crate) const DIR: &str = "log";
/// Size of the segment header. The first frame begins here.
pub(crate) const HEADER_BYTES: u32 = 64;
/// Minimum size of a segment.
pub(crate) const BYTES_MIN: u64 = 4 << 10;
/// Maximum size of a segment, so that an offset always fits into 32 bits.
pub(crate) const BYTES_MAX: u64 = 2 << 30;
/// Suffix of incomplete segments.
pub(crate) const TEMPORARY: &str = ".tmp";

const MAGIC: &[u8; 8] = b"HCUBEWAL";
const VERSION: u32 = 1;

pub(crate) fn path(number: u64) -> String {
    format!("{DIR}/{number:020}.wal")
}

/// The segment number in a file name.
pub(crate) fn number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".wal")?.parse().ok()?;
    path(number).ends_with(&format!("/{name}")).then_some(number)
}

pub(crate) struct Header {
    pub(crate) salt: u64,
    pub(crate) bytes: u64,
}

fn encode_header(number: u64, salt: u64, bytes: u64) -> Vec<u8> {
    let mut raw = MAGIC.to_vec();
    raw.u32(VERSION);
    raw.u32(0);
    raw.u64(number);
    raw.u64(salt);
    raw.u64(bytes);
    raw.resize(HEADER_BYTES as usize - 4, 0);
    raw.u32(crc32c::crc32c(&raw));
    raw
}

/// Decodes a segment header. Returns `None` if it is damaged.
pub(crate) fn decode_header(raw: &[u8], number: u64) -> Result<Option<Header>, OpenError> {
    let Some(raw) = raw.first_chunk::<{ HEADER_BYTES as usize }>() else { return Ok(None) };
    let (content, crc) = raw.split_at(raw.len() - 4);
    if crc32c::crc32c(content) != u32_at(crc, 0) || !content.starts_with(MAGIC) {
        return Ok(None);
    }
    let found = u32_at(content, 8);
    if found != VERSION {
        return Err(OpenError::Version { path: path(number), found, supported: VERSION });
    }
    let header = Header { salt: u64_at(content, 24), bytes: u64_at(content, 32) };
    Ok((u64_at(content, 16) == number).then_some(header))
}

pub(crate) fn u32_at(raw: &[u8], at: usize) -> u32 {
    let mut field = [0; 4];
    field.copy_from_slice(&raw[at..at + 4]);
    u32::from_le_bytes(field)
}

pub(crate) fn u64_at(raw: &[u8], at: usize) -> u64 {
    let mut field = [0; 8];
    field.copy_from_slice(&raw[at..at + 8]);
    u64::from_le_bytes(field)
}

/// How the space of a new segment is allocated.
pub(crate) enum Allocation<'p> {
    /// Filled with zeros. Writes each byte twice, but makes later syncs cheapest.
    ZeroFilled,
    /// Filled with zeros in chunks, each synced. Calls the function with the number of bytes before each chunk; it
    /// may sleep, or cancel with an error.
    Throttled(&'p mut dyn FnMut(u64) -> io::Result<()>),
    /// Reserved with `fallocate`. Takes no time, but each later sync costs an extra journal commit.
    Reserved,
}

/// Creates a segment, ready for use.
pub(crate) fn create<D: Disk>(
    disk: &D,
    number: u64,
    salt: u64,
    bytes: u64,
    how: Allocation<'_>,
) -> io::Result<Arc<D::File>> {
    let temporary = format!("{DIR}/{number:020}{TEMPORARY}");
    let file = allocate(disk, &temporary, number, salt, bytes, how)?;
    publish(disk, &temporary, number)?;
    Ok(file)
}

/// Allocates a segment under a temporary path, and syncs it.
pub(crate) fn allocate<D: Disk>(
    disk: &D,
    temporary: &str,
    number: u64,
    salt: u64,
    bytes: u64,
    how: Allocation<'_>,
) -> io::Result<Arc<D::File>> {
    if disk.exists(temporary)? {
        disk.remove(temporary)?;
    }
    let header = encode_header(number, salt, bytes);
    let allocate = || {
        let file = disk.create_new(temporary)?;
        file.write_at(&header, 0)?;
        match how {
            Allocation::ZeroFilled => zero(&file, header.len() as u64, bytes)?,
            Allocation::Throttled(throttle) => zero_in_chunks(&file, header.len() as u64, bytes, throttle)?,
            Allocation::Reserved => file.reserve(bytes)?,
        }
        file.sync_data()?;
        Ok(Arc::new(file))
    };
    allocate().inspect_err(|_| {
        // Free the space of the incomplete file. The first error is the one to report.
        let _ = disk.remove(temporary);
    })
}

/// Through the page cache: with `O_DIRECT`, the log would find no cached pages where it writes.
fn zero_in_chunks<F: File>(
    file: &F,
    start: u64,
    bytes: u64,
    throttle: &mut dyn FnMut(u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut at = start;
    while at < bytes {
        let end = bytes.min((at / ZEROS_BYTES as u64 + 1) * ZEROS_BYTES as u64);
        throttle(end - at)?;
        zero(file, at, end)?;
        // A single sync at the end would delay the syncs of the log's batches.
        file.sync_data()?;
        at = end;
    }
    Ok(())
}

/// Turns a file of the same size, which was a segment with a lower number, into a new segment.
pub(crate) fn recycle<F: File>(file: &F, number: u64, salt: u64, bytes: u64) -> io::Result<()> {
    // Also clear the first frame, so that damage to the header of a blank segment stays harmless.
    let mut raw = encode_header(number, salt, bytes);
    raw.resize(raw.len() + FRAME_HEADER_BYTES, 0);
    file.write_at(&raw, 0)?;
    file.sync_data()
}

/// Gives an allocated segment its final name, durably.
pub(crate) fn publish<D: Disk>(disk: &D, temporary: &str, number: u64) -> io::Result<()> {
    disk.rename(temporary, &path(number))?;
    disk.sync_dir(DIR)
}

/// Returns a zeroed buffer for the contents of a segment.
///
/// glibc keeps freed memory below 32 MiB for reuse, and returns larger mappings to the system at once (mallopt(3),
/// `M_MMAP_THRESHOLD`). A larger capacity therefore keeps the process small. Untouched memory costs nothing.
pub(crate) fn blank(bytes: usize) -> Vec<u8> {
    let mut zeros = vec![0; bytes.max(33 << 20)];
    zeros.truncate(bytes);
    zeros
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_numbers_are_parsed_from_canonical_names_only() {
        assert_eq!(number("00000000000000000007.wal"), Some(7));
        for name in ["7.wal", "00000000000000000007.tmp", "+0000000000000000007.wal", "x.wal", ".wal"] {
            assert_eq!(number(name), None, "{name}");
        }
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_detected() {
        let raw = encode_header(3, 9, 4096);
        assert_eq!(decode_header(&raw, 3).unwrap().unwrap().bytes, 4096);
        assert!(decode_header(&raw, 4).unwrap().is_none());
        for bit in 0..raw.len() * 8 {
            let mut flipped = raw.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_header(&flipped, 3).unwrap().is_none(), "bit {bit}");
        }
    }

    #[test]
    fn unknown_version_is_refused() {
        let mut raw = encode_header(3, 9, 4096);
        raw[8] = 2;
        let crc = crc32c::crc32c(&raw[..60]);
        raw[60..].copy_from_slice(&crc.to_le_bytes());
        assert!(matches!(decode_header(&raw, 3), Err(OpenError::Version { found: 2, .. })));
    }
}
