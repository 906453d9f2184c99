//! What tiering adds to an upload: it never drops records that the slot may no longer have, and proposes the confirmed ends.

use std::collections::BTreeMap;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_metadata::Meta;
use hcube_protocol::archive::ArchiveOutput;
use hcube_protocol::command::{TierSource, TieredEnds};
use hcube_protocol::slot::SlotStateMachine;

use super::copy::trim;
use crate::catalog::ShardCatalog;
use crate::chain;
use crate::checkpoint::{Checkpoint, ShardEntry};
use crate::manifest::CopyKey;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::{Result, TaskIo};

/// The ends that slots may record as soon as their checkpoint is confirmed.
#[derive(Default)]
pub(crate) struct PendingTiers(BTreeMap<ShardId, (ShardEntry, TieredEnds)>);

impl PendingTiers {
    pub(super) fn add(&mut self, shard: ShardId, entry: ShardEntry, ends: Option<TieredEnds>) {
        self.0.remove(&shard);
        self.0.extend(ends.map(|ends| (shard, (entry, ends))));
    }

    pub fn propose_confirmed(&mut self, io: &TaskIo, meta: &Meta) {
        let state = &meta.archive;
        let is_early = failpoints::is_enabled(Failpoint::TierBeforeConfirmation);
        let due =
            self.0.extract_if(.., |_, (_, ends)| ends.source.checkpoint <= state.summary.number || is_early);
        let mut last = None;
        for (shard, (entry, ends)) in due {
            // The round may have failed, and been repeated by another leader.
            let last = last.get_or_insert_with(|| Checkpoint::last_of(state).unwrap_or_default());
            let is_stored = last.shards.get(&shard).is_some_and(|stored| stored.manifest == entry.manifest);
            if (is_stored || is_early) && state.evicting().is_some_and(|tiering| tiering.id == ends.source.id)
            {
                io.mailbox().peer.push(ArchiveOutput::Tier { shard, term: entry.term, ends });
            }
        }
    }
}

/// The final ends of the copies, where they are beyond the tiered ends of the slot.
pub(super) fn new_ends(
    meta: &Meta,
    slot: &SlotStateMachine,
    catalog: &ShardCatalog,
    source: TierSource,
) -> Option<TieredEnds> {
    let is_known = slot.tier_source().is_some_and(|known| known.id == source.id);
    let tierable = slot
        .partitions()
        .filter(|(id, state)| !meta.stays_local(id.0) && state.compaction().decision.below == 0);
    let ends = tierable.filter_map(|(id, state)| {
        let copy = catalog.copies.get(&CopyKey::first(id))?;
        let end =
            if failpoints::is_enabled(Failpoint::OpenRecordsTiered) { copy.end } else { copy.final_end() };
        (end > if is_known { state.tiered_end() } else { 0 }).then_some((id, end))
    });
    // Until its loss is recorded, the copies may have records in place of its holes.
    Some(TieredEnds { source, ends: ends.collect() })
        .filter(|new| !new.ends.is_empty() && !slot.has_open_loss())
}

/// How many offsets the copies lack that may have left the disks.
pub(super) fn lacking(catalog: &ShardCatalog, slot: &SlotStateMachine) -> u64 {
    let lacks = slot.partitions().map(|(id, state)| {
        let end = catalog.copies.get(&CopyKey::first(id)).map_or(0, |copy| copy.end);
        state.only_copy_end().saturating_sub(end.max(state.log_start()))
    });
    lacks.fold(0, u64::saturating_add)
}

/// Leaves only the records of which the archive may have the only copy. The later ones may be from another history.
pub(super) fn cut(catalog: &mut ShardCatalog, slot: &SlotStateMachine) {
    catalog.stored = None;
    catalog.copies.retain(|key, copy| {
        let Some(state) = slot.partition(key.partition).filter(|_| !key.is_second) else { return false };
        if !failpoints::is_enabled(Failpoint::CopyNotCut) {
            // An earlier manifest may have transactions that were aborted since.
            trim(copy, copy.start, state.only_copy_end().min(copy.final_end()));
        }
        copy.open.clear();
        !copy.extents.is_empty()
    });
}

/// The manifest of a slot in the checkpoint of its last `Tier`. If that is damaged, in an earlier one. If it has expired, in the floor.
pub(super) async fn earlier_catalog(
    bucket: &ArchiveBucket,
    shard: ShardId,
    slot: &SlotStateMachine,
    floor: u64,
) -> Result<Option<ShardCatalog>> {
    let newest = slot.tier_source().map_or(0, |source| source.checkpoint.max(floor));
    // A damaged index is shared by all checkpoints of an hour, so the steps grow.
    let steps = (0..4).chain((2..u64::BITS).map(|power| 1 << power));
    for number in steps.map_while(|back| newest.checked_sub(back).filter(|number| *number > 0)) {
        let found = split_damage(chain::read(bucket, number).await)?.ok();
        let own = found.filter(|found| found.cluster == bucket.io.meta().cluster);
        if let Some(entry) = own.and_then(|own| own.shards.get(&shard).copied())
            && let Ok(catalog) = split_damage(ShardCatalog::load(bucket, shard, entry.manifest).await)?
        {
            return Ok(Some(catalog));
        }
    }
    Ok(None)
}
