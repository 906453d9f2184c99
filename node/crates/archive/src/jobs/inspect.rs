//! Lists and verifies restore points.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::ids::{ClusterId, ShardId};
use hcube_core::topic::Name;
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveProblem, ArchiveSummary, RestorePoint};

use super::contents::{ArchivedSlot, LANES, manifest, metadata, with_partitions};
use super::records::{RecordsCheck, check_records, is_counted};
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::head::{ChainHead, is_abandoned};
use crate::manifest::{ObjectId, ObjectPart};
use crate::notes::ChainNote;
use crate::pages::{PageWalk, check_twins};
use crate::store::{ArchiveBucket, IN_FLIGHT, split_damage};
use crate::tasks::Result;

/// A later run reports further damaged objects.
const NOTES_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveListing {
    /// The hypercube that has written last.
    pub cluster: ClusterId,
    pub slots: u16,
    /// See [`Checkpoint::schedule_ms`].
    pub schedule_ms: (u64, u64),
    pub local_retention_ms: Option<u64>,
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
    pub damaged: Vec<ArchiveProblem>,
    /// Whether the hypercube was asked to replace the damaged objects. `None` if it knows of them, or has nothing to replace.
    pub repair: Option<Result<(), ArchiveProblem>>,
}

pub(super) async fn list(bucket: &ArchiveBucket, limit: usize) -> Result<ArchiveListing> {
    let head = ChainHead::existing(bucket, u64::MAX).await?;
    let mut points = Vec::new();
    let mut damaged = Vec::new();
    let mut successor = None;
    let mut reads = stream::iter(head.numbers.iter().rev())
        .map(async |number| (*number, chain::read(bucket, *number).await))
        .buffered(IN_FLIGHT);
    while points.len() < limit
        && let Some((number, read)) = reads.next().await
    {
        match split_damage(read)? {
            Ok(found) => {
                let is_listed = found.is_complete() && !is_abandoned(&found, successor.as_ref());
                points.extend(is_listed.then(|| ListedPoint {
                    point: found.point(),
                    cluster: found.cluster,
                    bytes: found.summary().bytes,
                    restored_from: found.takeover().map(|takeover| takeover.restored),
                }));
                successor = Some(found);
            }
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
        local_retention_ms: head.newest.local_retention_ms,
        summary: head.newest.summary(),
        points,
        damaged,
    })
}

pub(super) async fn verify(bucket: &ArchiveBucket, at_ms: Option<u64>) -> Result<Verification> {
    let head = ChainHead::existing(bucket, u64::MAX).await?;
    let (checkpoint, later) = head.choose(bucket, at_ms).await?;
    let bytes = checkpoint.summary().bytes;
    let mut found = Verification {
        point: checkpoint.point(),
        topics: Vec::new(),
        partitions: 0,
        messages: 0,
        bytes,
        damaged: Vec::from_iter(later),
        repair: None,
    };
    let mut damage = Vec::new();
    let own = manifest(bucket, &checkpoint, ShardId::META)?;
    let meta = read_metadata(bucket, own, "the list of topics", &mut damage).await?;
    if let Some(rules) = head.newest.rules.filter(|rules| *rules != own) {
        read_metadata(bucket, rules, "the newest access rules", &mut damage).await?;
    }
    if let Some(meta) = meta {
        for topic in meta.topics().filter(|topic| is_counted(topic)) {
            found.topics.push(topic.name.clone());
            found.partitions += u64::from(topic.partitions);
        }
        bucket.io.mailbox().progress.total_bytes = bytes - checkpoint.shards[&ShardId::META].bytes;
        let slots = stream::iter(meta.shards().skip(1));
        let mut checks =
            slots.map(|(shard, _)| verify_slot(bucket, &checkpoint, shard, &meta)).buffer_unordered(LANES);
        while let Some((shard, check)) = checks.try_next().await? {
            found.messages += check.messages;
            damage.extend(check.damage.into_iter().map(|(object, problem)| (shard, object, problem)));
        }
    }
    if let Some((_, _, first)) = damage.first() {
        let explained = ChainHead::or_expired(bucket, checkpoint.number, first.clone()).await;
        if explained != *first {
            return Err(explained);
        }
        if head.newest.oldest_intact().is_some_and(|oldest| oldest.number <= checkpoint.number) {
            let notes: BTreeSet<_> =
                damage.iter().map(|(shard, object, _)| ChainNote::Damaged(*shard, *object)).collect();
            let writes = stream::iter(notes).take(NOTES_MAX).map(|note| note.write(bucket));
            found.repair = Some(writes.buffer_unordered(IN_FLIGHT).try_collect().await);
        }
    }
    found.damaged.extend(damage.into_iter().map(|(_, _, problem)| problem));
    found.damaged.sort_by(|one, other| one.detail.cmp(&other.detail));
    Ok(found)
}

async fn read_metadata(
    bucket: &ArchiveBucket,
    part: ObjectPart,
    what: &str,
    damage: &mut Vec<(ShardId, ObjectId, ArchiveProblem)>,
) -> Result<Option<Meta>> {
    let read = split_damage(metadata(bucket, part).await)?;
    let note = |problem: &ArchiveProblem| {
        damage.push((ShardId::META, part.object, problem.cause.with(format!("{problem}; it had {what}"))))
    };
    Ok(read.inspect_err(note).ok())
}

async fn verify_slot(
    bucket: &ArchiveBucket,
    checkpoint: &Checkpoint,
    shard: ShardId,
    meta: &Meta,
) -> Result<(ShardId, RecordsCheck)> {
    let part = manifest(bucket, checkpoint, shard)?;
    let check = match split_damage(ArchivedSlot::read(bucket, shard, part, meta).await)? {
        Ok(slot) => {
            slot.correct_total(bucket, checkpoint.shards[&shard].bytes);
            let mut check = check_records(bucket, shard, &slot, meta).await?;
            let mut walk = PageWalk::new(bucket, shard, slot.extents);
            while let Some(extents) = walk.next().await? {
                check.damage.extend(check_twins(bucket, shard, &extents).await?);
            }
            check
        }
        Err(damage) => RecordsCheck {
            damage: vec![(part.object, with_partitions(&damage, meta, shard))],
            ..RecordsCheck::default()
        },
    };
    Ok((shard, check))
}
