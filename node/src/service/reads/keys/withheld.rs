//! An open transaction withholds acknowledged messages from the readers of the log, and so from the index of the keys. A read by key
//! searches them. They include those of a transaction that is committed, but whose marker is still on its way.

use std::ops::Range;

use bytes::Bytes;
use hcube_api::Problem;
use hcube_api::messages::Message;
use hcube_core::record::Batch;
use hcube_protocol::request::StartPosition;
use hcube_protocol::slot::OpenTransaction;
use hcube_protocol::transaction::Isolation;
use tokio::time::Instant;

use super::read::{OffsetRead, SCAN, SCAN_TIME, decode, read_at};
use crate::service::error::not_ready;
use crate::service::reads::reader::{TopicChunk, TopicReader, damaged};

/// A search for the messages of a key that can be its latest one.
struct WithheldSearch {
    key: Bytes,
    offsets: Range<u64>,
    open: Vec<OpenTransaction>,
    /// In order: the last offset of the key in each open transaction, with its place in `open`, and the last one outside of them.
    found: Vec<(u64, Option<usize>)>,
}

impl WithheldSearch {
    fn examine(mut self, chunk: &TopicChunk) -> Result<Self, Problem> {
        self.offsets.start = u64::MAX;
        for stored in chunk.batches.iter().filter(|stored| stored.base_offset < self.offsets.end) {
            // The whole batch, because the rest of one with deleted records has no producer.
            let batch = Batch::parse(stored.batch.clone()).map_err(|error| damaged(&error))?;
            let producer = batch.producer().id;
            let transaction = self.open.iter().position(|open| {
                open.records.is_some_and(|records| {
                    records.producer == producer && records.first <= stored.base_offset
                })
            });
            let visited = batch.each_key(|delta, record| {
                let offset = stored.base_offset + u64::from(delta);
                if offset >= chunk.log_start && record.key == Some(&self.key[..]) {
                    self.found.retain(|(_, other)| *other != transaction);
                    self.found.push((offset, transaction));
                }
            });
            visited.map_err(|error| damaged(&error))?;
            self.offsets.start = stored.base_offset + u64::from(batch.records_count());
        }
        Ok(self)
    }
}

/// The last committed message of a key in these offsets. It may be a tombstone.
///
/// # Errors
/// `not-ready` if there are too many messages; those of a read, and of a request to a coordinator.
pub(super) async fn latest(
    reader: &TopicReader,
    partition: u16,
    offsets: Range<u64>,
    key: &[u8],
) -> Result<Option<Message>, Problem> {
    let reader = &TopicReader { isolation: Isolation::Unaborted, leader: true, ..reader.clone() };
    let deadline = Instant::now() + SCAN_TIME;
    'search: loop {
        let search = search(reader, partition, offsets.clone(), key, deadline).await?;
        for (offset, transaction) in search.found.iter().rev() {
            if let Some(head) = transaction.map(|at| &search.open[at].head) {
                let (state, _) = reader.broker.describe_transactional_id(head.id.clone()).await?;
                match state.and_then(|state| state.transaction).filter(|known| known.serial == head.serial) {
                    Some(known) if known.commits == Some(true) => {}
                    Some(_) => continue,
                    // It has ended meanwhile, so only the partition knows its outcome.
                    None => continue 'search,
                }
            }
            return Ok(match read_at(reader, partition, Some(*offset)).await? {
                OffsetRead::Found(message) => Some(message),
                OffsetRead::Gone { .. } => None,
            });
        }
        return Ok(None);
    }
}

async fn search(
    reader: &TopicReader,
    partition: u16,
    offsets: Range<u64>,
    key: &[u8],
    deadline: Instant,
) -> Result<WithheldSearch, Problem> {
    // Before the reads: these then leave out each aborted transaction that is not in this list.
    let (open, _) = reader.broker.open_transactions(&reader.topic, partition, false).await?;
    let mut search = WithheldSearch { key: Bytes::copy_from_slice(key), offsets, open, found: Vec::new() };
    while !search.offsets.is_empty() {
        if Instant::now() > deadline {
            return Err(not_ready(&format!(
                "timed out searching the messages behind an open transaction in partition {partition} of {}; \
                 `hcube transaction list` names it",
                reader.topic.name
            )));
        }
        let chunk = reader.read_stored(partition, StartPosition::Offset(search.offsets.start), SCAN).await?;
        search = decode(chunk, |chunk| search.examine(chunk)).await?;
    }
    Ok(search)
}
