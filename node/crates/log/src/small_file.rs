//! Files in the data directory that are replaced as a whole: their content, then its crc32c.

use std::io;

use bytes::Bytes;

use crate::disk::{Disk, File, remove_if_exists};

/// A recent state of the metadata, for a start with a damaged log or identity.
pub const METADATA_COPY: &str = "metadata";
/// Larger than the metadata. A longer file is not read into memory.
const BYTES_MAX: u64 = 32 << 20;

/// Reads the content. Fails with `InvalidData` if its checksum is wrong.
pub fn load<D: Disk>(disk: &D, path: &str) -> io::Result<Bytes> {
    let file = disk.open(path)?;
    let mut raw = vec![0; file.len()?.min(BYTES_MAX) as usize];
    file.evict(BYTES_MAX);
    file.read_exact_at(&mut raw, 0)?;
    Ok(without_crc(raw.into()).ok_or(io::ErrorKind::InvalidData)?)
}

/// `None` if the checksum is wrong.
pub(crate) fn without_crc(raw: Bytes) -> Option<Bytes> {
    let (content, crc) = raw.split_last_chunk()?;
    (!content.is_empty() && crc32c::crc32c(content) == u32::from_le_bytes(*crc))
        .then(|| raw.slice_ref(content))
}

/// Replaces a file, atomically and durably. The content must not be empty.
pub fn store<D: Disk>(disk: &D, path: &str, content: &[u8]) -> io::Result<()> {
    let temporary = format!("{path}.tmp");
    remove_if_exists(disk, &temporary)?;
    let file = disk.create_new(&temporary)?;
    file.write_at(&with_crc(content), 0)?;
    file.sync_data()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir("")
}

pub(crate) fn with_crc(content: &[u8]) -> Vec<u8> {
    [content, &crc32c::crc32c(content).to_le_bytes()].concat()
}
