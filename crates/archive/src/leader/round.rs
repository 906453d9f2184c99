//! Makes the next checkpoint from the uploads of all leaders.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hcube_core::archive::{ArchiveCause, ArchiveProblem, ArchiveSettings, ArchiveState, RestorePoint};
use hcube_core::ids::{NodeId, ShardId};

use super::barrier::{BarrierResult, barrier};
use super::change::report_damage;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::ObjectPart;
use crate::store::ArchiveBucket;
use crate::tasks::Result;
use crate::work::{POLL_MS, UploadOrder, UploadedShard, WorkOrder, WorkReport, send};

/// The floor rises four times in each window, and at least daily.
const FLOOR_MS_MAX: u64 = 86_400_000;
/// With more bytes of states in a second, the interval grows.
const STATE_BYTES_RATE: u64 = 1 << 20;
/// How much longer than its interval the upload of a peer may take.
const OVERTIME_MS: u64 = 600_000;
/// See [`UploadOrder::spread_ms`]. It adds to the age of each restore point.
const SPREAD_MS_MAX: u64 = 10_000;

type Reports = BTreeMap<ShardId, Result<UploadedShard>>;

pub(super) struct CheckpointRound<'r> {
    bucket: &'r ArchiveBucket,
    state: &'r ArchiveState,
    settings: &'r ArchiveSettings,
    pub next: Checkpoint,
}

fn without_leader(shard: ShardId) -> ArchiveProblem {
    let name = shard.slot().map_or("the metadata".to_owned(), |slot| format!("slot {slot}"));
    ArchiveCause::Incomplete.with(format!("{name} has no leader that responds; check `hcube doctor`"))
}

impl<'r> CheckpointRound<'r> {
    pub fn new(
        bucket: &'r ArchiveBucket,
        state: &'r ArchiveState,
        settings: &'r ArchiveSettings,
        elapsed_ms: u64,
    ) -> Result<Self> {
        let point = RestorePoint { number: state.number + 1, id: bucket.io.random(), time_ms: 0 };
        let mut next = Checkpoint::last_of(state)?.followed_by(point);
        next.schedule_ms = (settings.interval_ms, settings.window_ms);
        next.running_ms += elapsed_ms;
        next.is_floor_paused = state.is_floor_paused;
        next.is_retention_paused = state.is_retention_paused;
        next.shards.retain(|shard, _| !state.reset.contains(shard));
        Ok(Self { bucket, state, settings, next })
    }

    /// Moves the floor to the newest complete checkpoint that is older than the window, if that is due.
    pub async fn raise_floor(&mut self) -> Result<()> {
        let next = &mut self.next;
        let window_ms = self.settings.window_ms;
        if next.running_ms < next.floor_ms + FLOOR_MS_MAX.min(window_ms / 4) {
            return Ok(());
        }
        next.floor_ms = next.running_ms;
        if let Some((floor, old_ms)) =
            next.floor.zip(next.running_ms.checked_sub(window_ms)).filter(|_| !next.is_floor_paused)
        {
            let numbers = chain::numbers(self.bucket, floor.number + 1).await?;
            let old = chain::search(self.bucket, &numbers, |found| found.running_ms <= old_ms).await?;
            next.floor =
                old.and_then(|old| old.newest).filter(|new| new.number > floor.number).or(next.floor);
        }
        Ok(())
    }

