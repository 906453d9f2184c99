//! Divides an extent into *pieces*, each with a checksum of its own. A reader that has lost its rows from the cache then gets only the
//! next piece again, and not the whole extent.

use std::rc::Rc;

use bytes::Bytes;
use hcube_core::codec::{Reader, length_u32};
use hcube_core::ids::ShardId;
use hcube_log::sorted::Row;
use hcube_metadata::archive::ArchiveProblem;

use crate::manifest::{IndexedExtent, ObjectPart, RowExtent};
use crate::rows::{ExtentRows, decode_rows, read_run};
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

/// A full extent has this many.
const PIECES: u32 = 16;

pub(super) type PieceRows = Rc<Vec<Row>>;

pub(super) struct Pieces {
    /// In order. With damage, the whole extent with its intact rows.
    pub all: Vec<(RowExtent, PieceRows)>,
    pub damage: Option<ArchiveProblem>,
}

pub(super) async fn download(bucket: &ArchiveBucket, shard: ShardId, entry: IndexedExtent) -> Result<Pieces> {
    let part = entry.1.part;
    let piece_bytes = bucket.io.config.extent_bytes / PIECES;
    let decode = |bytes: Bytes| split(entry, &part.within(part.start, &bytes)?, piece_bytes as usize);
    if let Ok(all) = split_damage(bucket.read(&part.object.key(shard), Some(part.range()), decode).await)? {
        return Ok(Pieces { all, damage: None });
    }
    let ExtentRows { rows, damage, .. } = read_run(bucket, shard, &[entry]).await?.remove(0);
    Ok(Pieces { all: vec![(entry.1, Rc::new(rows))], damage })
}

fn split(
    (key, extent): IndexedExtent,
    bytes: &Bytes,
    piece_bytes: usize,
) -> Option<Vec<(RowExtent, PieceRows)>> {
    // The position and the offset of the first row of each piece.
    let mut starts = vec![(0, extent.first)];
    let mut reader = Reader::new(bytes.clone());
    while reader.remaining() > 0 {
        let position = bytes.len() - reader.remaining();
        let offset = reader.u64("offset").ok()?;
        reader.u64("timestamp").and_then(|_| reader.bytes("batch")).ok()?;
        if position >= starts.last()?.0 + piece_bytes && (extent.first + 1..extent.end).contains(&offset) {
            starts.push((position, offset));
        }
    }
    starts.push((bytes.len(), extent.end));
    let piece = |pair: &[(usize, u64)]| {
        let ((start, first), (stop, end)) = (pair[0], pair[1]);
        // A copy, so that no piece keeps the whole download in memory.
        let own = Bytes::copy_from_slice(&bytes[start..stop]);
        let part = ObjectPart {
            start: extent.part.start + length_u32(start),
            bytes: length_u32(own.len()),
            crc32c: crc32c::crc32c(&own),
            ..extent.part
        };
        let piece = RowExtent { first, end, part, ..extent };
        Some((piece, Rc::new(decode_rows(&(key, piece), own)?)))
    };
    starts.windows(2).map(piece).collect()
}
