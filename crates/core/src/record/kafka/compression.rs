//! Decompresses and compresses the records of Kafka's batches. Only peers need it, so it is a feature of this crate.

use std::io::{self, Cursor, Read, Write as _};

use bytes::{Buf as _, Bytes};
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::KafkaBatchError;

/// The header of the blocks that Java clients write with snappy: a magic number and two versions.
const SNAPPY_BLOCKS: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;
/// Decompressed bytes that a decoder may keep: a snappy block, which is a whole batch for most clients, or a large window of zstd.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// Bytes of the snappy blocks that are written, as in Java.
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;
/// Up to level 19, a zstd decoder may need to look back 2^23 bytes.
const WINDOW_LOG_MAX: u32 = 23;
/// The window of level 22. A decoder only touches as much of its window as it has decompressed.
const LARGE_WINDOW_LOG_MAX: u32 = 27;

/// The window that the first frame of zstd declares, in bytes (RFC 8878, 3.1.1.1). 0 if there is no such frame.
fn window_bytes(input: &[u8]) -> u64 {
    const SINGLE_SEGMENT: u8 = 1 << 5;
    let [0x28, 0xB5, 0x2F, 0xFD, flags, window, ..] = *input else { return 0 };
    if flags & SINGLE_SEGMENT != 0 {
        return zstd::zstd_safe::get_frame_content_size(input).ok().flatten().unwrap_or(0);
    }
    (8 + u64::from(window & 7)) << (7 + (window >> 3))
}

pub(super) fn has_large_window(codec: u16, input: &[u8]) -> bool {
    codec == 4 && window_bytes(input) > 1 << WINDOW_LOG_MAX
}

/// How many of `limit` bytes may be decompressed, so that the memory of the decoder stays small.
pub(super) fn decompressed_bytes_max(codec: u16, input: &[u8], limit: usize) -> usize {
    if has_large_window(codec, input) { limit.min(KEPT_BYTES_MAX) } else { limit }
}

/// A reader of `input` for the codec in the attributes of its batch. Its error has the kind `FileTooLarge` if it would have to
/// allocate more than `limit` bytes at once.
pub(super) fn decoder(
    codec: u16,
    input: Bytes,
    limit: usize,
) -> Result<Box<dyn Read + Send>, KafkaBatchError> {
    Ok(match codec {
        1 => Box::new(MultiGzDecoder::new(input.reader())),
        2 => Box::new(SnappyDecoder::new(input, limit.min(KEPT_BYTES_MAX))),
        3 => Box::new(lz4_flex::frame::FrameDecoder::new(input.reader())),
        4 if window_bytes(&input) > 1 << LARGE_WINDOW_LOG_MAX => return Err(KafkaBatchError::TooLarge),
        4 => {
            let window_log =
                if has_large_window(codec, &input) { LARGE_WINDOW_LOG_MAX } else { WINDOW_LOG_MAX };
            let mut decoder =
                zstd::Decoder::with_buffer(input.reader()).map_err(|_| KafkaBatchError::Corrupt)?;
            decoder.window_log_max(window_log).map_err(|_| KafkaBatchError::Corrupt)?;
            Box::new(decoder)
        }
        _ => return Err(KafkaBatchError::UnknownCompression),
    })
}

/// Decompresses one raw block, or the blocks of Java clients, each with its length before it.
struct SnappyDecoder {
    input: Bytes,
    has_lengths: bool,
    block: Cursor<Vec<u8>>,
    block_bytes_max: usize,
}

impl SnappyDecoder {
    fn new(mut input: Bytes, block_bytes_max: usize) -> Self {
        let has_lengths = input.starts_with(SNAPPY_BLOCKS);
        if has_lengths {
            input.advance(SNAPPY_HEADER_BYTES.min(input.len()));
        }
        Self { input, has_lengths, block: Cursor::default(), block_bytes_max }
    }

    fn next_block(&mut self) -> io::Result<Vec<u8>> {
        let length = if self.has_lengths { self.input.try_get_u32()? as usize } else { self.input.len() };
        if length > self.input.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let block = self.input.split_to(length);
        if snap::raw::decompress_len(&block)? > self.block_bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(snap::raw::Decoder::new().decompress_vec(&block)?)
    }
}

impl Read for SnappyDecoder {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.block.has_remaining() && !self.input.is_empty() {
            self.block = Cursor::new(self.next_block()?);
        }
        self.block.read(out)
    }
}

/// Compresses records piece by piece, in the form that all clients read.
pub(super) enum Encoder {
    Gzip(GzEncoder<Vec<u8>>),
    Snappy(Vec<u8>),
    Lz4(Box<FrameEncoder<Vec<u8>>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    pub fn new(codec: u16) -> io::Result<Self> {
        Ok(match codec {
            1 => Self::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::default())),
            2 => Self::Snappy([SNAPPY_BLOCKS, &1u32.to_be_bytes(), &1u32.to_be_bytes()].concat()),
            3 => {
                // Java's client reads no linked blocks.
                let frame =
                    FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
                Self::Lz4(Box::new(FrameEncoder::with_frame_info(frame, Vec::new())))
            }
            _ => Self::Zstd(zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?),
        })
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Gzip(encoder) => encoder.write_all(bytes),
            Self::Snappy(out) => bytes.chunks(SNAPPY_BLOCK_BYTES).try_for_each(|block| {
                let block = snap::raw::Encoder::new().compress_vec(block)?;
                out.extend_from_slice(&crate::codec::length_u32(block.len()).to_be_bytes());
                out.write_all(&block)
            }),
            Self::Lz4(encoder) => encoder.write_all(bytes),
            Self::Zstd(encoder) => encoder.write_all(bytes),
        }
    }

    pub fn written_bytes(&self) -> usize {
        match self {
            Self::Gzip(encoder) => encoder.get_ref().len(),
            Self::Snappy(out) => out.len(),
            Self::Lz4(encoder) => encoder.get_ref().len(),
            Self::Zstd(encoder) => encoder.get_ref().len(),
        }
    }

    pub fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(encoder) => encoder.finish(),
            Self::Snappy(out) => Ok(out),
            Self::Lz4(encoder) => Ok(encoder.finish()?),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}
