//! Reads entries of the log, on any thread.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, RwLock};

use crate::buffers::BUFFERS;
use crate::damaged_copy::DamagedEntry;
use crate::disk::{Disk, File, read_or_zeros};
use crate::frame::{self, FRAME_HEADER_BYTES, Parsed, Salt};
use crate::ops::LogPosition;
use crate::recovery::SegmentPosition;

mod check;

/// The open segments, shared by the log and its readers.
pub(crate) type SegmentFiles<D> = Arc<RwLock<BTreeMap<u64, Arc<<D as Disk>::File>>>>;

/// Reads entries while the log is being written.
#[derive(Debug)]
pub struct LogReader<D: Disk> {
    files: SegmentFiles<D>,
    salt: u64,
    /// Everything before it is durable.
    end: Arc<Mutex<SegmentPosition>>,
}

impl<D: Disk> Clone for LogReader<D> {
    fn clone(&self) -> Self {
        Self { files: Arc::clone(&self.files), salt: self.salt, end: Arc::clone(&self.end) }
    }
}

impl<D: Disk> LogReader<D> {
    pub(crate) fn new(files: SegmentFiles<D>, salt: u64, end: Arc<Mutex<SegmentPosition>>) -> Self {
        Self { files, salt, end }
    }

    /// Size of a segment in bytes, or `None` if it has been reclaimed.
    pub fn segment_bytes(&self, number: u64) -> Option<u64> {
        let files = self.files.read();
        files.get(&number)?.len().ok()
    }

    /// Whether the data directory still has this log.
    pub fn is_in(&self, disk: &D) -> bool {
        let newest = self.files.read().last_key_value().map(|(number, file)| (*number, Arc::clone(file)));
        newest.is_some_and(|(number, file)| {
            disk.leads_to(&crate::segment::path(number), &file).unwrap_or(false)
        })
    }

    /// Reads the data at a position as they are, with zeros for blocks that cannot be read.
    pub fn read_damaged(&self, position: LogPosition) -> Option<DamagedEntry> {
        let file = self.files.read().get(&position.segment).cloned()?;
        let offset = u64::from(position.offset).checked_sub(FRAME_HEADER_BYTES as u64)?;
        let mut raw = vec![0; FRAME_HEADER_BYTES + position.length as usize];
        read_or_zeros(&*file, &mut raw, offset).ok()?;
        let (header_crc, frame_crc) = frame::checksums(raw.first_chunk()?);
        Some(DamagedEntry { data: Bytes::from(raw).slice(FRAME_HEADER_BYTES..), header_crc, frame_crc })
    }

    /// Reads the data at a position and verifies its checksums.
    ///
    /// Fails with `NotFound` if the segment has been reclaimed, and with `InvalidData` if the data is damaged.
    pub fn read(&self, position: LogPosition) -> io::Result<Bytes> {
        let file = {
            let files = self.files.read();
            files.get(&position.segment).cloned()
        };
        let file = file.ok_or(io::ErrorKind::NotFound)?;
        // Read the whole frame: the checksum covers header, data and padding.
        let head_bytes = u32::try_from(FRAME_HEADER_BYTES).expect("a header is small");
        let offset = position.offset.checked_sub(head_bytes).ok_or(io::ErrorKind::InvalidInput)?;
        let bytes = frame::frame_bytes(position.length as usize);
        let raw = BUFFERS.filled(bytes, |raw| file.read_exact_at(raw, offset.into()))?;
        match frame::parse_at(&raw, Salt::new(self.salt, position.segment), offset) {
            Parsed::Valid(header, _) if header.length == position.length => {
                let mut data = raw;
                data.advance(FRAME_HEADER_BYTES);
                data.truncate(position.length as usize);
                Ok(data)
            }
            // Without data only the frame CRC can be damaged. The scan accepts that too.
            Parsed::BadPayload(header, ..) if header.length == 0 && position.length == 0 => Ok(Bytes::new()),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("log segment {} is damaged at byte {offset}", position.segment),
            )),
        }
    }
}
