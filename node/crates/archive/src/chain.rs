//! The chain of checkpoints in a store: reading, searching, and the fence around its end.

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem, RestorePoint};

use crate::checkpoint::{CHECKPOINTS, Checkpoint};
use crate::notes::ChainNote;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

/// The numbers of the checkpoints from one on, in order, and all notes.
pub(crate) async fn listing(bucket: &ArchiveBucket, from: u64) -> Result<(Vec<u64>, Vec<ChainNote>)> {
    let keys = bucket.list(CHECKPOINTS, (from > 1).then(|| Checkpoint::key(from - 1))).await?;
    let numbers = keys.iter().filter_map(|key| Checkpoint::number_of(key)).filter(|number| *number >= from);
    Ok((numbers.collect(), keys.iter().filter_map(|key| ChainNote::parse(key)).collect()))
}

pub(crate) async fn numbers(bucket: &ArchiveBucket, from: u64) -> Result<Vec<u64>> {
    listing(bucket, from).await.map(|(numbers, _)| numbers)
}

pub(crate) async fn read(bucket: &ArchiveBucket, number: u64) -> Result<Checkpoint> {
    let key = Checkpoint::key(number);
    let found = bucket.read(&key, None, |bytes| Checkpoint::decode(&bytes)).await??;
    if found.number != number {
        return Err(bucket.damaged(&key, "has another checkpoint"));
    }
    if found.feature_level > bucket.io.config.feature_level {
        let level = found.feature_level;
        return Err(ArchiveCause::Invalid
            .with(format!("the archive has feature level {level}; use a newer version of hcube")));
    }
    Ok(found)
}

pub(crate) async fn read_point(bucket: &ArchiveBucket, point: RestorePoint) -> Result<Checkpoint> {
    let found = read(bucket, point.number).await?;
    if found.id != point.id && !failpoints::is_enabled(Failpoint::RootsNotChecked) {
        return Err(bucket.damaged(&Checkpoint::key(point.number), "was replaced"));
    }
    Ok(found)
}

/// The last of these checkpoints that can be read, and the damage of the one after it.
pub(crate) async fn last_readable(
    bucket: &ArchiveBucket,
    numbers: &[u64],
) -> Result<(Option<Checkpoint>, Option<ArchiveProblem>)> {
    let mut damage = None;
    for number in numbers.iter().rev() {
        match split_damage(read(bucket, *number).await)? {
            Ok(found) => return Ok((Some(found), damage)),
            Err(problem) => damage = Some(problem),
        }
    }
    Ok((None, damage))
}

/// A binary search for the last readable checkpoint that is early enough.
pub(crate) async fn search(
    bucket: &ArchiveBucket,
    mut numbers: &[u64],
    is_early: impl Fn(&Checkpoint) -> bool,
) -> Result<Option<Checkpoint>> {
    let mut best = None;
    while !numbers.is_empty() {
        let (lower, upper) = numbers.split_at(numbers.len().div_ceil(2));
        numbers = match last_readable(bucket, lower).await?.0 {
            Some(late) if !is_early(&late) => &lower[..lower.partition_point(|number| *number < late.number)],
            early => {
                best = early.or(best);
                upper
            }
        };
    }
    Ok(best)
}

fn fenced(bucket: &ArchiveBucket, number: u64, what: &str) -> ArchiveProblem {
    ArchiveCause::Fenced.with(format!(
        "checkpoint {number} of {} {what}, so this hypercube has stopped archiving; if a restore has taken it over, use another URL; otherwise check the volume or bucket, and run `hcube archive resume`",
        bucket.url()
    ))
}

/// Checks that the chain ends with these checkpoints.
async fn check_end(bucket: &ArchiveBucket, first: u64, last: u64) -> Result<Vec<ChainNote>> {
    let (found, notes) = listing(bucket, first).await?;
    match (found.last(), (first..=last).find(|number| !found.contains(number))) {
        _ if failpoints::is_enabled(Failpoint::CheckpointsNotListed) => Ok(notes),
        (Some(newest), _) if *newest > last => Err(fenced(bucket, *newest, "is from another writer")),
        (_, Some(missing)) => Err(fenced(bucket, missing, "is missing")),
        _ => Ok(notes),
    }
}

/// Checks that a confirmed checkpoint is still the newest one.
pub(crate) async fn check_newest(
    bucket: &ArchiveBucket,
    number: u64,
    bytes: &Bytes,
) -> Result<Vec<ChainNote>> {
    let notes = check_end(bucket, number, number).await?;
    let is_same = bucket.compare(&Checkpoint::key(number), bytes).await? == Some(true);
    is_same.then_some(notes).ok_or_else(|| fenced(bucket, number, "is damaged or replaced"))
}

/// Writes the next checkpoint. The create alone is no fence, because a sweep may have deleted another one with this number.
pub(crate) async fn append(bucket: &ArchiveBucket, number: u64, bytes: &Bytes) -> Result<()> {
    if !bucket.create(&Checkpoint::key(number), bytes).await?
        && !failpoints::is_enabled(Failpoint::ExistingCheckpointAccepted)
    {
        return Err(fenced(bucket, number, "is from another writer"));
    }
    check_end(bucket, (number - 1).max(1), number).await.map(drop)
}
