//! Records that another replica has sent, for a snapshot or for a repair.

use hcube_core::record::{Batch, greatest_timestamp_ms, messages_count};
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::{Chunk, ChunkLocation};

/// The chunk with these batches, without its final location. `None` without batches.
pub(crate) fn chunk_of(batches: &[StoredBatch]) -> Option<Chunk> {
    let (first, last) = (batches.first()?, batches.last()?);
    let records = Batch::parse(last.batch.clone()).ok()?.records_count();
    let mut greatest_ms =
        batches.iter().map(|stored| greatest_timestamp_ms(&stored.batch, stored.timestamp_ms));
    let end = last.base_offset + u64::from(records);
    let messages: u64 = batches.iter().map(|stored| u64::from(messages_count(&stored.batch))).sum();
    Some(Chunk {
        first: first.base_offset,
        end,
        holes: (end - first.base_offset).saturating_sub(messages),
        timestamp_ms: last.timestamp_ms,
        greatest_ms: greatest_ms.try_fold(i64::MIN, |all, one| Some(all.max(one?))),
        bytes: batches.iter().map(|stored| stored.batch.len() as u64).sum(),
        location: ChunkLocation::Log(0),
    })
}
