//! Decides what a restore takes from a checkpoint that may be damaged.
//!
//! Damage that costs no message of the chosen topics is a warning. Any other fails the restore, unless the loss is accepted.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ShardId, TopicId};
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem};

use super::contents::{
    ArchivedSlot, LANES, has_partition, manifest, metadata, partitions_in, with_partitions,
};
use super::records::{RecordsCheck, check_records};
use crate::checkpoint::{Checkpoint, MissingOffsets, RestoreGaps, ShardEntry};
use crate::head::ChainHead;
use crate::manifest::ObjectPart;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

/// Earlier manifests that are tried in place of a damaged one. Those of an hour may share a damaged index.
const EARLIER_MAX: usize = 256;
/// The genesis lists the holes.
const HOLES_MAX: usize = 50_000;

pub(super) struct RestoreSelector<'s> {
    pub bucket: &'s ArchiveBucket,
    pub head: &'s ChainHead,
    pub chosen: &'s Checkpoint,
    pub accepts_loss: bool,
}

#[derive(Default)]
pub(super) struct SelectedShards {
    /// A slot without one begins empty.
    pub entries: BTreeMap<ShardId, ShardEntry>,
    pub rules: Option<ObjectPart>,
    pub gaps: RestoreGaps,
    /// The topics that may end with a hole.
    pub open_ends: BTreeSet<TopicId>,
    pub warnings: Vec<String>,
}

#[derive(Default)]
struct SelectedSlot {
    entry: Option<ShardEntry>,
    /// That of its state.
    damage: Option<ArchiveProblem>,
    records: RecordsCheck,
    open_ends: BTreeSet<TopicId>,
    /// The slots that decide its open transactions.
    coordinators: BTreeSet<ShardId>,
    /// The checkpoint of its entry.
    number: u64,
}

