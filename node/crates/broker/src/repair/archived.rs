//! The archive as the last source of a repair.

use std::ops::Range;

use hcube_core::ids::ShardId;
use hcube_log::DamagedEntry;
use hcube_protocol::PartitionId;
use hcube_protocol::archive::RoundStep;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::damage::{CopiedEntry, DiskPart};
use hcube_protocol::request::{Answer, Error, Request};

use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;

/// A narrow link needs a minute for an extent.
const TIMEOUT_MS: u64 = 120_000;

/// A read has not found remote records. Another replica may still have them.
pub(crate) fn archive_lacks(
    cx: &mut Context<'_>,
    shard: ShardId,
    partition: PartitionId,
    offsets: Range<u64>,
) {
    if cx.replicas.slots().contains_key(&shard) {
        cx.replicas.add_unreadable(shard, partition, offsets, DiskPart::Archive);
    }
}

/// Returns false if the hypercube has no archive.
pub(super) fn fetch_archived(
    cx: &mut Context<'_>,
    origin: Origin,
    shard: ShardId,
    partition: PartitionId,
    offsets: Range<u64>,
) -> bool {
    let has_archive = cx.env.meta.archive.settings.is_some();
    if has_archive {
        let step = RoundStep::Fetch { shard, partition, offsets };
        cx.call(origin, Request::ArchiveRound { node: cx.env.node, step }, TIMEOUT_MS);
    }
    has_archive
}

/// Asks for the batch of a damaged publish, if one of its copies still names its place. Returns whether the archive may have it.
pub(super) fn fetch_batch<'c>(
    cx: &mut Context<'_>,
    shard: ShardId,
    copies: impl Iterator<Item = &'c DamagedEntry>,
) -> bool {
    let origin = Origin::ArchivedBatch(shard);
    let place = |copy: &DamagedEntry| match SlotCommand::decode(copy.data.clone()) {
        Ok(SlotCommand::Publish { partition, base_offset, .. }) => Some((partition, base_offset)),
        _ => None,
    };
    let places: Vec<_> = copies.filter_map(place).collect();
    // The copies take turns, because the damage may be in the place.
    if !places.is_empty() && cx.calls.by_origin(origin).is_none() {
        let (partition, offset) = places[usize::try_from(cx.env.ticks).unwrap_or(0) % places.len()];
        fetch_archived(cx, origin, shard, partition, offset..u64::MAX);
    }
    !places.is_empty() && cx.env.meta.archive.settings.is_some()
}

/// Replaces the batch of a damaged entry with the fetched one. The checksum of the entry decides whether that is right.
pub(super) fn with_batch(
    (entry, copy): &(CopiedEntry, DamagedEntry),
    fetched: &Result<Answer, Error>,
) -> Option<CopiedEntry> {
    let Ok(Answer::CompactedRecords { batches, .. }) = fetched else { return None };
    let batch = &batches.first()?.batch;
    let data = [&copy.data[..copy.data.len().checked_sub(batch.len())?], batch].concat();
    copy.had(&data).then(|| CopiedEntry { data: data.into(), ..entry.clone() })
}
