//! The footer of a sorted file: a sparse index of its rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::TopicId;

/// An entry of the sparse index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexPoint {
    pub base_offset: u64,
    /// Timestamp of the row, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// Offset of the row in the file.
    pub position: u64,
}

/// The rows of one partition in a sorted file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRange {
    pub first_offset: u64,
    /// Offset after the last record.
    pub end_offset: u64,
    /// Timestamp of the first row, in milliseconds since 1970.
    pub first_timestamp_ms: u64,
    /// Timestamp of the last row.
    pub last_timestamp_ms: u64,
    /// Total size of the batches in bytes.
    pub batch_bytes: u64,
    /// Offset of the first row in the file.
    pub start: u64,
    /// End of the last row in the file.
    pub end: u64,
    /// The first row, and then about one row every 16 KiB.
    pub index: Vec<IndexPoint>,
}

/// The footer.
///
/// Encoded as a `u32` count of partitions. Each has its topic `u128`, its partition `u16`, and the fields of
/// [`PartitionRange`] in order. The index is a `u32` count and its entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Footer {
    /// Keyed by topic and partition, which is also the order of the rows.
    pub(super) partitions: BTreeMap<(TopicId, u16), PartitionRange>,
}

impl Footer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut raw = Vec::new();
        raw.list(self.partitions.iter(), |raw, ((topic, partition), range)| {
            raw.u128(topic.0);
            raw.u16(*partition);
            raw.u64(range.first_offset);
            raw.u64(range.end_offset);
            raw.u64(range.first_timestamp_ms);
            raw.u64(range.last_timestamp_ms);
            raw.u64(range.batch_bytes);
            raw.u64(range.start);
            raw.u64(range.end);
            raw.list(range.index.iter(), |raw, point| {
                raw.u64(point.base_offset);
                raw.u64(point.timestamp_ms);
                raw.u64(point.position);
            });
        });
        raw
    }

    pub(super) fn decode(raw: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(raw);
        let partitions = reader.list("partitions", |reader| {
            let key = (TopicId(reader.u128("topic")?), reader.u16("partition")?);
            let range = PartitionRange {
                first_offset: reader.u64("first offset")?,
                end_offset: reader.u64("end offset")?,
                first_timestamp_ms: reader.u64("first timestamp")?,
                last_timestamp_ms: reader.u64("last timestamp")?,
                batch_bytes: reader.u64("batch bytes")?,
                start: reader.u64("start")?,
                end: reader.u64("end")?,
                index: reader.list("index", |reader| {
                    Ok(IndexPoint {
                        base_offset: reader.u64("index offset")?,
                        timestamp_ms: reader.u64("index timestamp")?,
                        position: reader.u64("index position")?,
                    })
                })?,
            };
            let inside = |point: &IndexPoint| (range.start..range.end).contains(&point.position);
            if range.index.is_empty() || !range.index.iter().all(inside) {
                return Err(DecodeError::Invalid("index"));
            }
            Ok((key, range))
        })?;
        reader.finish()?;
        if !partitions.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(DecodeError::Invalid("order of partitions"));
        }
        Ok(Self { partitions: partitions.into_iter().collect() })
    }
}