    /// Returns why the checkpoint is incomplete. Fails if it would keep no progress either.
    pub async fn run(&mut self, is_retry: bool) -> Result<Option<ArchiveProblem>> {
        let io = &self.bucket.io;
        let cut = barrier(io, self.next.id, is_retry).await;
        let mut orders: BTreeMap<NodeId, BTreeMap<_, _>> = BTreeMap::new();
        for (shard, (node, _)) in &cut.cuts {
            orders
                .entry(*node)
                .or_default()
                .insert(*shard, self.next.shards.get(shard).map(|entry| entry.manifest));
        }
        let is_routine =
            !is_retry && self.next.newest.is_some_and(|newest| newest.number == self.state.number);
        let spread_ms = if is_routine { SPREAD_MS_MAX.min(self.settings.interval_ms / 3) } else { 0 };
        let uploads =
            join_all(orders.into_iter().map(|(node, shards)| self.upload(node, shards, spread_ms))).await;
        let reports: Reports = uploads.into_iter().flatten().collect();
        let failures = reports.iter().filter_map(|(shard, report)| Some((*shard, report.as_ref().err()?)));
        let damaged: BTreeMap<_, _> =
            failures.filter(|(_, problem)| problem.cause == ArchiveCause::Damaged).collect();
        if let Some(damage) = damaged.values().next() {
            report_damage(io, self.state.version, damaged.keys().copied().collect(), damage).await?;
            return Err((*damage).clone());
        }
        let has_progress = reports.values().flatten().any(|report| report.state_bytes > 0);
        match self.assemble(&cut, reports) {
            Some(gap) if !has_progress => Err(gap),
            gap => Ok(gap),
        }
    }

    async fn upload(
        &self,
        node: NodeId,
        shards: BTreeMap<ShardId, Option<ObjectPart>>,
        spread_ms: u64,
    ) -> Reports {
        let io = &self.bucket.io;
        let Checkpoint { id: round, number, running_ms, .. } = self.next;
        let order = WorkOrder::Upload(UploadOrder {
            round,
            settings: self.settings.clone(),
            number,
            running_ms,
            spread_ms,
            shards: shards.clone(),
        });
        let on_node = |problem: ArchiveProblem| problem.cause.with(format!("node {node}: {problem}"));
        let deadline_ms = io.now().mono_ms + self.settings.interval_ms + OVERTIME_MS;
        let problem = loop {
            match send(io, node, &order, 4 * POLL_MS).await {
                Some(WorkReport::Running) if io.now().mono_ms < deadline_ms => {}
                Some(WorkReport::Running) => {
                    break ArchiveCause::Unavailable.with("the upload does not end; check the store");
                }
                Some(WorkReport::Failed(problem)) => break problem,
                Some(WorkReport::Uploaded(reports)) => {
                    return reports
                        .into_iter()
                        .map(|(shard, report)| (shard, report.map_err(on_node)))
                        .collect();
                }
                Some(WorkReport::Probed) | None => return Reports::new(),
            }
        };
        shards.into_keys().map(|shard| (shard, Err(on_node(problem.clone())))).collect()
    }

    /// A shard without a report keeps its manifest.
    fn assemble(&mut self, barrier: &BarrierResult, mut reports: Reports) -> Option<ArchiveProblem> {
        let meta = self.bucket.io.meta();
        let next = &mut self.next;
        let mut gaps = Vec::new();
        let mut has_held = barrier.has_held;
        let mut state_bytes = 0;
        for (shard, _) in meta.shards() {
            match reports.remove(&shard).unwrap_or_else(|| Err(without_leader(shard))) {
                Ok(report @ UploadedShard { entry, .. }) => {
                    // A late copy of the request may have cut the log again.
                    has_held &= barrier
                        .cuts
                        .get(&shard)
                        .is_some_and(|(_, cut)| (cut.term, cut.index) == (entry.term, entry.index));
                    next.shards.insert(shard, entry);
                    next.rules = (shard == ShardId::META).then_some(entry.manifest).or(next.rules);
                    next.index_max = next.index_max.max(entry.index).max(entry.term);
                    next.pending_bytes += report.pending_bytes;
                    state_bytes += report.state_bytes;
                    gaps.extend(report.gap);
                }
                Err(problem) => gaps.push(problem),
            }
        }
        if !has_held && gaps.is_empty() {
            gaps.push(
                ArchiveCause::Incomplete
                    .with("a peer responds too slowly for a consistent checkpoint; check `hcube doctor`"),
            );
        }
        next.time_ms = barrier.time_ms;
        next.feature_level = meta.feature_level;
        next.interval_ms = self.settings.interval_ms.max(1_000 * state_bytes / STATE_BYTES_RATE);
        if gaps.is_empty() {
            next.complete();
        }
        // A failure of the store explains the others.
        gaps.into_iter()
            .min_by_key(|gap| (gap.cause == ArchiveCause::Behind, gap.cause == ArchiveCause::Incomplete))
    }
}
