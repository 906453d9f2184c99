//! Caches the placement plan of the current epoch, and limits the plans that clients can request.
//!
//! A plan for a large hypercube is expensive to compute, and every client may request one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_api::cluster::{PlanQuery, Rebalance};
use hcube_api::{Code, Problem};
use hcube_metadata::Meta;
use hcube_metadata::placement::{Assignment, PlanError};
use hcube_metadata::rebalancer::{self, PlacementPreview, RebalanceProgress, TargetPlacement};
use tokio::sync::{Mutex, MutexGuard};

use crate::peer::blocking_task::spawn_blocking;

/// Milliseconds after which a client may retry when the planner is busy.
const BUSY_RETRY_MS: u64 = 1_000;

/// The plan of one epoch.
#[derive(Debug)]
pub(crate) struct CachedPlan {
    epoch: u64,
    paused: bool,
    /// The planned placement of all slots, or why there is none.
    pub target: Result<TargetPlacement, PlanError>,
    progress: RebalanceProgress,
    pace: MovePace,
}

/// How fast the slots have moved since their number last rose.
#[derive(Debug, Clone, Copy)]
struct MovePace {
    /// The slots that are not in place at two times.
    first: (Instant, u64),
    last: (Instant, u64),
}

impl MovePace {
    fn after(before: Option<Self>, last @ (_, pending): (Instant, u64)) -> Self {
        Self {
            first: before.filter(|before| pending <= before.last.1).map_or(last, |before| before.first),
            last,
        }
    }

    fn remaining_seconds(self) -> Option<u64> {
        let Self { first: (began, total), last: (now, pending) } = self;
        ((now - began).as_secs() * pending).checked_div(total - pending).filter(|seconds| *seconds > 0)
    }
}

impl CachedPlan {
    fn compute(meta: &Meta, pace: Option<MovePace>) -> Self {
        let target = rebalancer::target(meta);
        let progress = match &target {
            Ok(target) => rebalancer::progress(meta, target),
            // Without a plan, no slot waits for a move.
            Err(_) => rebalancer::progress(meta, &current_placement(meta)),
        };
        let pace = MovePace::after(pace, (Instant::now(), (progress.moving + progress.waiting) as u64));
        Self { epoch: meta.epoch, paused: meta.paused, target, progress, pace }
    }

    pub fn remaining_seconds(&self) -> Option<u64> {
        self.pace.remaining_seconds().filter(|_| !self.paused)
    }

    /// How many slots differ from the plan.
    pub fn rebalance(&self) -> Rebalance {
        let figure = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        Rebalance {
            epoch: self.epoch,
            paused: self.paused,
            moving: figure(self.progress.moving),
            waiting: figure(self.progress.waiting),
            under_replicated: figure(self.progress.under_replicated),
            without_majority: figure(self.progress.without_majority),
        }
    }
}

fn current_placement(meta: &Meta) -> TargetPlacement {
    let slot = |placement: &hcube_metadata::Placement| Assignment {
        replicas: placement.voting_nodes().collect(),
        leader: placement.leader,
    };
    let readers = |placement: &hcube_metadata::Placement| {
        placement.learners.iter().map(|learner| learner.node).collect()
    };
    TargetPlacement {
        slots: meta.placement.iter().map(slot).collect(),
        readers: meta.placement.iter().map(readers).collect(),
        metadata: meta.metadata.voting_nodes().collect(),
    }
}

#[derive(Debug, Default)]
pub(crate) struct PlanCache {
    /// Locked while a plan is computed, so that concurrent requests compute it once.
    latest: Mutex<Option<Arc<CachedPlan>>>,
    preview: Mutex<()>,
}

impl PlanCache {
    /// The plan for this metadata.
    ///
    /// # Errors
    /// `internal` if the computation panicked.
    pub async fn plan(&self, meta: &Arc<Meta>) -> Result<Arc<CachedPlan>, Problem> {
        let mut latest = self.latest.lock().await;
        if let Some(plan) = latest.as_ref().filter(|plan| plan.epoch == meta.epoch) {
            return Ok(Arc::clone(plan));
        }
        let meta = Arc::clone(meta);
        let pace = latest.as_ref().filter(|plan| !plan.paused).map(|plan| plan.pace);
        let plan = Arc::new(compute(move || CachedPlan::compute(&meta, pace)).await?);
        *latest = Some(Arc::clone(&plan));
        Ok(plan)
    }

    /// Waits until no other preview is computed. Previews are not cached, so only one runs at a time.
    ///
    /// # Errors
    /// `overloaded`.
    pub async fn lock_preview(&self, timeout_ms: u32) -> Result<MutexGuard<'_, ()>, Problem> {
        let timeout = Duration::from_millis(timeout_ms.into());
        tokio::time::timeout(timeout, self.preview.lock()).await.map_err(|_elapsed| {
            let detail =
                format!("timed out after {timeout_ms} ms waiting for other plan requests; retry later");
            Problem::new(Code::Overloaded, detail).retry_after_ms(BUSY_RETRY_MS)
        })
    }

    /// Computes the moves for another number of peers or replicas.
    ///
    /// # Errors
    /// `too-few-peers` if no peer can hold a slot.
    pub async fn preview(
        &self,
        meta: &Arc<Meta>,
        query: PlanQuery,
        _lock: &MutexGuard<'_, ()>,
    ) -> Result<PlacementPreview, Problem> {
        let meta = Arc::clone(meta);
        let preview = compute(move || rebalancer::preview(&meta, query.peers, query.replication)).await?;
        preview.map_err(|error| Problem::new(Code::TooFewPeers, error.to_string()))
    }
}

/// Runs a computation on a blocking thread.
async fn compute<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    spawn_blocking(run).await.map_err(|error| {
        tracing::error!(%error, "computing a placement plan failed");
        Problem::new(Code::Internal, "computing the placement plan failed")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_follows_from_the_slots_since_their_number_rose() {
        let (start, mut pace) = (Instant::now(), None);
        let estimates =
            [(0, 0), (900, 40), (920, 30), (930, 50), (940, 40), (990, 0)].map(|(seconds, pending)| {
                let next = MovePace::after(pace, (start + Duration::from_secs(seconds), pending));
                pace.insert(next).remaining_seconds()
            });
        assert_eq!(estimates, [None, None, Some(60), None, Some(40), None]);
    }
}
