//! Verifies the segments of a log while it is being written.

use std::sync::Arc;

use super::LogReader;
use crate::disk::{BLOCK_BYTES, Disk, File};
use crate::frame::{self, FRAME_HEADER_BYTES, Parsed, Salt};
use crate::segment::{self, HEADER_BYTES};

const READ_BYTES: usize = 256 << 10;

impl<D: Disk> LogReader<D> {
    /// The first segment in which a header or a durable frame is damaged. `may_proceed` is called before each read, and ends the check by
    /// returning false.
    pub fn find_damage(&self, may_proceed: &mut dyn FnMut() -> bool) -> Option<u64> {
        let end = *self.end.lock();
        let files: Vec<_> =
            self.files.read().iter().map(|(number, file)| (*number, Arc::clone(file))).collect();
        let mut chain = None;
        for (number, file) in files {
            let length = file.len().unwrap_or_default();
            let limit = match number.cmp(&end.segment) {
                std::cmp::Ordering::Less => length,
                std::cmp::Ordering::Equal => end.offset.into(),
                std::cmp::Ordering::Greater => HEADER_BYTES.into(),
            };
            // The block in which the log writes stays in the cache.
            file.evict(limit.saturating_sub(BLOCK_BYTES as u64).max(1));
            let mut window = Window { file: &*file, limit, at: 0, bytes: Vec::new(), may_proceed };
            let header = window
                .get(0, HEADER_BYTES as usize)
                .and_then(|raw| segment::decode_header(raw, number).ok()?);
            let reached = window.follow_frames(Salt::new(self.salt, number), &mut chain);
            let is_whole = reached.is_some_and(|reached| number < end.segment || u64::from(reached) == limit);
            // Without a frame in the oldest segment, the chain would not show that any are missing.
            let is_blank = chain.is_none() && number < end.segment;
            if header.is_none_or(|header| header.bytes != length) || !is_whole || is_blank {
                return may_proceed().then_some(number);
            }
        }
        None
    }
}

/// A buffer for the bytes of a segment before `limit`.
struct Window<'w, F> {
    file: &'w F,
    limit: u64,
    at: u64,
    bytes: Vec<u8>,
    may_proceed: &'w mut dyn FnMut() -> bool,
}

impl<F: File> Window<'_, F> {
    /// `at` never decreases.
    fn get(&mut self, at: u64, count: usize) -> Option<&[u8]> {
        if at + count as u64 > self.at + self.bytes.len() as u64 {
            self.at = at;
            self.bytes.resize(count.max(READ_BYTES).min(self.limit.checked_sub(at)? as usize), 0);
            (self.may_proceed)().then(|| self.file.read_exact_at(&mut self.bytes, at))?.ok()?;
        }
        self.bytes[(at - self.at) as usize..].get(..count)
    }

    /// Returns the end of the frames, or `None` if one is damaged.
    fn follow_frames(&mut self, salt: Salt, chain: &mut Option<u32>) -> Option<u32> {
        let mut offset = HEADER_BYTES;
        while u64::from(offset) + FRAME_HEADER_BYTES as u64 <= self.limit {
            let raw = self.get(offset.into(), FRAME_HEADER_BYTES)?.first_chunk()?;
            if *raw == [0; FRAME_HEADER_BYTES] {
                break;
            }
            let bytes = frame::parse_header(raw, salt, offset)?.frame_bytes();
            match frame::parse_at(self.get(offset.into(), bytes)?, salt, offset) {
                Parsed::Valid(header, crc) if chain.is_none_or(|chain| chain == header.chain) => {
                    *chain = Some(crc)
                }
                _ => return None,
            }
            offset += u32::try_from(bytes).ok()?;
        }
        Some(offset)
    }
}
