//! Fills the objects of one shard in one round.

use std::collections::BTreeMap;

use hcube_core::codec::length_u32;
use hcube_core::ids::ShardId;
use hcube_core::record::greatest_timestamp_ms;
use hcube_log::sorted::Row;

use crate::manifest::{ExtentContent, ObjectId, ObjectPart, RowExtent};
use crate::rows::write_row;
use crate::salvage::HEADER_BYTES;
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// A buffer that outgrows this size gets that of a full object at once.
const SMALL_BYTES: usize = 256 << 10;

pub(crate) struct ObjectWriter {
    pub bucket: ArchiveBucket,
    pub shard: ShardId,
    pub running_ms: u64,
    object: ObjectId,
    buffer: Vec<u8>,
    /// The sizes of the objects that are written.
    closed: BTreeMap<ObjectId, u32>,
}

impl ObjectWriter {
    pub fn new(bucket: &ArchiveBucket, shard: ShardId, number: u64, running_ms: u64) -> Self {
        let object = ObjectId { number, random: bucket.io.random() };
        Self {
            bucket: bucket.clone(),
            shard,
            running_ms,
            object,
            buffer: Vec::new(),
            closed: BTreeMap::new(),
        }
    }

    /// The size so far of an object of this writer.
    pub fn object_bytes(&self, object: ObjectId) -> Option<u32> {
        if object == self.object {
            Some(length_u32(self.buffer.len()))
        } else {
            self.closed.get(&object).copied()
        }
    }

    /// Closes the object if these bytes do not fit.
    pub async fn make_room(&mut self, bytes: usize) -> Result<()> {
        let bytes_max = self.bucket.io.config.object_bytes;
        if self.buffer.len() + bytes > bytes_max {
            self.close().await?;
        }
        if self.buffer.len() + bytes > SMALL_BYTES {
            self.buffer.reserve_exact(bytes_max - self.buffer.len());
        }
        Ok(())
    }

    /// Appends to the open object, whatever its size.
    pub fn push_part(&mut self, bytes: &[u8]) -> ObjectPart {
        let start = length_u32(self.buffer.len());
        self.buffer.reserve_exact(bytes.len());
        self.buffer.extend_from_slice(bytes);
        ObjectPart {
            object: self.object,
            start,
            bytes: length_u32(bytes.len()),
            crc32c: crc32c::crc32c(bytes),
        }
    }

    /// Appends a row to the last extent or to a new one. Its offsets below `from` are deleted.
    pub async fn push_row(&mut self, extents: &mut Vec<RowExtent>, row: &Row, from: u64) -> Result<()> {
        let bytes = HEADER_BYTES + row.batch.len();
        self.make_room(bytes).await?;
        let start = self.buffer.len();
        let continues = extents.last().is_some_and(|RowExtent { part, end, .. }| {
            (part.object, part.range().end, *end) == (self.object, start as u64, row.base_offset)
                && part.bytes + length_u32(bytes) <= self.bucket.io.config.extent_bytes
        });
        if !continues {
            let first = row.base_offset.max(from);
            extents.push(RowExtent {
                first,
                end: first,
                content: ExtentContent::Rows,
                last_ms: 0,
                greatest_ms: Some(i64::MIN),
                part: self.push_part(&[]),
                object_bytes: 0,
                written_ms: self.running_ms,
            });
        }
        write_row(&mut self.buffer, row);
        let extent = extents.last_mut().expect("added above");
        let greatest_ms = greatest_timestamp_ms(&row.batch, row.timestamp_ms);
        extent.end = row.end_offset();
        extent.last_ms = row.timestamp_ms;
        extent.greatest_ms = extent.greatest_ms.zip(greatest_ms).map(|(all, one)| all.max(one));
        extent.part.bytes += length_u32(bytes);
        extent.part.crc32c = crc32c::crc32c_append(extent.part.crc32c, &self.buffer[start..]);
        Ok(())
    }

    /// Writes the open object, unless it is empty.
    pub async fn close(&mut self) -> Result<()> {
        if !self.buffer.is_empty() {
            self.closed.insert(self.object, length_u32(self.buffer.len()));
            self.bucket.put(&self.object.key(self.shard), &std::mem::take(&mut self.buffer).into()).await?;
            self.object.random = self.bucket.io.random();
        }
        Ok(())
    }
}
