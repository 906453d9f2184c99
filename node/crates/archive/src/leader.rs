//! The leader of the metadata makes the checkpoints, one round at a time. Sweeps and the scrub run beside them.

mod barrier;
mod change;
pub(crate) mod commands;
pub(crate) mod fence;
mod findings;
mod presence;
mod round;
mod scrub;
pub(crate) mod sweep;
pub(crate) mod tiering;

use std::collections::BTreeSet;

use futures_util::future::join3;
use hcube_core::failpoints::{self, Failpoint};
use hcube_metadata::archive::{ArchiveCause, ArchiveChange, ArchiveProblem, ArchiveSettings, ArchiveState};

use self::change::change;
use self::findings::StoreFindings;
use self::round::CheckpointRound;
use self::sweep::SweepState;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::notes::ChainNote;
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
    findings: &'r StoreFindings,
    /// The notes about damage that have become findings.
    notes: BTreeSet<ChainNote>,
    /// Whether damage was reported since the last checkpoint.
    has_damage: bool,
    /// Whether sweeps fail. A change starts a round, which reports it.
    has_failed_sweep: bool,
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
    let findings = StoreFindings::default();
    let rounds = Rounds {
        bucket: &bucket,
        sweep: &sweep,
        findings: &findings,
        notes: BTreeSet::new(),
        has_damage: false,
        has_failed_sweep: false,
        swept_ms: None,
        counted_ms: bucket.io.now().mono_ms,
        due_ms: 0,
        failures: 0,
    };
    join3(rounds.run(), sweep::run(&bucket, &sweep, &findings), scrub::run(&bucket, &findings)).await;
}

fn outrun(bucket: &ArchiveBucket) -> ArchiveProblem {
    ArchiveCause::Fenced.with(format!(
        "{} has changed since the restore, so this hypercube has no archive; stop the old hypercube, delete this one, and restore again, or give this one another URL",
        bucket.url()
    ))
}

impl Rounds<'_> {
    fn io(&self) -> &TaskIo {
        &self.bucket.io
    }

    async fn run(mut self) {
        let mut interval_ms = 0;
        loop {
            let state = self.io().meta().archive.clone();
            // The archive was disabled.
            let Some(settings) = &state.settings else { return };
            self.bucket.sentinel.set(state.summary.number);
            if std::mem::replace(&mut interval_ms, settings.interval_ms) != settings.interval_ms {
                self.due_ms = 0;
            }
            let has_failed_sweep = self.sweep.failure.borrow().is_some();
            if std::mem::replace(&mut self.has_failed_sweep, has_failed_sweep) != has_failed_sweep
                && self.failures == 0
            {
                self.due_ms = 0;
            }
            let is_requested = self.failures == 0
                && state.summary.newest.is_none_or(|newest| newest.number < state.requested);
            let result = if !state.is_confirmed() {
                self.confirm(&state, settings).await
            } else if self.findings.is_unreported() {
                self.report_damage(&state, settings).await
            } else if is_requested || self.is_due() {
                // An administrator is looking, so a sweep checks the old restore points too.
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

    fn is_due(&self) -> bool {
        let now_ms = self.io().now().mono_ms;
        self.due_ms <= now_ms
            || self.counted_ms + tiering::MOVING_INTERVAL_MS <= now_ms
                && tiering::is_moving(&self.io().meta())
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
        let notes = chain::check_newest(self.bucket, state.number, &state.checkpoint).await?;
        self.follow_notes(&notes).await;
        if self.findings.is_unreported() {
            return Ok(());
        }
        let mut round =
            CheckpointRound::new(self.bucket, state, settings, self.findings, began_ms - self.counted_ms)?;
        round.next.is_repairing |= self.has_damage;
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
            gap.or_else(|| self.sweep.failure.borrow().clone())
        };
        // A commit with an unknown outcome must not count this time twice.
        self.counted_ms = began_ms;
        change(self.io(), ArchiveChange::Commit { version, checkpoint: round.next.encode(), failure })
            .await?;
        self.has_damage = false;
        self.findings.replaced(&round.replaced);
        Ok(())
    }

    /// The repair begins at once, unless the last one has not ended the damage.
    async fn report_damage(&mut self, state: &ArchiveState, settings: &ArchiveSettings) -> Result<()> {
        self.has_damage = true;
        self.due_ms =
            self.io().now().mono_ms + self.count_failure(settings) - RETRY_MS.min(settings.interval_ms);
        self.findings.report(self.io(), state.version).await
    }

    /// A note stays until its object is replaced, in case the leader changes.
    async fn follow_notes(&mut self, listed: &[ChainNote]) {
        self.notes.retain(|note| listed.contains(note));
        for &note in listed {
            // Only damage is a finding.
            let ChainNote::Damaged(shard, object) = note else { continue };
            if self.notes.insert(note) {
                let damage =
                    self.bucket.damaged(&object.key(shard), "has failed a read, or `hcube archive verify`");
                self.findings.add(shard, Some(object), damage);
            } else if self.findings.is_repaired() && self.bucket.delete(&note.key()).await.is_err() {
                // Sweeps report a store that deletes nothing.
                return;
            }
        }
    }

    async fn confirm(&mut self, state: &ArchiveState, settings: &ArchiveSettings) -> Result<()> {
        let last = Checkpoint::last_of(state)?;
        if last.is_draft() {
            // Only a hypercube that runs takes an archive over.
            let checkpoint = last.finish_draft(self.io().random(), self.io().now().wall_ms).encode();
            let (version, number, settings) = (state.version, state.number, settings.clone());
            return change(self.io(), ArchiveChange::Begin { version, settings, number, checkpoint }).await;
        }
        if failpoints::is_enabled(Failpoint::SweepBeforeConfirmation) {
            self.start_sweep(last.clone());
        }
        chain::append(self.bucket, state.number, &state.checkpoint).await.map_err(|problem| {
            let is_outrun = problem.cause == ArchiveCause::Fenced && last.takeover().is_some();
            if is_outrun { outrun(self.bucket) } else { problem }
        })?;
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
