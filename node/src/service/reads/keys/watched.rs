//! The values that the client of a watch holds. Retention and purges remove values without a tombstone, which it has to learn.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use hcube_api::messages::Message;
use hcube_core::record::ExactRecord;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory of a value beside its key.
const VALUE_BYTES: usize = 128;

#[derive(Debug)]
pub(super) struct WatchedValues {
    /// `None` if no values are tracked.
    memory: Option<Arc<Semaphore>>,
    tracked: BTreeMap<Bytes, Tracked>,
    tracked_bytes: usize,
    /// For each partition, an offset below which the client has no value.
    oldest: BTreeMap<u16, u64>,
    /// The same for the values that are not tracked.
    oldest_untracked: BTreeMap<u16, u64>,
}

#[derive(Debug)]
struct Tracked {
    partition: u16,
    offset: u64,
    timestamp_ms: u64,
    memory: OwnedSemaphorePermit,
}

impl WatchedValues {
    pub fn new(memory: Option<Arc<Semaphore>>) -> Self {
        Self {
            memory,
            tracked: BTreeMap::new(),
            tracked_bytes: 0,
            oldest: BTreeMap::new(),
            oldest_untracked: BTreeMap::new(),
        }
    }

    pub fn sent(&mut self, message: &Message) {
        let Message { partition, offset, timestamp_ms, .. } = *message;
        let key = message.record.key.as_deref().unwrap_or_default();
        self.tracked_bytes -= self.tracked.remove(key).map_or(0, |old| old.memory.num_permits());
        if message.record.has_null_value() {
            return;
        }
        let Some(memory) = self.reserve(VALUE_BYTES + key.len()) else {
            return self.depend_on(partition, offset);
        };
        self.tracked_bytes += memory.num_permits();
        // The copy does not keep the batch in memory.
        self.tracked.insert(Bytes::copy_from_slice(key), Tracked { partition, offset, timestamp_ms, memory });
        lower(&mut self.oldest, partition, offset);
    }

    /// A watch leaves at least as much memory to the others as it has.
    fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let memory =
            self.memory.as_ref().filter(|memory| memory.available_permits() > self.tracked_bytes + bytes)?;
        Arc::clone(memory).try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    /// The client has to begin again when this offset is deleted.
    pub fn depend_on(&mut self, partition: u16, offset: u64) {
        lower(&mut self.oldest, partition, offset);
        lower(&mut self.oldest_untracked, partition, offset);
    }

    pub fn may_have_below(&self, partition: u16, offset: u64) -> bool {
        self.oldest.get(&partition).is_some_and(|oldest| *oldest < offset)
    }

    /// Returns a tombstone for each value below the start of a partition, or `None` if not all of them are known.
    pub fn expire(&mut self, partition: u16, log_start: u64) -> Option<Vec<Message>> {
        if self.oldest_untracked.get(&partition).is_some_and(|oldest| *oldest < log_start) {
            return None;
        }
        let mut tombstones = Vec::new();
        if self.may_have_below(partition, log_start) {
            self.oldest.insert(partition, log_start);
            self.tracked.retain(|key, value| {
                let is_gone = value.partition == partition && value.offset < log_start;
                if is_gone {
                    self.tracked_bytes -= value.memory.num_permits();
                    tombstones.push(Message {
                        partition,
                        offset: value.offset,
                        timestamp_ms: value.timestamp_ms,
                        record: tombstone(key.clone()),
                    });
                }
                !is_gone
            });
        }
        Some(tombstones)
    }
}

fn tombstone(key: Bytes) -> hcube_core::record::Record {
    ExactRecord { timestamp_ms: 0, key: Some(key), value: None, headers: Vec::new() }.to_record()
}

fn lower(offsets: &mut BTreeMap<u16, u64>, partition: u16, offset: u64) {
    offsets.entry(partition).and_modify(|oldest| *oldest = offset.min(*oldest)).or_insert(offset);
}
