//! The file `log/end`: a position up to which the log was durable. Without it, a log that has lost its end would look complete.
//!
//! It is a [small file](crate::small_file) with the log's salt `u64`, a segment `u64` and an offset `u32`. An old position stays true,
//! so the file is overwritten in place, and synced only for a new segment.

use std::io;

use hcube_core::codec::{Reader, Writer};

use crate::disk::{Disk, File};
use crate::recovery::SegmentPosition;
use crate::{segment, small_file};

const PATH: &str = "log/end";

/// `None` if the file is missing or damaged.
pub(crate) fn load<D: Disk>(disk: &D, salt: u64) -> Option<SegmentPosition> {
    let mut reader = Reader::new(small_file::load(disk, PATH).ok()?);
    reader.u64("salt").ok().filter(|found| *found == salt)?;
    Some(SegmentPosition { segment: reader.u64("segment").ok()?, offset: reader.u32("offset").ok()? })
}

/// `is_new_segment` also creates a missing file.
pub(crate) fn store<D: Disk>(
    disk: &D,
    salt: u64,
    end: SegmentPosition,
    is_new_segment: bool,
) -> io::Result<()> {
    let mut content = Vec::new();
    content.u64(salt);
    content.u64(end.segment);
    content.u32(end.offset);
    if is_new_segment && !disk.exists(PATH)? {
        disk.create_new(PATH)?;
        disk.sync_dir(segment::DIR)?;
    }
    let file = disk.open(PATH)?;
    file.write_at(&small_file::with_crc(&content), 0)?;
    if is_new_segment { file.sync_data() } else { Ok(()) }
}
