//! Scans all segments when a log is opened, and distinguishes damage from a torn tail.
//!
//! The scan reads frames in order. Where the chain of frames breaks, it looks ahead at everything behind that
//! position. If a frontier frame there or the end mark proves that the position had been durable, it is damage: the scan records it
//! and skips it. Otherwise it is the torn tail of a batch that was never acknowledged, or the end of the log.

use crate::disk::{BLOCK_BYTES, Disk, File, read_or_zeros};
use crate::error::OpenError;
use crate::frame::{self, ALIGNMENT, FRAME_HEADER_BYTES, FrameHeader, FrameKind, Parsed, Salt};
use crate::ops::LogPosition;
use crate::recovery::SegmentPosition;
use crate::shard_ends::ShardEnds;
use crate::{end_mark, segment};

mod partial;
mod state;

pub(crate) use state::ScanState;

const PAGE_BYTES: usize = 4096;
/// The chain value of the first frame after an end that was lost.
const BROKEN_CHAIN: u32 = 1;

/// A segment read into memory.
pub(crate) struct LoadedSegment {
    pub(crate) number: u64,
    salt: Salt,
    pub(crate) raw: Vec<u8>,
    /// The header is valid, and the file has the size that it names.
    pub(crate) intact: bool,
    /// The starts of the blocks that could not be read.
    unreadable: Vec<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ScanEnd {
    /// The log continues at this position, and the rest is truncated. For each segment, the end of its last frame with a
    /// valid header.
    Truncated(SegmentPosition, Vec<(u64, u64)>),
    /// The log ends in damage and cannot continue in an existing segment.
    Damaged,
}

pub(crate) struct Scanned {
    pub(crate) state: ScanState,
    pub(crate) end: ScanEnd,
    /// The frame CRC of the last frame.
    pub(crate) chain: u32,
    /// The last frame is a frontier frame, or the log is empty.
    pub(crate) idle_marked: bool,
    pub(crate) bytes: u64,
}

/// What follows the first invalid position.
#[derive(Debug, Default)]
struct Lookahead {
    /// The highest position that is known to have been durable.
    durable: Option<SegmentPosition>,
    /// For each segment, the end of its last frame with a valid header.
    ends: Vec<(u64, u64)>,
}

struct Scan<'d, D: Disk> {
    disk: &'d D,
    log_salt: u64,
    numbers: &'d [u64],
    at: usize,
    current: LoadedSegment,
    offset: u32,
    /// The expected chain value of the next frame. There are two candidates after a frame whose own CRC is damaged.
    chain: Option<[u32; 2]>,
    lookahead: Option<Lookahead>,
    /// Until the scan has reached their position.
    ends: Option<ShardEnds>,
    state: ScanState,
    idle_marked: bool,
    bytes: u64,
}

/// Scans these segments in order; there must be at least one.
pub(crate) fn scan<D: Disk>(
    disk: &D,
    log_salt: u64,
    numbers: &[u64],
    mut ends: Option<ShardEnds>,
) -> Result<Scanned, OpenError> {
    let current = load(disk, log_salt, numbers[0])?;
    if let Some(ends) = ends.as_mut().filter(|ends| ends.position.segment < numbers[0] && !ends.is_sealed) {
        // The frames since then may be gone. What a replica had before its damage stays true.
        ends.shards.retain(|_, end| end.is_salvaged);
    }
    let mut scan = Scan {
        disk,
        log_salt,
        numbers,
        at: 0,
        bytes: current.raw.len() as u64,
        current,
        offset: segment::HEADER_BYTES,
        chain: None,
        lookahead: None,
        ends,
        state: ScanState::new(),
        idle_marked: true,
    };
    scan.check_header();
    let end = loop {
        if let Some(end) = scan.step()? {
            break end;
        }
    };
    scan.add_ends(None);
    if scan.state.low < numbers[0] {
        scan.state.start_is_lost();
    }
    let chain =
        if end == ScanEnd::Damaged { BROKEN_CHAIN } else { scan.chain.map_or(0, |[stored, _]| stored) };
    Ok(Scanned { state: scan.state, end, chain, idle_marked: scan.idle_marked, bytes: scan.bytes })
}

