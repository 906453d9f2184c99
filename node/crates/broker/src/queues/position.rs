//! Positions of consumer groups: how far they are behind.

use std::collections::BTreeMap;
use std::ops::Range;

use hcube_core::feature;
use hcube_core::ids::ConsumerGroupId;
use hcube_protocol::request::{Answer, DeadRun, GroupPosition, GroupSummary, OpenRun};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::slot::progress::GroupProgress;

use super::{GroupKey, Queues, progress_of};
use crate::kernel::context::Context;

/// Limit of the dead runs in one response.
const DEAD_RUNS_MAX: usize = 1_000;
/// Limit of the open runs in one response.
const OPEN_RUNS_MAX: usize = 20;
/// Limit of the groups that one peer reports.
const SUMMARIES_MAX: usize = 1_000;

impl Queues {
    /// The first leased or failed runs of a consumer group, in a partition that this peer leads.
    pub fn open_runs(&self, cx: &Context<'_>, key: GroupKey) -> Vec<OpenRun> {
        let Some(progress) = progress_of(cx, key) else { return Vec::new() };
        let timers = self.all.get(&key).map(|queue| &queue.timers);
        let open = |run: Range<u64>, is_leased, failures, end_ms: Option<u64>| {
            let remaining_ms = end_ms.unwrap_or_default().saturating_sub(cx.env.now.mono_ms);
            OpenRun { first: run.start, end: run.end, is_leased, failures, remaining_ms }
        };
        let leased = progress.leased().iter().map(|(run, lease)| {
            let end_ms = timers.and_then(|timers| timers.expires_ms(lease.lease, run.start));
            open(run, true, lease.failures, end_ms)
        });
        let failed = progress.returned().iter().filter(|(_, returned)| returned.failures > 0);
        let failed = failed.map(|(run, returned)| {
            let end_ms = timers.and_then(|timers| timers.due_ms(run.start));
            open(run, false, returned.failures, end_ms)
        });
        let mut runs: Vec<OpenRun> = leased.take(OPEN_RUNS_MAX).chain(failed.take(OPEN_RUNS_MAX)).collect();
        runs.sort_unstable_by_key(|run| run.first);
        runs.truncate(OPEN_RUNS_MAX);
        runs
    }
}

/// Describes a consumer group in a partition that this peer leads.
pub(crate) fn describe_group(cx: &Context<'_>, key: GroupKey, dead_from: Option<u64>) -> Answer {
    let (shard, partition, group) = key;
    let state = cx.replicas.partition(shard, partition);
    let position = state.map(|state| position(state, group)).unwrap_or_default();
    let dead = dead_from.zip(state.and_then(|state| state.group(group))).map(|(from, progress)| {
        let runs = progress.dead().overlapping(&(from..u64::MAX)).take(DEAD_RUNS_MAX);
        runs.map(|(run, dead)| DeadRun { first: run.start, end: run.end, dead: dead.clone() }).collect()
    });
    let dead = dead.unwrap_or_default();
    let counts = cx.env.meta.feature_level >= feature::MESSAGE_COUNTS && position.lag > 0;
    let Some(state) = state.filter(|state| counts && state.may_have_holes()) else {
        return Answer::Group { position, dead };
    };
    let unread_from = state.group(group).map_or(0, unread_from);
    let lag_before = state.group(group).map_or(0, |progress| state.unfinished(progress, unread_from));
    Answer::EstimatedGroup { position, dead, unread_from, lag_before }
}

/// The consumer groups in the partitions that this peer leads. If there are too many, those with the largest lag.
pub(crate) fn group_summaries(cx: &Context<'_>) -> Vec<GroupSummary> {
    let mut sums = BTreeMap::new();
    for (_, replica) in cx.replicas.slots().iter().filter(|(shard, _)| cx.replicas.is_ready_leader(**shard)) {
        for (partition, state) in replica.slot.partitions() {
            // The topic is deleted, and its partitions are about to be closed.
            let Some(topic) = cx.env.meta.topic_by_id(partition.0) else { continue };
            for group in &topic.groups {
                let sum: &mut GroupPosition = sums.entry((&topic.name, &group.name)).or_default();
                sum.add(&position(state, group.id));
            }
        }
    }
    let mut summaries: Vec<GroupSummary> = sums
        .into_iter()
        .map(|((topic, group), position)| GroupSummary {
            topic: topic.clone(),
            group: group.clone(),
            position,
        })
        .collect();
    if summaries.len() > SUMMARIES_MAX {
        summaries.sort_by_key(|summary| std::cmp::Reverse(summary.position.lag));
        summaries.truncate(SUMMARIES_MAX);
    }
    summaries
}

/// The frontier, or the start of the returned runs that reach it without a gap.
fn unread_from(progress: &GroupProgress) -> u64 {
    let join =
        |last: Range<u64>, run: Range<u64>| if last.end == run.start { last.start..run.end } else { run };
    let last = progress.returned().iter().map(|(run, _)| run).reduce(join);
    last.filter(|last| last.end == progress.frontier()).map_or(progress.frontier(), |last| last.start)
}

pub(crate) fn position(partition: &PartitionState, group: ConsumerGroupId) -> GroupPosition {
    let new = GroupProgress::new(partition.log_start(), false);
    let progress = partition.group(group).unwrap_or(&new);
    let position = progress.oldest_unfinished();
    let lag = partition.unfinished(progress, u64::MAX);
    let failed = progress.returned().iter().filter(|(_, run)| run.failures > 0);
    GroupPosition {
        position,
        high_watermark: partition.visible_end().0,
        lag,
        oldest_ms: if lag > 0 { partition.next_message_ms(position) } else { None },
        in_flight: progress.leased().records(),
        retrying: failed.map(|(run, _)| run.end - run.start).sum(),
        dead: progress.dead().records(),
        expired: progress.expired(),
    }
}
