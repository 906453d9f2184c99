//! Messages behind an open transaction are acknowledged, but cannot be read yet. A read by key waits for those of its key.

use std::time::Duration;

use bytes::Bytes;
use hcube_api::Problem;
use hcube_broker::request::StartPosition;
use hcube_broker::transaction::{IsolatedEnds, Isolation};
use hcube_core::ids::ProducerId;
use tokio::time::{Instant, sleep};

use super::{END, SCAN, SCAN_TIME};
use crate::service::blocking::run_expanding;
use crate::service::error::not_ready;
use crate::service::reader::{TopicChunk, TopicReader, damaged};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A search for the last message of a key between the two ends.
struct WithheldSearch {
    key: Bytes,
    ends: IsolatedEnds,
    next: u64,
    /// The producer of the oldest open transaction. Its messages are not acknowledged yet.
    holder: Option<ProducerId>,
    found: Option<u64>,
}

impl WithheldSearch {
    fn examine(mut self, chunk: &TopicChunk) -> Result<Self, Problem> {
        let frames = chunk.stored_frames()?;
        for frame in frames.iter().filter(|frame| frame.base_offset < self.ends.uncommitted) {
            let producer = Some(frame.batch.producer().id).filter(|id| *id != ProducerId::NONE);
            if frame.base_offset == self.ends.committed {
                self.holder = producer;
            }
            if self.holder.is_some() && self.holder == producer {
                continue;
            }
            let visited = frame.batch.each_key(|delta, record| {
                if record.key == Some(&self.key[..]) {
                    self.found = Some(frame.base_offset + u64::from(delta));
                }
            });
            visited.map_err(|error| damaged(&error))?;
        }
        self.next = frames.last().map_or(u64::MAX, |frame| frame.end());
        Ok(self)
    }
}

/// An end of the partition that includes all acknowledged messages of a key. `end` is the response to a read at the latest offset.
///
/// # Errors
/// `not-ready` if the transaction stays open; those of a read.
pub(super) async fn end_after_key(
    reader: &TopicReader,
    end: &TopicChunk,
    key: &[u8],
) -> Result<u64, Problem> {
    let Some(ends) = end.ends else { return Ok(end.high_watermark) };
    let partition = end.partition;
    let deadline = Instant::now() + SCAN_TIME;
    let check_time = || {
        if Instant::now() < deadline {
            return Ok(());
        }
        Err(not_ready(&format!(
            "the latest message of this key may wait behind an open transaction in partition {partition} of {}; \
             `hcube transaction list` names it",
            reader.topic.name
        )))
    };
    let uncommitted = TopicReader { isolation: Isolation::Uncommitted, ..reader.clone() };
    let key = Bytes::copy_from_slice(key);
    let mut search = WithheldSearch { key, ends, next: ends.committed, holder: None, found: None };
    while search.next < ends.uncommitted {
        check_time()?;
        let chunk = uncommitted.read_stored(partition, StartPosition::Offset(search.next), SCAN).await?;
        search = run_expanding(move || search.examine(&chunk)).await?;
    }
    let Some(found) = search.found else { return Ok(end.high_watermark) };
    loop {
        let end = reader.read_stored(partition, StartPosition::Latest, END).await?;
        if end.ends.is_none_or(|ends| ends.committed > found) {
            return Ok(end.high_watermark);
        }
        check_time()?;
        sleep(POLL_INTERVAL).await;
    }
}
