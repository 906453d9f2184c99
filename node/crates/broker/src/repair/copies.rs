//! Entries and batches that are damaged on all replicas, but in different places.

use hcube_core::record::Batch;
use hcube_log::{DamagedEntry, combine_copies};
use hcube_protocol::Action;
use hcube_protocol::damage::{CopiedEntry, RepairJob};
use hcube_protocol::request::{Answer, Request, StoredBatch};

use crate::kernel::calls::call::{CallId, CallState};
use crate::kernel::context::Context;

/// Serves [`Request::FetchDamaged`].
pub(super) fn fetch_damaged(cx: &mut Context<'_>, id: CallId) {
    let Request::FetchDamaged { shard, partition, offset, .. } = cx.calls[id].request else {
        unreachable!("another request")
    };
    let chunk = cx.replicas.partition(shard, partition).and_then(|state| state.chunks_from(offset).next());
    match chunk.filter(|chunk| chunk.first <= offset).and_then(|chunk| cx.replicas.source(shard, chunk)) {
        Some(source) => {
            cx.calls.set_state(id, CallState::Disk);
            cx.actions.push(Action::Repair(RepairJob::ReadDamagedBatch {
                call: id,
                source,
                partition,
                offset,
            }));
        }
        None => cx.finish(id, Ok(Answer::DamagedBatch(None))),
    }
}

/// Restores the first batch with the help of the others.
pub(super) fn combined_batch(copies: &[&StoredBatch]) -> Option<StoredBatch> {
    let first = copies.first()?;
    let mut alike: Vec<_> = copies
        .iter()
        .filter(|copy| (copy.base_offset, copy.batch.len()) == (first.base_offset, first.batch.len()))
        .collect();
    let bytes: Vec<&[u8]> = alike.iter().map(|copy| &copy.batch[..]).collect();
    let batch = combine_copies(&bytes, |batch| Batch::parse(batch.clone()).is_ok())?;
    alike.sort_unstable_by_key(|copy| copy.timestamp_ms);
    Some(StoredBatch {
        base_offset: first.base_offset,
        timestamp_ms: alike[alike.len() / 2].timestamp_ms,
        batch,
    })
}

/// Restores the entry with this index. Of several terms, the newest one counts.
pub(super) fn combined_entry<'c>(
    copies: impl Iterator<Item = &'c (CopiedEntry, DamagedEntry)> + Clone,
    index: u64,
) -> Option<CopiedEntry> {
    let rank = |entry: &&CopiedEntry| (entry.term, entry.link.is_committed, entry.link.previous_term);
    let best =
        copies.clone().map(|(entry, _)| entry).filter(|entry| entry.index == index).max_by_key(rank)?;
    let alike: Vec<_> = copies
        .filter(|(entry, _)| (entry.index, entry.term) == (index, best.term))
        .map(|(_, copy)| copy)
        .collect();
    let bytes: Vec<&[u8]> = alike.iter().map(|copy| &copy.data[..]).collect();
    let data = combine_copies(&bytes, |data| alike.iter().any(|copy| copy.had(data)))?;
    Some(CopiedEntry { data, ..best.clone() })
}
