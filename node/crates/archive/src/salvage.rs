//! The intact batches of a damaged extent. Each batch has its own checksum, but its offset and its time have none.

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::record::Batch;
use hcube_log::sorted::Row;

use crate::manifest::IndexedExtent;

/// Of a row: offset, time and length.
pub(crate) const HEADER_BYTES: usize = 20;

fn offset_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

/// The row at a position if its batch is intact, and the position behind it.
fn row_at((key, _): &IndexedExtent, bytes: &Bytes, at: usize) -> Option<(Row, usize)> {
    let start = at + HEADER_BYTES;
    // The batch has its own length too, after its magic.
    let length = u32::from_le_bytes(*bytes.get(start + 4..)?.first_chunk()?) as usize;
    let batch = Batch::parse(bytes.slice_ref(bytes.get(start..start + length)?)).ok()?;
    let (topic, partition) = key.partition;
    let row = Row {
        topic,
        partition,
        base_offset: offset_at(bytes, at)?,
        records: batch.records_count(),
        timestamp_ms: offset_at(bytes, at + 8)?,
        batch: batch.bytes().clone(),
    };
    Some((row, start + length))
}

/// Returns the rows with offsets of the extent, in order. An offset counts if a neighbour confirms it.
pub(crate) fn salvage(entry @ (_, extent): &IndexedExtent, bytes: &Bytes) -> Vec<Row> {
    let mut rows: Vec<Row> = Vec::new();
    // The offset that a row at this position must have.
    let mut expected = (!extent.is_trimmed()).then_some((0, extent.first));
    let mut at = 0;
    while at < bytes.len() && !failpoints::is_enabled(Failpoint::ExtentNotSalvaged) {
        let Some((mut row, next_at)) = row_at(entry, bytes, at) else {
            at += 1;
            continue;
        };
        let end = row.base_offset.checked_add(row.records.into());
        let is_confirmed = end.is_some()
            && (end == offset_at(bytes, next_at)
                || (end == Some(extent.end) && next_at == extent.part.bytes as usize));
        // The first batch of a copy may begin before its extent.
        let known =
            expected.filter(|&(position, offset)| position == at && (at > 0 || offset == row.base_offset));
        at = next_at;
        // No neighbour confirms the offset, which may be damaged.
        let Some(offset) = known.map(|(_, offset)| offset).or(is_confirmed.then_some(row.base_offset)) else {
            continue;
        };
        row.base_offset = offset;
        expected = Some((at, row.end_offset()));
        let follows = rows.last().is_none_or(|last| last.end_offset() <= row.base_offset);
        if follows && row.end_offset() > extent.first && row.base_offset < extent.end {
            let earliest_ms = rows.last().map_or(0, |last| last.timestamp_ms);
            row.timestamp_ms = row.timestamp_ms.min(extent.last_ms).max(earliest_ms);
            rows.push(row);
        }
    }
    rows
}
