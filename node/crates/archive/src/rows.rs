//! The rows of extents, and how they are read.
//!
//! ```text
//! u64 base offset, u64 timestamp of the leader, u32 length, the batch; little-endian
//! ```

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use hcube_core::codec::{Reader, Writer};
use hcube_core::ids::ShardId;
use hcube_core::record::{Batch, messages_count};
use hcube_log::sorted::Row;
use hcube_metadata::archive::ArchiveProblem;
use hcube_protocol::PartitionId;
use hcube_protocol::request::StoredBatch;

use crate::manifest::IndexedExtent;
use crate::salvage::salvage;
use crate::store::{ArchiveBucket, IN_FLIGHT, READS};
use crate::tasks::Result;

/// Extents that are read together, at most.
const WINDOW_EXTENTS: usize = 512;

pub(crate) struct ExtentRows {
    pub entry: IndexedExtent,
    /// With damage, only those that are intact.
    pub rows: Vec<Row>,
    pub damage: Option<ArchiveProblem>,
}

pub(crate) fn write_row(out: &mut Vec<u8>, row: &Row) {
    out.u64(row.base_offset);
    out.u64(row.timestamp_ms);
    out.bytes(&row.batch);
}

pub(crate) fn parse_row((topic, partition): PartitionId, stored: StoredBatch) -> Option<(Row, Batch)> {
    let StoredBatch { base_offset, timestamp_ms, batch } = stored;
    let parsed = Batch::parse_stored(batch.clone()).ok()?;
    Some((
        Row { topic, partition, base_offset, records: parsed.records_count(), timestamp_ms, batch },
        parsed,
    ))
}

/// A hole in place of the part of a row between two offsets.
pub(crate) fn hole(row: &Row, first: u64, end: u64) -> Row {
    let base_offset = row.base_offset.max(first);
    let records = u32::try_from(row.end_offset().min(end) - base_offset).expect("a part of the row");
    Row { base_offset, records, batch: Batch::hole(records).bytes().clone(), ..*row }
}

/// Trims a hole at two offsets. Any other row may begin earlier, but must not end later.
pub(crate) fn within(row: Row, first: u64, end: u64) -> Option<Row> {
    if row.end_offset().min(end) <= row.base_offset.max(first) {
        None
    } else if messages_count(&row.batch) == 0 {
        Some(hole(&row, first, end))
    } else {
        (row.end_offset() <= end).then_some(row)
    }
}

/// The rows that cover an extent. The first batch may begin with deleted records.
pub(crate) fn decode_rows((key, extent): &IndexedExtent, bytes: Bytes) -> Option<Vec<Row>> {
    let mut reader = Reader::new(bytes);
    let mut rows = Vec::new();
    let mut next = extent.first;
    while next < extent.end {
        let stored = StoredBatch {
            base_offset: reader.u64("offset").ok()?,
            timestamp_ms: reader.u64("timestamp").ok()?,
            batch: reader.bytes("batch").ok()?,
        };
        let (row, _) = parse_row(key.partition, stored)?;
        if row.base_offset > next || (row.base_offset < next && !rows.is_empty()) {
            return None;
        }
        if row.end_offset() > next {
            let row = if messages_count(&row.batch) == 0 { hole(&row, next, extent.end) } else { row };
            next = row.end_offset();
            rows.push(row);
        }
    }
    (next == extent.end).then_some(rows)
}

/// Reads extents in their order, in windows of about the size of a full extent. This many windows are read at a time.
pub(crate) fn read_extents<'r>(
    bucket: &'r ArchiveBucket,
    shard: ShardId,
    mut extents: &'r [IndexedExtent],
    windows: usize,
) -> impl Stream<Item = Result<Vec<ExtentRows>>> + Unpin + 'r {
    let all = std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = extents.iter().take(WINDOW_EXTENTS).take_while(|(_, extent)| {
            bytes += u64::from(extent.part.bytes);
            bytes <= bucket.io.config.extent_bytes.into()
        });
        let count = fitting.count().max(1);
        extents.split_off(..count)
    });
    stream::iter(all).map(move |window| read_window(bucket, shard, window.to_vec())).buffered(windows)
}

async fn read_window(
    bucket: &ArchiveBucket,
    shard: ShardId,
    mut window: Vec<IndexedExtent>,
) -> Result<Vec<ExtentRows>> {
    // A round writes the partitions of a slot one after the other, so one request gets many small extents.
    window.sort_unstable_by_key(|(_, extent)| extent.part);
    let runs = window.chunk_by(|(_, one), (_, next)| {
        one.part.object == next.part.object && one.part.range().end == next.part.range().start
    });
    let reads = stream::iter(runs).map(|run| read_run(bucket, shard, run)).buffer_unordered(IN_FLIGHT);
    let mut all = reads.try_concat().await?;
    all.sort_unstable_by_key(|read| read.entry);
    Ok(all)
}

/// Reads extents that follow each other in one object.
pub(crate) async fn read_run(
    bucket: &ArchiveBucket,
    shard: ShardId,
    run: &[IndexedExtent],
) -> Result<Vec<ExtentRows>> {
    let first = run[0].1.part;
    let key = first.object.key(shard);
    let range = first.range().start..run[run.len() - 1].1.part.range().end;
    let mut reads = 0..READS;
    let mut before = None;
    loop {
        let found = bucket.get_known(&key, Some(range.clone())).await?;
        let what = if found.is_some() { "is damaged" } else { "is missing" };
        let bytes = found.clone().unwrap_or_default();
        let decode = |entry: &IndexedExtent| decode_rows(entry, entry.1.part.within(first.start, &bytes)?);
        let decoded: Vec<_> = run.iter().map(decode).collect();
        // Damage is in the store, and not in the transfer, if two reads agree.
        if found != before && decoded.iter().any(Option::is_none) && reads.next().is_some() {
            before = found;
            continue;
        }
        let read = |(&entry, rows): (&IndexedExtent, Option<Vec<Row>>)| {
            let damage = rows.is_none().then(|| bucket.damaged(&key, what));
            let rows = rows.unwrap_or_else(|| {
                let start = bytes.len().min((entry.1.part.start - first.start) as usize);
                let rows = salvage(
                    &entry,
                    &bytes.slice(start..bytes.len().min(start + entry.1.part.bytes as usize)),
                );
                rows.into_iter().filter_map(|row| within(row, entry.1.first, entry.1.end)).collect()
            });
            ExtentRows { entry, rows, damage }
        };
        return Ok(run.iter().zip(decoded).map(read).collect());
    }
}
