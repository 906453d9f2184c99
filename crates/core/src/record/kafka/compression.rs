//! Decompresses the records of Kafka's batches. Only peers need it, so it is a feature of this crate.

use std::io::{self, Cursor, Read};

use bytes::{Buf as _, Bytes};
use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::{FrameDecoder, StreamingDecoder};

use super::KafkaBatchError;

/// The header of the blocks that Java clients write with snappy: a magic number and two versions.
const SNAPPY_BLOCKS: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_BYTES: usize = 16;
/// Bytes of a decompressed snappy block. Most clients write a batch as one block, which cannot be read in parts.
const SNAPPY_BLOCK_BYTES_MAX: usize = 32 << 20;
/// Bytes that a zstd decoder may need to look back.
const WINDOW_BYTES_MAX: u64 = 8 << 20;

/// A reader of `input` for the codec in the attributes of its batch. Its error has the kind `FileTooLarge` if it would have to
/// allocate more than `limit` bytes at once.
pub(super) fn decoder(
    codec: u16,
    input: Bytes,
    limit: usize,
) -> Result<Box<dyn Read + Send>, KafkaBatchError> {
    Ok(match codec {
        1 => Box::new(MultiGzDecoder::new(input.reader())),
        2 => Box::new(SnappyDecoder::new(input, limit.min(SNAPPY_BLOCK_BYTES_MAX))),
        3 => Box::new(lz4_flex::frame::FrameDecoder::new(input.reader())),
        4 => {
            let mut frames = FrameDecoder::new();
            frames.set_max_window_size(WINDOW_BYTES_MAX);
            let decoder = StreamingDecoder::new_with_decoder(input.reader(), frames);
            Box::new(decoder.map_err(|_| KafkaBatchError::Corrupt)?)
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
