//! Lists and verifies restore points.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::archive::{ArchiveProblem, ArchiveSummary, RestorePoint};
use hcube_core::ids::{ClusterId, ShardId};
use hcube_core::meta::{Meta, Topic};
use hcube_core::record::Batch;
use hcube_core::topic::{KAFKA_GROUPS, Name};

use super::contents::{ArchivedSlot, LANES, WINDOWS, metadata, with_offsets};
use crate::chain::{self, ChainHead};
use crate::checkpoint::Checkpoint;
use crate::rows::read_extents;
use crate::store::{ArchiveBucket, IN_FLIGHT, split_damage};
use crate::tasks::Result;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveListing {
    /// The hypercube that has written last.
    pub cluster: ClusterId,
    pub slots: u16,
    /// See [`Checkpoint::schedule_ms`].
    pub schedule_ms: (u64, u64),
    pub summary: ArchiveSummary,
    /// Oldest first.
    pub points: Vec<ListedPoint>,
    /// The checkpoints among them that cannot be read.
    pub damaged: Vec<ArchiveProblem>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedPoint {
    pub point: RestorePoint,
    pub cluster: ClusterId,
    pub bytes: u64,
    /// Set for the first checkpoint after a takeover.
    pub restored_from: Option<RestorePoint>,
}

/// What a restore point has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verification {
    pub point: RestorePoint,
    pub topics: Vec<Name>,
    pub partitions: u64,
    /// Includes those of open transactions, and those that a compaction will remove again.
    pub messages: u64,
    pub bytes: u64,
    /// With any, a restore of all topics fails.
    pub damaged: Vec<ArchiveProblem>,
}

pub(super) async fn list(bucket: &ArchiveBucket, limit: usize) -> Result<ArchiveListing> {
    let head = ChainHead::existing(bucket, u64::MAX).await?;
    let mut points = Vec::new();
    let mut damaged = Vec::new();
    let mut reads = stream::iter(head.numbers.iter().rev())
        .map(async |number| (*number, chain::read(bucket, *number).await))
        .buffered(IN_FLIGHT);
    while points.len() < limit
        && let Some((number, read)) = reads.next().await
    {
        match split_damage(read)? {
            Ok(found) if found.is_complete() => points.push(ListedPoint {
                point: found.point(),
                cluster: found.cluster,
                bytes: found.summary().bytes,
                restored_from: found.takeover().map(|takeover| takeover.restored),
            }),
            Ok(_) => {}
            Err(damage) => damaged.push((number, damage)),
        }
    }
    if !damaged.is_empty() {
        // A sweep may have deleted the oldest ones meanwhile.
        let current = ChainHead::existing(bucket, u64::MAX).await?.newest.floor;
        damaged.retain(|(number, _)| current.is_none_or(|floor| *number >= floor.number));
    }
    points.reverse();
    let damaged = damaged.into_iter().map(|(_, damage)| damage).collect();
    Ok(ArchiveListing {
        cluster: head.newest.cluster,
        slots: head.newest.slots,
        schedule_ms: head.newest.schedule_ms,
        summary: head.newest.summary(),
        points,
        damaged,
    })
}

pub(super) async fn verify(bucket: &ArchiveBucket, at_ms: Option<u64>) -> Result<Verification> {
    let head = ChainHead::existing(bucket, u64::MAX).await?;
    let checkpoint = head.choose(bucket, at_ms).await?;
    let meta = metadata(bucket, &checkpoint, &head.newest).await?;
    let bytes = checkpoint.summary().bytes;
    bucket.io.mailbox().progress.total_bytes = bytes - checkpoint.shards[&ShardId::META].bytes;
    let slots =
        stream::iter(meta.shards().skip(1)).map(|(shard, _)| verify_slot(bucket, &checkpoint, shard, &meta));
    let slots: Vec<_> = slots.buffer_unordered(LANES).try_collect().await?;
    let messages = slots.iter().map(|(messages, _)| messages).sum();
    let mut damaged: Vec<_> = slots.into_iter().flat_map(|(_, damaged)| damaged).collect();
    damaged.sort_by(|one, other| one.detail.cmp(&other.detail));
    Ok(Verification {
        point: checkpoint.point(),
        topics: meta.topics().filter(|topic| is_counted(topic)).map(|topic| topic.name.clone()).collect(),
        partitions: meta
            .topics()
            .filter(|topic| is_counted(topic))
            .map(|topic| u64::from(topic.partitions))
            .sum(),
        messages,
        bytes,
        damaged,
    })
}

/// The log of Kafka's groups is verified, but users know it as no topic.
fn is_counted(topic: &Topic) -> bool {
    topic.name.as_str() != KAFKA_GROUPS
}

/// Returns the number of messages, and all damage.
async fn verify_slot(
    bucket: &ArchiveBucket,
    checkpoint: &Checkpoint,
    shard: ShardId,
    meta: &Meta,
) -> Result<(u64, Vec<ArchiveProblem>)> {
    let slot = match split_damage(ArchivedSlot::read(bucket, checkpoint, shard, meta).await)? {
        Ok(slot) => slot,
        Err(damage) => return Ok((0, vec![damage])),
    };
    let mut messages = 0;
    let mut damaged = Vec::new();
    let mut windows = read_extents(bucket, shard, &slot.extents, WINDOWS);
    while let Some(window) = windows.try_next().await? {
        for (entry @ (key, extent), rows) in window {
            let counts = meta.topic_by_id(key.partition.0).is_some_and(|topic| is_counted(topic));
            let invalid = |_| bucket.damaged(&extent.part.object.key(shard), "has an invalid batch");
            let counted = rows.and_then(|rows| {
                rows.into_iter().try_for_each(|row| {
                    let deltas = Batch::parse(row.batch).map_err(invalid)?.deltas();
                    messages += deltas
                        .filter(|delta| counts && row.base_offset + u64::from(*delta) >= extent.first)
                        .count() as u64;
                    Ok(())
                })
            });
            damaged.extend(counted.err().map(|damage| with_offsets(&damage, meta, &entry)));
            bucket.io.mailbox().progress.done_bytes += u64::from(extent.part.bytes);
        }
    }
    Ok((messages, damaged))
}
