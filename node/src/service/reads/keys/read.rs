//! Reads of the log that searches for keys share.

use std::time::Duration;

use hcube_api::Problem;
use hcube_api::messages::Message;
use hcube_protocol::request::StartPosition;

use crate::service::limits::blocking::{run_blocking, run_expanding};
use crate::service::reads::reader::{ReadLimits, TopicChunk, TopicReader, damaged};

/// A request reads the log for this long. The next one continues.
pub(super) const SCAN_TIME: Duration = Duration::from_secs(3);
pub(super) const SCAN: ReadLimits = ReadLimits { records: u32::MAX, bytes: 1 << 20, wait_ms: 0 };
const ONE: ReadLimits = ReadLimits { records: 1, bytes: 1, wait_ms: 0 };
pub(super) const END: ReadLimits = ReadLimits { records: 0, ..ONE };
/// Partitions that a request searches concurrently.
pub(super) const CONCURRENCY: usize = 16;

/// Runs a function that decodes all records of a chunk.
pub(super) async fn decode<T: Send + 'static>(
    chunk: TopicChunk,
    visit: impl FnOnce(&TopicChunk) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let is_large = chunk.batches.iter().any(|stored| hcube_core::record::is_large(&stored.batch));
    let bytes = chunk.bytes();
    let run = move || visit(&chunk);
    if is_large { run_expanding(run).await } else { run_blocking(bytes, run).await }
}

pub(super) enum OffsetRead {
    Found(Message),
    Gone { high_watermark: u64 },
}

pub(super) async fn read_at(
    reader: &TopicReader,
    partition: u16,
    offset: Option<u64>,
) -> Result<OffsetRead, Problem> {
    let Some(offset) = offset else { return Ok(OffsetRead::Gone { high_watermark: 0 }) };
    let chunk = reader.read(partition, StartPosition::Offset(offset), ONE).await?;
    let frame = chunk.stored_frames()?.into_iter().next().filter(|_| chunk.from == offset);
    let messages = frame
        .map(|frame| frame.messages_within(&(offset..offset + 1)))
        .transpose()
        .map_err(|error| damaged(&error))?;
    Ok(messages
        .and_then(|mut messages| messages.pop())
        .map_or(OffsetRead::Gone { high_watermark: chunk.high_watermark }, OffsetRead::Found))
}