pub(crate) fn load<D: Disk>(disk: &D, log_salt: u64, number: u64) -> Result<LoadedSegment, OpenError> {
    let file = disk.open(&segment::path(number))?;
    let length = file.len()?;
    // The log never writes a file larger than an offset can address.
    let read = usize::try_from(length.min(segment::BYTES_MAX)).unwrap_or(usize::MAX);
    let mut raw = segment::blank(read);
    let unreadable = read_or_zeros(&file, &mut raw, 0)?;
    let header = segment::decode_header(&raw, number)?;
    let intact = header.is_some_and(|header| header.bytes == length);
    Ok(LoadedSegment { number, salt: Salt::new(log_salt, number), raw, intact, unreadable })
}

impl LoadedSegment {
    /// The end of the nonzero bytes, at least the end of the header.
    fn written(&self) -> u64 {
        let mut frames = self.raw.get(segment::HEADER_BYTES as usize..).unwrap_or_default();
        // Skip whole pages first: most of a segment may be zeros.
        while let Some((rest, page)) = frames.split_last_chunk::<PAGE_BYTES>()
            && *page == [0; PAGE_BYTES]
        {
            frames = rest;
        }
        let last = frames.iter().rposition(|byte| *byte != 0);
        u64::from(segment::HEADER_BYTES) + last.map_or(0, |last| last as u64 + 1)
    }

    /// Whether the segment was never written to: the first frame is zeros, and there is no other valid frame.
    fn is_blank(&self) -> bool {
        let first = self.raw.iter().skip(segment::HEADER_BYTES as usize).take(FRAME_HEADER_BYTES);
        first.copied().all(|byte| byte == 0) && self.frames_from(segment::HEADER_BYTES).next().is_none()
    }

    /// All frames with a valid header from `offset` on, at any alignment, and whether they are valid as a whole.
    fn frames_from(&self, offset: u32) -> impl Iterator<Item = (u32, FrameHeader, bool)> {
        let start = (offset as usize).next_multiple_of(ALIGNMENT);
        let end = usize::try_from(self.written()).unwrap_or(usize::MAX);
        (start..end).step_by(ALIGNMENT).filter_map(|at| {
            let at = u32::try_from(at).ok()?;
            match frame::parse(&self.raw, self.salt, at) {
                Parsed::Valid(header, _) => Some((at, header, true)),
                Parsed::BadPayload(header, ..) => Some((at, header, false)),
                _ => None,
            }
        })
    }
}

