//! The end of a chain, for those who do not write it yet: whose it is, and which restore point a time means.
//!
//! A takeover is *abandoned* if its hypercube has written no further checkpoint. It owns nothing, and hides no restore point.

use hcube_core::failpoints::{self, Failpoint};
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem, RestorePoint};

use crate::chain::{last_readable, listing, read, read_point, search};
use crate::checkpoint::Checkpoint;
use crate::notes::ChainNote;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

pub(crate) struct ChainHead {
    floor: u64,
    /// Of all checkpoints from the floor on.
    pub numbers: Vec<u64>,
    /// The newest one that can be read, and is no abandoned takeover.
    pub newest: Checkpoint,
    /// The last takeover after it. Its hypercube may just have started.
    pub takeover: Option<Checkpoint>,
    /// Whether the last writer has disabled its archive.
    pub is_closed: bool,
}

/// Whether a checkpoint is a takeover that its own hypercube has not continued.
pub(crate) fn is_abandoned(checkpoint: &Checkpoint, successor: Option<&Checkpoint>) -> bool {
    checkpoint.takeover().is_some()
        && successor.is_none_or(|next| next.cluster != checkpoint.cluster || next.takeover().is_some())
        && !failpoints::is_enabled(Failpoint::AbandonedTakeoverCounts)
}

impl ChainHead {
    /// Ignores the checkpoints after `last`. `None` if there are none.
    pub async fn find(bucket: &ArchiveBucket, last: u64) -> Result<Option<Self>> {
        let (mut numbers, notes) = listing(bucket, 0).await?;
        numbers.retain(|number| *number <= last);
        let (newest, damage) = last_readable(bucket, &numbers).await?;
        let Some(newest) = newest else { return damage.map_or(Ok(None), Err) };
        bucket.sentinel.set(newest.number);
        let floor = newest
            .floor
            .filter(|_| !failpoints::is_enabled(Failpoint::RestoreBelowFloor))
            .map_or(0, |floor| floor.number);
        numbers.retain(|number| *number >= floor);
        let is_closed = notes
            .iter()
            .any(|note| matches!(note, ChainNote::Closed(number) if Some(number) >= numbers.last()));
        let mut head = Self { floor, numbers, newest, takeover: None, is_closed };
        while is_abandoned(&head.newest, None)
            && let Some(earlier) = head.before(bucket, head.newest.number).await?
        {
            let abandoned = std::mem::replace(&mut head.newest, earlier);
            head.takeover.get_or_insert(abandoned);
        }
        if let Some(last) = &head.takeover {
            // They stay roots of the sweep, but their times may be restored again.
            head.newest.index_max = last.index_max;
            let known = head.newest.takeovers.len();
            head.newest
                .takeovers
                .extend(last.takeovers.iter().skip(known).map(|takeover| takeover.without_time()));
        }
        Ok(Some(head))
    }

    pub async fn existing(bucket: &ArchiveBucket, last: u64) -> Result<Self> {
        let empty = || {
            ArchiveCause::NoRestorePoint
                .with(format!("there is no archive at {}; check the URL", bucket.url()))
        };
        Self::find(bucket, last).await?.ok_or_else(empty)
    }

    /// Refuses the chain of another hypercube.
    pub async fn own(bucket: &ArchiveBucket, meta: &Meta) -> Result<Option<Self>> {
        let Some(mut head) = Self::find(bucket, u64::MAX).await? else { return Ok(None) };
        // An empty hypercube can have the ID of a restore that has failed.
        if let Some(own) =
            head.takeover.take_if(|last| last.cluster == meta.cluster && meta.archive.source.is_some())
        {
            head.newest = own;
        }
        if head.newest.cluster == meta.cluster { Ok(Some(head)) } else { Err(head.foreign(bucket)) }
    }

    pub fn foreign(&self, bucket: &ArchiveBucket) -> ArchiveProblem {
        ArchiveCause::Used.with(format!(
            "{} has the archive of another hypercube, {}; restore from it, or use another URL",
            bucket.url(),
            self.newest.cluster
        ))
    }

    pub fn next_number(&self) -> u64 {
        self.numbers.last().map_or(self.newest.number, |last| *last) + 1
    }

    /// The last readable checkpoint below a number.
    pub async fn before(&self, bucket: &ArchiveBucket, number: u64) -> Result<Option<Checkpoint>> {
        let earlier = &self.numbers[..self.numbers.partition_point(|other| *other < number)];
        Ok(last_readable(bucket, earlier).await?.0)
    }

    /// The last complete checkpoint at or before a time, and the damage of a later one that could be meant.
    pub async fn choose(
        &self,
        bucket: &ArchiveBucket,
        at_ms: Option<u64>,
    ) -> Result<(Checkpoint, Option<ArchiveProblem>)> {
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
        let mut last = match at_ms {
            None => self.newest.clone(),
            Some(_) => {
                search(bucket, &self.numbers, |found| is_early(found.time_ms)).await?.ok_or_else(none)?
            }
        };
        let (mut successor, mut damage) = self.after(bucket, last.number).await?;
        if let (None, None, Some(takeover)) = (at_ms, &damage, &self.takeover) {
            damage = self.after(bucket, takeover.number).await?.1;
        }
        // A list of restore points shows whole seconds.
        damage.take_if(|_| at_ms.is_some_and(|at_ms| at_ms - last.time_ms <= 1_000));
        while at_ms.is_some_and(|at_ms| at_ms != last.time_ms)
            && is_abandoned(&last, successor.as_ref())
            && let Some(earlier) = self.before(bucket, last.number).await?
        {
            successor = Some(std::mem::replace(&mut last, earlier));
        }
        let is_kept = |point: &RestorePoint| point.number >= self.floor;
        loop {
            let point = last.newest.filter(|point| is_early(point.time_ms) && is_kept(point));
            let point = point.ok_or_else(|| damage.clone().unwrap_or_else(none))?;
            match split_damage(read_point(bucket, point).await)? {
                Ok(found) => return Ok((found, damage)),
                Err(problem) => {
                    last = self.before(bucket, point.number).await?.ok_or_else(|| problem.clone())?;
                    damage = Some(problem);
                }
            }
        }
    }

    /// The successor of a checkpoint, or its damage.
    async fn after(
        &self,
        bucket: &ArchiveBucket,
        number: u64,
    ) -> Result<(Option<Checkpoint>, Option<ArchiveProblem>)> {
        if number + 1 >= self.next_number() {
            return Ok((None, None));
        }
        Ok(split_damage(read(bucket, number + 1).await)?
            .map_or_else(|damage| (None, Some(damage)), |next| (Some(next), None)))
    }

    /// Explains damage that was found at a restore point: sweeps delete the objects of those that have expired.
    pub async fn or_expired(bucket: &ArchiveBucket, number: u64, problem: ArchiveProblem) -> ArchiveProblem {
        if problem.cause == ArchiveCause::Damaged
            && Self::find(bucket, u64::MAX)
                .await
                .is_ok_and(|head| head.is_some_and(|head| head.floor > number))
        {
            return ArchiveCause::NoRestorePoint
                .with("the restore point has expired meanwhile; choose a later one, or give the archive a longer window");
        }
        problem
    }
}
