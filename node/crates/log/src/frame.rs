//! Frames of the write-ahead log: the format and its codec.
//!
//! A frame begins at a multiple of 8 bytes in its segment and is zero-padded to the next one. Little-endian:
//!
//! | byte | field |
//! |---|---|
//! | 0 | payload length `u32` |
//! | 4 | [`FrameKind`] `u8`, flags `u8`, 2 zero bytes |
//! | 8 | shard `u32` |
//! | 12 | chain `u32`: the frame CRC (byte 36) of the previous frame, 0 for the first frame of the log |
//! | 16 | term `u64` |
//! | 24 | index `u64` |
//! | 32 | header CRC `u32`: crc32c of (log salt, segment number, offset of the frame, bytes 0 to 31) |
//! | 36 | frame CRC `u32`: the header CRC continued over payload and padding |
//! | 40 | payload |
//!
//! The salts make a frame valid only at one position of one log. The separate header CRC identifies the shard of a
//! frame with a damaged payload, and lets the scan skip that frame.

use hcube_core::codec::Writer;

pub(crate) mod base;

/// Size of a frame before its payload.
pub(crate) const FRAME_HEADER_BYTES: usize = 40;
/// Every frame begins at a multiple of this many bytes.
pub(crate) const ALIGNMENT: usize = 8;

/// The type of a frame. The numbers are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// Everything before (segment = term, offset = index) was durable when this frame was written. No payload.
    Frontier = 1,
    /// An entry of the shard's Raft log at (term, index). The flags are the caller's entry kind, the payload is its
    /// data.
    Entry = 2,
    /// The shard's hard state: term, commit = index, and the vote `u64` as payload.
    HardState = 3,
    /// The shard's base at (term, index); the payload is in [`base`].
    Base = 4,
    /// Destroys the replica whose id is the index, and everything that the log holds of its shard. With the flag
    /// [`COPY`] it is only a tombstone. No payload.
    Destroy = 5,
    /// Segments below the number in the index are not needed any more. No payload.
    LowWatermark = 6,
    /// The note of the peer as payload. From [`hcube_core::feature::LOG_MARKS`] on.
    Note = 7,
}

/// On a base: keep the entries above it.
pub(crate) const KEEP_TAIL: u8 = 1;
/// On a base: creates the replica.
pub(crate) const CREATE: u8 = 2;
/// On a base: a copy made to reclaim a segment. On a destroy frame: only a tombstone.
pub(crate) const COPY: u8 = 4;
/// On a base: replaces all earlier frames of the shard, and marks it as untrusted. From [`hcube_core::feature::HISTORIES`] on.
pub(crate) const RESET: u8 = 8;

impl FrameKind {
    fn from_u8(raw: u8) -> Option<Self> {
        [
            Self::Frontier,
            Self::Entry,
            Self::HardState,
            Self::Base,
            Self::Destroy,
            Self::LowWatermark,
            Self::Note,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == raw)
    }
}

/// The salt of a segment's CRCs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Salt(u32);

impl Salt {
    pub(crate) fn new(log: u64, segment: u64) -> Self {
        Self(crc32c::crc32c_append(crc32c::crc32c(&log.to_le_bytes()), &segment.to_le_bytes()))
    }
}

/// The header of a frame, without its CRCs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) length: u32,
    /// A [`FrameKind`]. Raw, because a newer version may write other kinds.
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    /// 0 in frames that belong to the log itself.
    pub(crate) shard: u32,
    /// The frame CRC of the previous frame.
    pub(crate) chain: u32,
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl FrameHeader {
    /// `None` if this version does not support the kind.
    pub(crate) fn kind(&self) -> Option<FrameKind> {
        FrameKind::from_u8(self.kind)
    }

    /// Size of the frame including padding.
    pub(crate) fn frame_bytes(&self) -> usize {
        frame_bytes(self.length as usize)
    }

    /// Appends the frame to a buffer whose end is at `offset` of the segment. Returns the frame CRC.
    pub(crate) fn encode(&self, buffer: &mut Vec<u8>, salt: Salt, offset: u32, payload: [&[u8]; 2]) -> u32 {
        let header_crc = self.encode_fields(buffer, salt, offset);
        let crc_at = buffer.len();
        buffer.u32(0);
        let payload_at = buffer.len();
        buffer.extend_from_slice(payload[0]);
        buffer.extend_from_slice(payload[1]);
        buffer.extend_from_slice(self.padding());
        let crc = crc32c::crc32c_append(header_crc, &buffer[payload_at..]);
        buffer[crc_at..payload_at].copy_from_slice(&crc.to_le_bytes());
        crc
    }

    /// Like [`Self::encode`], but leaves the second part of the payload and the padding to the caller.
    pub(crate) fn encode_start(
        &self,
        buffer: &mut Vec<u8>,
        salt: Salt,
        offset: u32,
        payload: [&[u8]; 2],
    ) -> u32 {
        let header_crc = self.encode_fields(buffer, salt, offset);
        let crc =
            [payload[0], payload[1], self.padding()].into_iter().fold(header_crc, crc32c::crc32c_append);
        buffer.u32(crc);
        buffer.extend_from_slice(payload[0]);
        crc
    }

    pub(crate) fn padding(&self) -> &'static [u8] {
        &[0; ALIGNMENT][..self.frame_bytes() - FRAME_HEADER_BYTES - self.length as usize]
    }

    /// Appends the header without the frame CRC. Returns the header CRC.
    fn encode_fields(&self, buffer: &mut Vec<u8>, salt: Salt, offset: u32) -> u32 {
        let start = buffer.len();
        buffer.u32(self.length);
        buffer.u8(self.kind);
        buffer.u8(self.flags);
        buffer.u16(0);
        buffer.u32(self.shard);
        buffer.u32(self.chain);
        buffer.u64(self.term);
        buffer.u64(self.index);
        let header_crc = header_crc(&buffer[start..], salt, offset);
        buffer.u32(header_crc);
        header_crc
    }
}

