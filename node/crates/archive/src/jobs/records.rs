//! Reads all records of a slot, and finds the offsets that are lost.

use futures_util::TryStreamExt as _;
use hcube_core::ids::ShardId;
use hcube_core::record::Batch;
use hcube_core::topic::KAFKA_GROUPS;
use hcube_log::sorted::Row;
use hcube_metadata::archive::ArchiveProblem;
use hcube_metadata::{Meta, Topic};

use super::contents::{ArchivedSlot, WINDOWS, partition_name};
use crate::checkpoint::MissingOffsets;
use crate::manifest::{IndexedExtent, ObjectId};
use crate::pages;
use crate::rows::{ExtentRows, read_extents};
use crate::store::ArchiveBucket;
use crate::tasks::Result;

const NAMED_RANGES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct RecordsCheck {
    pub messages: u64,
    /// One for each damaged extent.
    pub damage: Vec<(ObjectId, ArchiveProblem)>,
    pub lost: Vec<MissingOffsets>,
}

/// The log of Kafka's groups is verified, but users know it as no topic.
pub(super) fn is_counted(topic: &Topic) -> bool {
    topic.name.as_str() != KAFKA_GROUPS
}

/// The offsets of an extent that these rows lack.
pub(crate) fn lacking((key, extent): &IndexedExtent, rows: &[Row]) -> Vec<MissingOffsets> {
    let firsts = [extent.first].into_iter().chain(rows.iter().map(Row::end_offset));
    let ends = rows.iter().map(|row| row.base_offset).chain([extent.end]);
    let all = firsts.zip(ends).filter(|(first, end)| first < end);
    all.map(|(first, end)| MissingOffsets { partition: key.partition, first, end }).collect()
}

/// Adds the records that are affected.
pub(super) fn with_offsets(
    damage: &ArchiveProblem,
    meta: &Meta,
    entry: &IndexedExtent,
    lost: &[MissingOffsets],
) -> ArchiveProblem {
    let name = partition_name(meta, entry.0.partition);
    let ranges: Vec<_> = lost
        .iter()
        .take(NAMED_RANGES_MAX)
        .map(|lost| format!("{} to {}", lost.first, lost.end - 1))
        .collect();
    let more = if lost.len() > ranges.len() { " and more" } else { "" };
    damage.cause.with(match lost {
        [] => format!("{damage}; its messages of {name} are whole, but one may have a wrong time"),
        _ => format!("{damage}; it had offsets {}{more} of {name}", ranges.join(", ")),
    })
}

pub(super) async fn check_records(
    bucket: &ArchiveBucket,
    shard: ShardId,
    slot: &ArchivedSlot,
    meta: &Meta,
) -> Result<RecordsCheck> {
    let mut check = RecordsCheck::default();
    let extents = pages::open_all(bucket, shard, slot.extents.clone()).await?;
    let mut windows = read_extents(bucket, shard, &extents, WINDOWS);
    while let Some(window) = windows.try_next().await? {
        for ExtentRows { entry: entry @ (key, extent), mut rows, mut damage } in window {
            let counts = meta.topic_by_id(key.partition.0).is_some_and(|topic| is_counted(topic));
            rows.retain(|row| {
                let Ok(batch) = Batch::parse(row.batch.clone()) else {
                    damage.get_or_insert_with(|| {
                        bucket.damaged(&extent.part.object.key(shard), "has an invalid batch")
                    });
                    return false;
                };
                let is_kept = |delta: &u32| counts && row.base_offset + u64::from(*delta) >= extent.first;
                check.messages += batch.deltas().filter(is_kept).count() as u64;
                true
            });
            if let Some(damage) = damage {
                let lost = lacking(&entry, &rows);
                check.damage.push((extent.part.object, with_offsets(&damage, meta, &entry, &lost)));
                check.lost.extend(lost);
            }
            bucket.io.mailbox().progress.done_bytes += extent.rows_bytes();
        }
    }
    Ok(check)
}