impl<D: Disk> Scan<'_, D> {
    /// Reads one frame, or handles an invalid one. Returns the end of the scan once it is reached.
    fn step(&mut self) -> Result<Option<ScanEnd>, OpenError> {
        self.add_ends(Some(self.position()));
        match frame::parse(&self.current.raw, self.current.salt, self.offset) {
            Parsed::Valid(header, crc) if self.is_chained(&header) => {
                self.apply_frame(&header, [crc, crc], true)?;
                Ok(None)
            }
            Parsed::Blank => {
                if self.continue_in_next()? {
                    Ok(None)
                } else {
                    self.handle_invalid(Parsed::Blank)
                }
            }
            parsed => self.handle_invalid(parsed),
        }
    }

    /// Adds the ends of the shards, if the scan has reached their position. Returns them then.
    fn add_ends(&mut self, reached: Option<SegmentPosition>) -> Option<ShardEnds> {
        let ends = self.ends.take_if(|ends| reached.is_none_or(|reached| ends.position <= reached))?;
        ends.shards.iter().for_each(|(shard, end)| self.state.add_end(*shard, end));
        Some(ends)
    }

    fn is_chained(&self, header: &FrameHeader) -> bool {
        self.chain.is_none_or(|chain| chain.contains(&header.chain))
    }

    fn position(&self) -> SegmentPosition {
        SegmentPosition { segment: self.current.number, offset: self.offset }
    }

    /// Applies the frame at the current position and moves behind it.
    fn apply_frame(
        &mut self,
        header: &FrameHeader,
        chain: [u32; 2],
        is_intact: bool,
    ) -> Result<(), OpenError> {
        let SegmentPosition { segment, offset } = self.position();
        let kind = header.kind().ok_or(OpenError::FrameKind { segment, offset, kind: header.kind })?;
        let payload_at = self.offset as usize + FRAME_HEADER_BYTES;
        let payload = &self.current.raw[payload_at..payload_at + header.length as usize];
        let data_offset = u32::try_from(payload_at).expect("a segment has less than 4 GiB");
        let position = LogPosition { segment, offset: data_offset, length: header.length };
        self.state
            .apply(kind, header, is_intact.then_some(payload), position)
            .map_err(|source| OpenError::Malformed { segment, offset, source })?;
        self.idle_marked = kind == FrameKind::Frontier;
        self.advance(header, chain);
        Ok(())
    }

    fn advance(&mut self, header: &FrameHeader, chain: [u32; 2]) {
        self.offset += u32::try_from(header.frame_bytes()).expect("the frame is inside the segment");
        self.chain = Some(chain);
    }

    /// Moves to the next segment if its first frame continues the chain.
    fn continue_in_next(&mut self) -> Result<bool, OpenError> {
        let Some(next) = self.numbers.get(self.at + 1) else { return Ok(false) };
        let next = load(self.disk, self.log_salt, *next)?;
        let first = next.raw.get(segment::HEADER_BYTES as usize..).and_then(<[u8]>::first_chunk);
        let header = first.and_then(|raw| frame::parse_header(raw, next.salt, segment::HEADER_BYTES));
        // Before any frame, only the very first one of the log may follow.
        let continues = header.is_some_and(|header| self.chain.unwrap_or_default().contains(&header.chain));
        if continues {
            self.enter(self.at + 1, next);
        }
        Ok(continues)
    }

    fn enter(&mut self, at: usize, segment: LoadedSegment) {
        self.bytes += segment.raw.len() as u64;
        (self.at, self.current, self.offset) = (at, segment, segment::HEADER_BYTES);
        self.check_header();
    }

    /// Records damage if the segment header or size is wrong. A segment is complete before it gets its name, so this
    /// is never a torn write.
    fn check_header(&mut self) {
        if !self.current.intact {
            self.state.damaged.push(SegmentPosition { segment: self.current.number, offset: 0 });
        }
    }

    /// Distinguishes damage from the torn tail.
    fn handle_invalid(&mut self, parsed: Parsed) -> Result<Option<ScanEnd>, OpenError> {
        if self.lookahead.is_none() {
            self.lookahead = Some(self.lookahead()?);
        }
        let position = self.position();
        if let Some(lookahead) =
            self.lookahead.take_if(|lookahead| lookahead.durable.is_none_or(|durable| durable <= position))
        {
            // The lookahead began at the first invalid position, which may be far before the end.
            let ends = lookahead.ends.into_iter().filter(|(number, _)| *number >= position.segment);
            return Ok(Some(ScanEnd::Truncated(position, ends.collect())));
        }
        match parsed {
            Parsed::BadPayload(header, stored, computed) if self.is_chained(&header) => {
                self.state.damaged.push(position);
                // Without a payload all data is in the header, so only the frame CRC can be damaged.
                self.apply_frame(&header, [stored, computed], header.length == 0)?;
                Ok(None)
            }
            // Only the unused rest of the segment is damaged: no frame is missing.
            _ if self.chain.is_some() && self.continue_in_next()? => {
                self.state.damaged.push(position);
                Ok(None)
            }
            _ => self.skip_gap(position),
        }
    }

    /// Skips frames of unknown shards.
    fn skip_gap(&mut self, from: SegmentPosition) -> Result<Option<ScanEnd>, OpenError> {
        self.chain = None;
        let continues = self.skip_to_next_valid()?;
        self.state.gap(from);
        let reached = continues.then(|| self.position());
        if self.add_ends(reached).is_some_and(|ends| Some(ends.position) != reached && !ends.is_sealed) {
            self.state.hide_ends();
        }
        Ok((!continues).then_some(ScanEnd::Damaged))
    }

    /// Moves to the next valid frame from here on, in this segment or a later one.
    fn skip_to_next_valid(&mut self) -> Result<bool, OpenError> {
        loop {
            let next = self.current.frames_from(self.offset).find(|(_, _, valid)| *valid);
            if let Some((offset, ..)) = next {
                self.offset = offset;
                return Ok(true);
            }
            let Some(next) = self.numbers.get(self.at + 1) else { return Ok(false) };
            let next = load(self.disk, self.log_salt, *next)?;
            self.enter(self.at + 1, next);
        }
    }

    fn lookahead(&mut self) -> Result<Lookahead, OpenError> {
        let marked = end_mark::load(self.disk, self.log_salt);
        // A segment without a frame is not part of the log yet.
        let described =
            self.ends.as_ref().map(|ends| ends.position).filter(|end| end.offset > segment::HEADER_BYTES);
        let mut lookahead = Lookahead { durable: marked.max(described), ends: Vec::new() };
        lookahead.scan_segment(&self.current, self.offset);
        let mut before = self.current.number;
        for number in &self.numbers[self.at + 1..] {
            let segment = load(self.disk, self.log_salt, *number)?;
            self.bytes += segment.raw.len() as u64;
            lookahead.scan_segment(&segment, segment::HEADER_BYTES);
            if before + 1 != *number && (marked.is_none() || !segment.is_blank()) {
                // Segments are created and deleted in order, so a missing number is damage.
                lookahead.raise(SegmentPosition { segment: before + 1, offset: u32::MAX });
            }
            before = *number;
        }
        Ok(lookahead)
    }
}