impl RestoreSelector<'_> {
    /// The newest earlier checkpoint in which a part can be read, with its content.
    async fn earlier<T>(
        &self,
        mut damaged: ObjectPart,
        part_of: impl Fn(&Checkpoint) -> Option<ObjectPart>,
        read: impl AsyncFn(ObjectPart) -> Result<T>,
    ) -> Result<Option<(Checkpoint, T)>> {
        for _ in 0..EARLIER_MAX {
            // The archive has no earlier checkpoint.
            let Some(checkpoint) = self.head.before(self.bucket, damaged.object.number).await? else { break };
            // The earlier checkpoint lacks this part.
            let Some(part) = part_of(&checkpoint) else { break };
            match split_damage(read(part).await)? {
                Ok(content) => return Ok(Some((checkpoint, content))),
                Err(_) => damaged = part,
            }
        }
        Ok(None)
    }

    /// The metadata of the checkpoint, with the newest access rules that can be read. So revoked tokens stay revoked.
    pub async fn metadata(&self, selected: &mut SelectedShards) -> Result<Meta> {
        let read = async |part| metadata(self.bucket, part).await;
        let mut own = manifest(self.bucket, self.chosen, ShardId::META)?;
        let mut meta = match split_damage(read(own).await)? {
            Ok(meta) => meta,
            Err(damage) => {
                let damage = damage.cause.with(format!("{damage}; it had the list of topics"));
                let part_of = |found: &Checkpoint| Some(found.shards.get(&ShardId::META)?.manifest);
                let earlier = if self.accepts_loss { self.earlier(own, part_of, read).await? } else { None };
                let Some((checkpoint, mut meta)) = earlier else { return Err(damage) };
                selected.warnings.push(format!(
                    "{damage}, so topics, groups and settings are those of checkpoint {}",
                    checkpoint.number
                ));
                // The slots may have seen later versions.
                meta.begin_topics_versions();
                selected.gaps.shards.insert(ShardId::META);
                own = checkpoint.shards[&ShardId::META].manifest;
                meta
            }
        };
        selected.entries.extend(self.chosen.shards.get_key_value(&ShardId::META));
        selected.rules = Some(own);
        if let Some(newest) = self.head.newest.rules.filter(|rules| *rules != own) {
            let rules = match split_damage(read(newest).await)? {
                Ok(rules) => Some((newest, rules)),
                Err(damage) => {
                    let earlier = self.earlier(newest, |found| found.rules, read).await?;
                    let earlier = earlier.filter(|(_, rules)| rules.access.version >= meta.access.version);
                    selected.warnings.push(format!(
                        "{damage}; it had the newest access rules, so revoke again the tokens and users that were removed after checkpoint {}",
                        earlier.as_ref().map_or(own.object.number, |(checkpoint, _)| checkpoint.number)
                    ));
                    earlier.and_then(|(checkpoint, rules)| Some((checkpoint.rules?, rules)))
                }
            };
            if let Some((part, rules)) = rules {
                (selected.rules, meta.access, meta.accounts) = (Some(part), rules.access, rules.accounts);
            }
        }
        let readable = self.head.takeover.as_ref().unwrap_or(&self.head.newest).number;
        if readable + 1 < self.head.next_number() {
            selected.warnings.push(format!(
                "the checkpoints after {readable} are damaged, so revoke again the tokens and users that were removed since then"
            ));
        }
        meta.feature_level = meta.feature_level.max(self.head.newest.feature_level);
        Ok(meta)
    }

    /// `meta` has only the chosen topics.
    pub async fn slots(&self, meta: &Meta, selected: &mut SelectedShards) -> Result<()> {
        if self.accepts_loss {
            self.bucket.io.mailbox().progress.total_bytes =
                self.chosen.summary().bytes - self.chosen.shards[&ShardId::META].bytes;
        }
        let reads = stream::iter(meta.shards().skip(1))
            .map(async |(shard, _)| Ok((shard, self.slot(shard, meta).await?)));
        let slots: BTreeMap<_, _> = reads.buffer_unordered(LANES).try_collect().await?;
        let coordinators: BTreeSet<_> = slots.values().flat_map(|slot| slot.coordinators.clone()).collect();
        for (shard, slot) in slots {
            if let Some(damage) = &slot.damage {
                let mut damage = with_partitions(damage, meta, shard);
                if coordinators.contains(&shard) {
                    damage = damage.cause.with(format!("{damage}, and the outcome of an open transaction"));
                }
                let has_partitions = partitions_in(meta, shard).next().is_some();
                let is_needed = coordinators.contains(&shard) || has_partitions;
                if !self.accepts_loss && (is_needed || failpoints::is_enabled(Failpoint::AllSlotsNeeded)) {
                    return Err(damage);
                }
                selected.gaps.rewound.extend(has_partitions.then_some(shard));
                let hole = if has_partitions { ", and its offsets continue behind a hole" } else { "" };
                selected.warnings.push(match slot.entry {
                    Some(_) => {
                        format!("{damage}; the slot is restored from checkpoint {}{hole}", slot.number)
                    }
                    None => format!("{damage}; the slot begins empty{hole}"),
                });
            }
            if slot.damage.is_some() || !slot.records.damage.is_empty() {
                selected.gaps.shards.insert(shard);
            }
            selected.entries.extend(slot.entry.map(|entry| (shard, entry)));
            selected.warnings.extend(slot.records.damage.into_iter().map(|(_, damage)| damage.detail));
            selected.gaps.offsets.extend(slot.records.lost);
            selected.open_ends.extend(slot.open_ends);
        }
        join_adjacent(&mut selected.gaps.offsets);
        if selected.gaps.offsets.len() > HOLES_MAX {
            return Err(ArchiveCause::Invalid.with(format!(
                "the restore would have more than {HOLES_MAX} holes; restore fewer topics at a time"
            )));
        }
        Ok(())
    }

    async fn slot(&self, shard: ShardId, meta: &Meta) -> Result<SelectedSlot> {
        let read = async |part| ArchivedSlot::read(self.bucket, shard, part, meta).await;
        let part = manifest(self.bucket, self.chosen, shard)?;
        let counted = self.chosen.shards[&shard];
        let mut selected = SelectedSlot { entry: Some(counted), ..SelectedSlot::default() };
        let slot = match split_damage(read(part).await)? {
            Ok(slot) => slot,
            Err(damage) => {
                let part_of = |found: &Checkpoint| Some(found.shards.get(&shard)?.manifest);
                let earlier = if self.accepts_loss { self.earlier(part, part_of, read).await? } else { None };
                selected.damage = Some(damage);
                selected.entry = earlier.as_ref().map(|(checkpoint, _)| checkpoint.shards[&shard]);
                selected.number = earlier.as_ref().map_or(0, |(checkpoint, _)| checkpoint.number);
                earlier.map(|(_, slot)| slot).unwrap_or_default()
            }
        };
        for (_, state) in slot.state.partitions().filter(|(id, _)| has_partition(meta, *id)) {
            let open = state.open_transactions().iter();
            selected.coordinators.extend(open.map(|open| ShardId::from(open.head.id.slot(meta.slots))));
        }
        if self.accepts_loss {
            slot.correct_total(self.bucket, counted.bytes);
            selected.records = check_records(self.bucket, shard, &slot, meta).await?;
            let is_last = |lost: &&MissingOffsets| {
                slot.state.partition(lost.partition).is_some_and(|state| lost.end >= state.visible_end().0)
            };
            selected.open_ends =
                selected.records.lost.iter().filter(is_last).map(|lost| lost.partition.0).collect();
        }
        Ok(selected)
    }
}

fn join_adjacent(offsets: &mut Vec<MissingOffsets>) {
    offsets.sort_unstable();
    offsets.dedup_by(|next, before| {
        let is_adjacent = (before.partition, before.end) == (next.partition, next.first);
        before.end = if is_adjacent { next.end } else { before.end };
        is_adjacent
    });
}
