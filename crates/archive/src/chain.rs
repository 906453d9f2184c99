//! The chain of checkpoints in a store: reading, searching, and the fence around its end.

use bytes::Bytes;
use hcube_core::archive::{ArchiveCause, ArchiveProblem, RestorePoint};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ClusterId;

use crate::checkpoint::{CHECKPOINTS, Checkpoint};
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

/// The numbers of the checkpoints from one on, in order.
pub(crate) async fn numbers(bucket: &ArchiveBucket, from: u64) -> Result<Vec<u64>> {
    let keys = bucket.list(CHECKPOINTS, (from > 1).then(|| Checkpoint::key(from - 1))).await?;
    Ok(keys.iter().filter_map(|key| Checkpoint::number_of(key)).filter(|number| *number >= from).collect())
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
async fn last_readable(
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

/// The end of a chain.
pub(crate) struct ChainHead {
    floor: u64,
    /// Of all checkpoints from the floor on.
    pub numbers: Vec<u64>,
    /// The newest one that can be read.
    pub newest: Checkpoint,
    /// That of its successor.
    pub damage: Option<ArchiveProblem>,
}

impl ChainHead {
    /// Ignores the checkpoints after `last`. `None` if there are none.
    pub async fn find(bucket: &ArchiveBucket, last: u64) -> Result<Option<Self>> {
        let mut numbers = numbers(bucket, 0).await?;
        numbers.retain(|number| *number <= last);
        let (newest, damage) = last_readable(bucket, &numbers).await?;
        let Some(newest) = newest else { return damage.map_or(Ok(None), Err) };
        let floor = newest
            .floor
            .filter(|_| !failpoints::is_enabled(Failpoint::RestoreBelowFloor))
            .map_or(0, |floor| floor.number);
        numbers.retain(|number| *number >= floor);
        Ok(Some(Self { floor, numbers, newest, damage }))
    }

    pub async fn existing(bucket: &ArchiveBucket, last: u64) -> Result<Self> {
        let empty = || {
            ArchiveCause::NoRestorePoint
                .with(format!("there is no archive at {}; check the URL", bucket.url()))
        };
        Self::find(bucket, last).await?.ok_or_else(empty)
    }

    /// Refuses the chain of another hypercube.
    pub async fn own(bucket: &ArchiveBucket, cluster: ClusterId) -> Result<Option<Self>> {
        match Self::find(bucket, u64::MAX).await? {
            Some(head) if head.newest.cluster != cluster => Err(ArchiveCause::Used.with(format!(
                "{} has the archive of another hypercube, {}; restore from it, or use another URL",
                bucket.url(),
                head.newest.cluster
            ))),
            head => Ok(head),
        }
    }

    pub fn next_number(&self) -> u64 {
        self.numbers.last().map_or(self.newest.number, |last| *last) + 1
    }

    /// The last complete checkpoint at or before a time. It fails if a damaged one could be meant.
    pub async fn choose(&self, bucket: &ArchiveBucket, at_ms: Option<u64>) -> Result<Checkpoint> {
        let url = bucket.url();
        let is_early = |time_ms| at_ms.is_none_or(|at_ms| time_ms <= at_ms);
        let none = || {
            ArchiveCause::NoRestorePoint.with(match self.newest.newest {
                Some(_) => format!(
                    "{url} has no restore point at or before that time; see `hcube archive list {url}`"
                ),
                None => format!("{url} has no restore point, because its first upload has not ended"),
            })
        };
        let last = match at_ms {
            None => self.newest.clone(),
            Some(_) => {
                search(bucket, &self.numbers, |found| is_early(found.time_ms)).await?.ok_or_else(none)?
            }
        };
        // A list of restore points shows whole seconds.
        let is_named = at_ms.is_some_and(|at_ms| at_ms - last.time_ms <= 1_000);
        if last.number + 1 < self.next_number() && !is_named {
            split_damage(read(bucket, last.number + 1).await)?.map_err(|damage| {
                damage.cause.with(format!("{damage}; choose a time from `hcube archive list {url}`"))
            })?;
        }
        let is_kept = |point: &RestorePoint| point.number >= self.floor;
        read_point(
            bucket,
            last.newest.filter(|point| is_early(point.time_ms) && is_kept(point)).ok_or_else(none)?,
        )
        .await
    }
}

fn fenced(bucket: &ArchiveBucket, number: u64, what: &str) -> ArchiveProblem {
    ArchiveCause::Fenced.with(format!(
        "checkpoint {number} of {} {what}, so this hypercube has stopped archiving; if a restore has taken it over, use another URL, and otherwise run `hcube archive resume`",
        bucket.url()
    ))
}

/// Checks that the chain ends with these checkpoints.
async fn check_end(bucket: &ArchiveBucket, first: u64, last: u64) -> Result<()> {
    let found = numbers(bucket, first).await?;
    match (found.last(), (first..=last).find(|number| !found.contains(number))) {
        _ if failpoints::is_enabled(Failpoint::CheckpointsNotListed) => Ok(()),
        (Some(newest), _) if *newest > last => Err(fenced(bucket, *newest, "is from another writer")),
        (_, Some(missing)) => Err(fenced(bucket, missing, "is missing")),
        _ => Ok(()),
    }
}

/// Checks that a confirmed checkpoint is still the newest one.
pub(crate) async fn check_newest(bucket: &ArchiveBucket, number: u64, bytes: &Bytes) -> Result<()> {
    check_end(bucket, number, number).await?;
    let is_same = bucket.compare(&Checkpoint::key(number), bytes).await? == Some(true);
    is_same.then_some(()).ok_or_else(|| fenced(bucket, number, "is damaged or replaced"))
}

/// Writes the next checkpoint. The create alone is no fence, because a sweep may have deleted another one with this number.
pub(crate) async fn append(bucket: &ArchiveBucket, number: u64, bytes: &Bytes) -> Result<()> {
    if !bucket.create(&Checkpoint::key(number), bytes).await?
        && !failpoints::is_enabled(Failpoint::ExistingCheckpointAccepted)
    {
        return Err(fenced(bucket, number, "is from another writer"));
    }
    check_end(bucket, (number - 1).max(1), number).await
}
