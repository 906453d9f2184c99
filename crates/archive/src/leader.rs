//! The leader of the metadata makes the checkpoints, one round at a time.

mod barrier;
mod change;
pub(crate) mod commands;
mod round;
pub(crate) mod sweep;

use futures_util::future::join;
use hcube_core::archive::{ArchiveCause, ArchiveChange, ArchiveSettings, ArchiveState};
use hcube_core::failpoints::{self, Failpoint};

use self::change::change;
use self::round::CheckpointRound;
use self::sweep::SweepState;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::store::ArchiveBucket;
use crate::tasks::{Result, TaskIo};

/// The first wait after a round without a restore point, and the longest.
const RETRY_MS: u64 = 250;
const RETRY_MS_MAX: u64 = 10_000;
/// Any change of a leader spoils a round. That is reported only after this many in a row.
const TOLERATED_FAILURES: u32 = 3;

struct Rounds<'r> {
    bucket: &'r ArchiveBucket,
    sweep: &'r SweepState,
    /// The [`Checkpoint::floor_ms`] of the last one.
    swept_ms: Option<u64>,
    /// The monotonic time up to which the last checkpoint counts the running time.
    counted_ms: u64,
    due_ms: u64,
    /// Rounds since the last restore point.
    failures: u32,
}

/// Runs until it is dropped: with the leadership, with the location, or at a fence.
pub(crate) async fn lead(bucket: ArchiveBucket) {
    let sweep = SweepState::default();
    let counted_ms = bucket.io.now().mono_ms;
    let rounds =
        Rounds { bucket: &bucket, sweep: &sweep, swept_ms: None, counted_ms, due_ms: 0, failures: 0 };
    join(rounds.run(), sweep::run(&bucket, &sweep)).await;
}

impl Rounds<'_> {
    fn io(&self) -> &TaskIo {
        &self.bucket.io
    }

    async fn run(mut self) {
        let mut interval_ms = 0;
        loop {
            let state = self.io().meta().archive.clone();
            let Some(settings) = &state.settings else { return };
            if std::mem::replace(&mut interval_ms, settings.interval_ms) != settings.interval_ms {
                self.due_ms = 0;
            }
            let is_requested = self.failures == 0
                && state.summary.newest.is_none_or(|newest| newest.number < state.requested);
            let result = if !state.is_confirmed() {
                self.confirm(&state).await
            } else if is_requested || self.due_ms <= self.io().now().mono_ms {
                // An administrator relies on this one, so a sweep looks for missing objects.
                self.swept_ms.take_if(|_| is_requested);
                self.round(&state, settings).await
            } else {
                self.io().next_turn().await;
                continue;
            };
            if let Err(failure) = result {
                let is_tolerated =
                    failure.cause == ArchiveCause::Incomplete && self.failures < TOLERATED_FAILURES;
                if !is_tolerated && state.failure.as_ref() != Some(&failure) {
                    let warning = format!("cannot write a checkpoint: {failure}");
                    // If the state has changed meanwhile, the failure may be outdated too.
                    if change(self.io(), ArchiveChange::Fail { version: state.version, failure })
                        .await
                        .is_ok()
                    {
                        self.io().warn(warning);
                    }
                }
                self.due_ms = 0;
                let wait_ms = self.count_failure(settings);
                self.io().sleep(wait_ms).await;
            }
        }
    }

    /// Returns how long to wait.
    fn count_failure(&mut self, settings: &ArchiveSettings) -> u64 {
        self.failures = self.failures.saturating_add(1);
        (RETRY_MS << (self.failures - 1).min(8)).min(RETRY_MS_MAX).min(settings.interval_ms)
    }

    /// Commits the next checkpoint to the metadata. So a later leader writes the same bytes.
    async fn round(&mut self, state: &ArchiveState, settings: &ArchiveSettings) -> Result<()> {
        let began_ms = self.io().now().mono_ms;
        let version = state.version;
        chain::check_newest(self.bucket, state.number, &state.checkpoint).await?;
        let mut round = CheckpointRound::new(self.bucket, state, settings, began_ms - self.counted_ms)?;
        round.raise_floor().await?;
        let gap = round.run(self.failures > 0).await?;
        let wait_ms = match &gap {
            None => {
                self.failures = 0;
                round.next.interval_ms.saturating_sub(self.io().now().mono_ms - began_ms)
            }
            Some(gap) if gap.cause == ArchiveCause::Behind => 0,
            Some(_) => self.count_failure(settings),
        };
        self.due_ms = self.io().now().mono_ms + wait_ms;
        let is_tolerated = gap.as_ref().is_some_and(|gap| gap.cause == ArchiveCause::Incomplete)
            && self.failures <= TOLERATED_FAILURES;
        let failure = if is_tolerated {
            state.failure.clone()
        } else {
            gap.or_else(|| self.sweep.refusal.borrow().clone())
        };
        // A commit with an unknown outcome must not count this time twice.
        self.counted_ms = began_ms;
        change(self.io(), ArchiveChange::Commit { version, checkpoint: round.next.encode(), failure }).await
    }

    async fn confirm(&mut self, state: &ArchiveState) -> Result<()> {
        let last = Checkpoint::last_of(state)?;
        if failpoints::is_enabled(Failpoint::SweepBeforeConfirmation) {
            self.start_sweep(last.clone());
        }
        chain::append(self.bucket, state.number, &state.checkpoint).await?;
        change(self.io(), ArchiveChange::Confirm { version: state.version, summary: last.summary() }).await?;
        self.start_sweep(last);
        Ok(())
    }

    /// A new leader sweeps too, because its predecessor may have been interrupted.
    fn start_sweep(&mut self, confirmed: Checkpoint) {
        if self.swept_ms.replace(confirmed.floor_ms) != Some(confirmed.floor_ms) {
            self.sweep.next.set(Some(confirmed));
        }
    }
}