impl Lookahead {
    fn scan_segment(&mut self, segment: &LoadedSegment, offset: u32) {
        let mut end = u64::from(offset);
        for (at, header, valid) in segment.frames_from(offset) {
            end = end.max(u64::from(at) + header.frame_bytes() as u64);
            if valid
                && header.kind() == Some(FrameKind::Frontier)
                && let Ok(position) = state::frontier(&header)
            {
                self.raise(position);
            }
        }
        // A file that was truncated has lost nothing if zeros still follow its last frame.
        let next = segment.raw.get(end as usize..).and_then(<[u8]>::first_chunk);
        let is_truncated = !segment.intact && next != Some(&[0; FRAME_HEADER_BYTES]);
        let hides_end =
            |block: &u64| *block < end + FRAME_HEADER_BYTES as u64 && end <= block + BLOCK_BYTES as u64;
        if (is_truncated || segment.unreadable.iter().any(hides_end)) && !segment.is_blank() {
            self.raise(SegmentPosition { segment: segment.number, offset: u32::MAX });
        }
        self.ends.push((segment.number, end.min(segment.raw.len() as u64)));
    }

    fn raise(&mut self, position: SegmentPosition) {
        self.durable = self.durable.max(Some(position));
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::ShardId;

    use super::*;
    use crate::disk::faulty::FaultyDisk;

    /// Scans a log of a single frame with valid checksums.
    fn scan_frame(kind: u8, index: u64, payload: &[u8]) -> Result<Scanned, OpenError> {
        let disk = FaultyDisk::new();
        disk.create_dir_all(segment::DIR).unwrap();
        let file = segment::create(&disk, 1, 7, 4096, segment::Allocation::ZeroFilled).unwrap();
        let length = u32::try_from(payload.len()).unwrap();
        let header = FrameHeader { length, kind, flags: 0, shard: 1, chain: 0, term: 1, index };
        let mut raw = Vec::new();
        header.encode(&mut raw, Salt::new(7, 1), segment::HEADER_BYTES, [payload, &[]]);
        file.write_at(&raw, segment::HEADER_BYTES.into()).unwrap();
        scan(&disk, 7, &[1], None)
    }

    #[test]
    fn frame_of_an_unknown_kind_is_refused_by_name() {
        for kind in [8, 99, 255] {
            let refused = scan_frame(kind, 1, b"");
            assert!(matches!(refused, Err(OpenError::FrameKind { kind: k, .. }) if k == kind));
        }
    }

    #[test]
    fn frame_that_makes_no_sense_is_refused_and_never_panics() {
        let frames = [
            (FrameKind::Frontier, u64::MAX, &b""[..]),
            (FrameKind::HardState, 1, b"short"),
            (FrameKind::Base, 1, b"?"),
        ];
        for (kind, index, payload) in frames {
            let refused = scan_frame(kind as u8, index, payload);
            assert!(matches!(refused, Err(OpenError::Malformed { segment: 1, offset: 64, .. })), "{kind:?}");
        }
        for index in [0, 5, u64::MAX] {
            let damage = scan_frame(FrameKind::Entry as u8, index, b"no base").unwrap().state.finish().damage;
            assert!(damage.is_some_and(|damage| damage.concerns(ShardId(1))));
        }
    }
}