/// Size of a frame with a payload of this many bytes, including padding.
pub(crate) fn frame_bytes(payload: usize) -> usize {
    FRAME_HEADER_BYTES + payload.next_multiple_of(ALIGNMENT)
}

fn header_crc(header: &[u8], salt: Salt, offset: u32) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(salt.0, &offset.to_le_bytes()), header)
}

fn field<const N: usize>(raw: &[u8; FRAME_HEADER_BYTES], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&raw[at..at + N]);
    field
}

/// The header CRC and the frame CRC, as they are stored.
pub(crate) fn checksums(raw: &[u8; FRAME_HEADER_BYTES]) -> (u32, u32) {
    (u32::from_le_bytes(field(raw, 32)), u32::from_le_bytes(field(raw, 36)))
}

/// The result of parsing a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// Zeros, or not enough room for a frame.
    Blank,
    /// Not a frame.
    Garbage,
    /// The header is valid, but the frame CRC is not. Holds the stored and the computed frame CRC.
    BadPayload(FrameHeader, u32, u32),
    /// A valid frame with its frame CRC.
    Valid(FrameHeader, u32),
}

/// Parses the frame at `offset` of a segment.
pub(crate) fn parse(segment: &[u8], salt: Salt, offset: u32) -> Parsed {
    parse_at(segment.get(offset as usize..).unwrap_or_default(), salt, offset)
}

/// Parses a frame from the bytes that begin at `offset` of a segment.
pub(crate) fn parse_at(rest: &[u8], salt: Salt, offset: u32) -> Parsed {
    let Some(raw) = rest.first_chunk::<FRAME_HEADER_BYTES>() else {
        return if rest.iter().all(|byte| *byte == 0) { Parsed::Blank } else { Parsed::Garbage };
    };
    let Some(header) = parse_header(raw, salt, offset) else {
        return if *raw == [0; FRAME_HEADER_BYTES] { Parsed::Blank } else { Parsed::Garbage };
    };
    let stored = u32::from_le_bytes(field(raw, 36));
    let Some(payload) = rest.get(FRAME_HEADER_BYTES..header.frame_bytes()) else { return Parsed::Garbage };
    let computed = crc32c::crc32c_append(u32::from_le_bytes(field(raw, 32)), payload);
    if computed == stored {
        Parsed::Valid(header, stored)
    } else {
        Parsed::BadPayload(header, stored, computed)
    }
}

/// Parses a frame header. Returns `None` unless its CRC is valid.
pub(crate) fn parse_header(raw: &[u8; FRAME_HEADER_BYTES], salt: Salt, offset: u32) -> Option<FrameHeader> {
    // A cheap check first: a scan over garbage calls this every 8 bytes.
    if raw[4] == 0 || raw[6] != 0 || raw[7] != 0 {
        return None;
    }
    if header_crc(&raw[..32], salt, offset) != u32::from_le_bytes(field(raw, 32)) {
        return None;
    }
    Some(FrameHeader {
        length: u32::from_le_bytes(field(raw, 0)),
        kind: raw[4],
        flags: raw[5],
        shard: u32::from_le_bytes(field(raw, 8)),
        chain: u32::from_le_bytes(field(raw, 12)),
        term: u64::from_le_bytes(field(raw, 16)),
        index: u64::from_le_bytes(field(raw, 24)),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(payload: &[u8]) -> (Vec<u8>, FrameHeader, u32) {
        let length = u32::try_from(payload.len()).unwrap();
        let header = FrameHeader { length, kind: 2, flags: 9, shard: 5, chain: 77, term: 3, index: u64::MAX };
        let mut raw = vec![0; 64];
        let crc = header.encode(&mut raw, Salt::new(1, 2), 64, [payload, b""]);
        (raw, header, crc)
    }

    #[test]
    fn frame_round_trips_and_is_valid_only_at_its_own_position() {
        for length in 0..40 {
            let (mut raw, header, crc) = sample(&vec![7; length]);
            assert_eq!(raw.len() % ALIGNMENT, 0);
            assert_eq!(parse(&raw, Salt::new(1, 2), 64), Parsed::Valid(header, crc));
            assert_eq!(parse(&raw, Salt::new(1, 3), 64), Parsed::Garbage);
            assert_eq!(parse(&raw, Salt::new(9, 2), 64), Parsed::Garbage);
            raw.splice(0..0, [0; 8]);
            assert_eq!(parse(&raw, Salt::new(1, 2), 72), Parsed::Garbage);
        }
    }

    #[test]
    fn every_flipped_bit_is_noticed_and_the_head_survives_a_bad_payload() {
        let (raw, header, crc) = sample(b"payload!?");
        for bit in 64 * 8..raw.len() * 8 {
            let mut flipped = raw.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            match parse(&flipped, Salt::new(1, 2), 64) {
                Parsed::Garbage => assert!(bit / 8 < 64 + 36),
                Parsed::BadPayload(found, ..) => assert!(found == header && bit / 8 >= 64 + 36),
                other => panic!("bit {bit}: {other:?} with CRC {crc}"),
            }
        }
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(raw in proptest::collection::vec(any::<u8>(), 0..200), offset in 0u32..300) {
            let parsed = parse(&raw, Salt::new(0, 0), offset);
            prop_assert!(!matches!(parsed, Parsed::Valid(..)));
        }
    }
}
