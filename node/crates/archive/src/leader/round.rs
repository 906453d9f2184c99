//! Makes the next checkpoint from the uploads of all leaders.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem, ArchiveSettings, ArchiveState, RestorePoint};

use super::barrier::{BarrierResult, barrier};
use super::findings::StoreFindings;
use super::presence::check_next;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::{ObjectPart, ShardObjects};
use crate::store::ArchiveBucket;
use crate::tasks::Result;
use crate::work::{POLL_MS, TieredUpload, UploadOrder, UploadedShard, WorkOrder, WorkReport, send};

/// The floor rises four times in each window, and at least daily.
const FLOOR_MS_MAX: u64 = 86_400_000;
/// With more bytes of states in a second, the interval grows.
const STATE_BYTES_RATE: u64 = 1 << 20;

/// See [`UploadOrder::spread_ms`]. It adds to the age of each restore point.
const SPREAD_MS_MAX: u64 = 10_000;

type Reports = BTreeMap<ShardId, Result<UploadedShard>>;

pub(super) struct CheckpointRound<'r> {
    bucket: &'r ArchiveBucket,
    state: &'r ArchiveState,
    settings: &'r ArchiveSettings,
    findings: &'r StoreFindings,
    pub next: Checkpoint,
    /// The damaged objects that it no longer refers to.
    pub replaced: ShardObjects,
}

