//! Fits a lease to the records that a compaction has left of it. Pure.

use std::ops::Range;

use hcube_protocol::command::GroupChange;
use hcube_protocol::request::LeasedRun;

/// Limits of one delivery.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryLimits {
    pub records: u64,
    /// Runs of consecutive offsets. Each takes space in the state of the slot.
    pub runs: usize,
}

/// What to deliver of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fitted {
    /// From the first record to the end of the last one. Empty if the lease has none.
    pub offsets: Range<u64>,
    /// They must be committed first. Afterwards only the records in `offsets` are leased.
    pub changes: Vec<GroupChange>,
}

/// `records` are the offsets that have a record, from the start of the lease on. They are all of those below `known_end`.
pub fn fit_lease(
    run: &LeasedRun,
    records: impl Iterator<Item = u64>,
    known_end: u64,
    limits: DeliveryLimits,
) -> Fitted {
    let (mut runs, mut count): (Vec<Range<u64>>, u64) = (Vec::new(), 0);
    // The first record that is not delivered.
    let mut rest = known_end;
    for offset in records {
        let is_next = runs.last().is_some_and(|last| last.end == offset);
        if offset >= run.end
            || count >= limits.records.max(1)
            || (!is_next && runs.len() >= limits.runs.max(1))
        {
            rest = offset;
            break;
        }
        count += 1;
        match runs.last_mut() {
            Some(last) if is_next => last.end += 1,
            _ => runs.push(offset..offset + 1),
        }
    }
    let ends = std::iter::once(run.first).chain(runs.iter().map(|run| run.end));
    let holes = ends.zip(runs.iter().map(|run| run.start).chain([rest])).filter(|(first, end)| first < end);
    let shorten =
        (rest < run.end).then_some(GroupChange::Shorten { lease: run.lease, first: rest, end: run.end });
    let changes =
        shorten.into_iter().chain(holes.map(|(first, end)| GroupChange::Skip { first, end })).collect();
    let offsets =
        runs.first().zip(runs.last()).map_or(run.first..run.first, |(first, last)| first.start..last.end);
    Fitted { offsets, changes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_skipped_and_the_rest_is_returned() {
        let run = LeasedRun { lease: 7, first: 10, end: 20, failures: 0 };
        let fit = |offsets: &[u64], records, runs| {
            fit_lease(&run, offsets.iter().copied(), 99, DeliveryLimits { records, runs })
        };
        let skip = |first, end| GroupChange::Skip { first, end };
        let shorten = |first| GroupChange::Shorten { lease: 7, first, end: 20 };
        let all = [12, 13, 16, 50];
        assert_eq!(
            fit(&all, 9, 9),
            Fitted { offsets: 12..17, changes: vec![skip(10, 12), skip(14, 16), skip(17, 50)] }
        );
        assert_eq!(
            fit(&all, 9, 1),
            Fitted { offsets: 12..14, changes: vec![shorten(16), skip(10, 12), skip(14, 16)] }
        );
        assert_eq!(fit(&all, 1, 9), Fitted { offsets: 12..13, changes: vec![shorten(13), skip(10, 12)] });
        assert_eq!(fit(&[50], 9, 9), Fitted { offsets: 10..10, changes: vec![skip(10, 50)] });
    }
}