fn repairing() -> ArchiveProblem {
    ArchiveCause::Behind.with("damaged objects are being replaced")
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
        findings: &'r StoreFindings,
        elapsed_ms: u64,
    ) -> Result<Self> {
        let point = RestorePoint { number: state.number + 1, id: bucket.io.random(), time_ms: 0 };
        let mut next = Checkpoint::last_of(state)?.followed_by(point);
        next.schedule_ms = (settings.interval_ms, settings.window_ms);
        next.running_ms += elapsed_ms;
        next.is_floor_paused = state.is_floor_paused;
        next.is_retention_paused = state.is_retention_paused;
        next.reset(&state.reset, state.tiering.is_some());
        next.local_retention_ms = state.local_retention_ms();
        next.scrubbed = findings.scrubbed.get().or(next.scrubbed);
        Ok(Self { bucket, state, settings, findings, next, replaced: findings.objects() })
    }

    /// Moves the floor to the newest complete checkpoint that is older than the window, if that is due.
    pub async fn raise_floor(&mut self) -> Result<()> {
        let next = &mut self.next;
        let window_ms = self.settings.window_ms;
        if next.running_ms < next.floor_ms + FLOOR_MS_MAX.min(window_ms / 4) {
            return Ok(());
        }
        next.floor_ms = next.running_ms;
        if let Some((floor, old_ms)) = next
            .floor
            .zip(next.running_ms.checked_sub(window_ms))
            .filter(|_| !next.is_floor_paused && !next.lacks_anchor)
        {
            let numbers = chain::numbers(self.bucket, floor.number + 1).await?;
            let old = chain::search(self.bucket, &numbers, |found| found.running_ms <= old_ms).await?;
            // An abandoned takeover can be later than the newest restore point.
            let later = floor.number + 1..=next.newest.map_or(0, |newest| newest.number);
            next.floor =
                old.and_then(|old| old.newest).filter(|new| later.contains(&new.number)).or(next.floor);
        }
        Ok(())
    }

    /// Returns why the checkpoint is incomplete. Fails if it would keep no progress either.
    pub async fn run(&mut self, is_retry: bool) -> Result<Option<ArchiveProblem>> {
        let io = &self.bucket.io;
        let tip = barrier(io, self.next.id, is_retry).await;
        let mut orders: BTreeMap<NodeId, BTreeMap<_, _>> = BTreeMap::new();
        for (shard, (node, _)) in &tip.tips {
            orders
                .entry(*node)
                .or_default()
                .insert(*shard, self.next.shards.get(shard).map(|entry| entry.manifest));
        }
        let is_routine = !super::tiering::is_moving(&io.meta())
            && !is_retry
            && self.next.newest.is_some_and(|newest| newest.number == self.state.number);
        let spread_ms = if is_routine { SPREAD_MS_MAX.min(self.settings.interval_ms / 3) } else { 0 };
        let uploads =
            join_all(orders.into_iter().map(|(node, shards)| self.upload(node, shards, spread_ms))).await;
        let reports: Reports = uploads.into_iter().flatten().collect();
        for (&shard, report) in &reports {
            match report {
                Err(damage) if damage.cause == ArchiveCause::Damaged => {
                    self.findings.add_unreadable(shard, damage.clone())
                }
                // That upload replaces the object by itself.
                Ok(UploadedShard { gap: Some(damage), .. }) if damage.cause == ArchiveCause::Damaged => {
                    self.findings.add(shard, None, damage.clone())
                }
                _ => {}
            }
        }
        self.replaced
            .retain(|shard, _| matches!(reports.get(shard), Some(Ok(UploadedShard { gap: None, .. }))));
        let has_progress = reports.values().flatten().any(|report| report.state_bytes > 0);
        let mut gap = self.assemble(&tip, reports);
        let is_awaited = self.next.newest.is_none_or(|newest| newest.number < self.state.requested);
        if gap.is_none() && is_awaited && self.next.number >= self.state.requested && self.state.requested > 0
        {
            gap = check_next(self.bucket, &self.next, self.findings).await.err();
        }
        if self.findings.is_unreported() {
            gap = Some(repairing());
        }
        match gap {
            None => self.next.complete(),
            Some(gap) if !has_progress => return Err(gap),
            Some(_) => {}
        }
        Ok(gap)
    }

    async fn upload(
        &self,
        node: NodeId,
        shards: BTreeMap<ShardId, Option<ObjectPart>>,
        spread_ms: u64,
    ) -> Reports {
        let io = &self.bucket.io;
        let Checkpoint { id: round, number, running_ms, .. } = self.next;
        let order = UploadOrder {
            round,
            settings: self.settings.clone(),
            number,
            running_ms,
            spread_ms,
            shards: shards.clone(),
        };
        let mut damaged = self.replaced.clone();
        damaged.retain(|shard, _| shards.contains_key(shard));
        let order = match self.state.tiering {
            Some(tiering) => WorkOrder::Tiered(
                order,
                damaged,
                TieredUpload { id: tiering.id, to_cut: self.next.to_cut.clone() },
            ),
            None if damaged.is_empty() => WorkOrder::Upload(order),
            None => WorkOrder::Replace(order, damaged),
        };
        let on_node = |problem: ArchiveProblem| problem.cause.with(format!("node {node}: {problem}"));
        // It ends, because each of its transfers either advances or times out.
        let problem = loop {
            match send(io, node, &order, 4 * POLL_MS).await {
                Some(WorkReport::Running) => {}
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
        let mut is_intact = barrier.is_intact;
        let mut state_bytes = 0;
        for (shard, _) in meta.shards() {
            match reports.remove(&shard).unwrap_or_else(|| Err(without_leader(shard))) {
                Ok(report @ UploadedShard { entry, .. }) => {
                    // A late copy of the request may have taken a later tip.
                    is_intact &= barrier
                        .tips
                        .get(&shard)
                        .is_some_and(|(_, tip)| (tip.term, tip.index) == (entry.term, entry.index));
                    next.shards.insert(shard, entry);
                    next.to_cut.remove(&shard);
                    next.rules = (shard == ShardId::META).then_some(entry.manifest).or(next.rules);
                    next.index_max = next.index_max.max(entry.index).max(entry.term);
                    next.pending_bytes += report.pending_bytes;
                    state_bytes += report.state_bytes;
                    gaps.extend(report.gap);
                }
                Err(problem) => gaps.push(problem),
            }
        }
        if !is_intact && gaps.is_empty() {
            gaps.push(
                ArchiveCause::Incomplete
                    .with("a peer responds too slowly for a consistent checkpoint; check `hcube doctor`"),
            );
        }
        next.time_ms = barrier.time_ms;
        next.feature_level = meta.feature_level;
        next.interval_ms = self.settings.interval_ms.max(1_000 * state_bytes / STATE_BYTES_RATE);

        // A failure of the store explains the others.
        gaps.into_iter()
            .min_by_key(|gap| (gap.cause == ArchiveCause::Behind, gap.cause == ArchiveCause::Incomplete))
    }
}
