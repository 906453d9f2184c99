//! Downloads the replicas of a founder from an archive.
//!
//! A download makes the node no member. Only the first founder is requested to finish, and the others follow its genesis. So all
//! begin with the same state, even if the request changes or a process ends. Nothing is repeated unless a request or a genesis
//! arrives again: an abandoned restore must not create a hypercube later.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use hcube_api::archive::{RestoreReport, RestoreStage, StartRestore};
use hcube_archive::{JobProgress, RestoreMode, RestoreOrder, jobs};
use hcube_core::ids::Incarnation;
use hcube_log::Op;
use hcube_log::disk::RealDisk;
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem};
use hcube_objects::{ObjectStores, failure_of, local_retention_of, location_of, run_job, settings_of};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::bootstrap::node_of;
use super::config::Config;

/// The pause after a failure is at least this long. It grows with the download, which another attempt repeats.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(600);
const BYTES_PER_SECOND_OF_PAUSE: u64 = 1 << 20;
/// How long a request waits for the last look at the store, and how long its result counts.
const CHECK_WAIT: Duration = Duration::from_secs(2);
const CHECK_AGE_MAX: Duration = Duration::from_secs(10);
const WARNINGS_MAX: usize = 1_000;

/// The disk of a node that belongs to no hypercube.
#[derive(Debug)]
pub(crate) struct UnboundDisk {
    founder: Founder,
    attempt: Option<Attempt>,
}

#[derive(Debug, Clone)]
struct Founder {
    config: Config,
    incarnation: Incarnation,
    /// A download holds the lock until its thread has ended.
    disk: Arc<tokio::sync::Mutex<RealDisk>>,
}

#[derive(Debug, Clone, PartialEq)]
enum Goal {
    Request(Box<StartRestore>),
    Genesis(Box<Meta>),
}

#[derive(Debug)]
struct Attempt {
    goal: Goal,
    state: Arc<Mutex<AttemptState>>,
    task: JoinHandle<()>,
    /// Whether the old hypercube is still silent, and when that was seen. It only reads the store.
    check: Option<JoinHandle<Result<Instant, ArchiveProblem>>>,
}

#[derive(Debug, Default)]
struct AttemptState {
    report: RestoreReport,
    genesis: Option<Meta>,
    /// The first operations of the log, after the download.
    ops: Option<Vec<Op>>,
    retry_at: Option<Instant>,
    /// The downloaded bytes, from the first response of the store on.
    reached: Option<u64>,
    /// The same of the attempt with the reported failure.
    failed_at: Option<u64>,
}

impl AttemptState {
    fn reach(&mut self, bytes: u64) {
        self.report.downloaded_bytes = bytes;
        self.reached = Some(bytes);
        if self.reached > self.failed_at {
            self.report.failure = None;
        }
    }

    fn fail(&mut self, problem: ArchiveProblem) {
        tracing::warn!(%problem, "cannot restore the archive");
        let pause = Duration::from_secs(self.report.downloaded_bytes / BYTES_PER_SECOND_OF_PAUSE);
        self.retry_at = Some(Instant::now() + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        self.report.failure = Some(failure_of(problem));
        self.report.stage = self.report.stage.min(RestoreStage::Downloading);
        self.ops = None;
    }
}

impl Attempt {
    /// The old hypercube may have continued during the download. Then the attempt fails, and the next one plans again.
    async fn may_finish(&mut self, founder: &Founder, genesis: &Meta) -> bool {
        loop {
            let check = self
                .check
                .get_or_insert_with(|| tokio::spawn(founder.clone().check(genesis.clone()).boxed()));
            let Ok(ended) = tokio::time::timeout(CHECK_WAIT, check).await else { return false };
            self.check = None;
            match ended.unwrap_or_else(|_| Err(crashed())) {
                Ok(checked_at) if checked_at.elapsed() < CHECK_AGE_MAX => return true,
                Ok(_) => {}
                Err(problem) => {
                    self.state.lock().fail(problem);
                    return false;
                }
            }
        }
    }
}

fn crashed() -> ArchiveProblem {
    ArchiveCause::Invalid.with("the restore has crashed; see the log of the peer")
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl UnboundDisk {
    pub fn new(config: Config, incarnation: Incarnation, disk: RealDisk) -> Self {
        Self { founder: Founder { config, incarnation, disk: Arc::new(disk.into()) }, attempt: None }
    }

    /// Starts or continues a restore. Also returns the genesis if the request can finish it.
    pub async fn restore(&mut self, mut request: StartRestore) -> (RestoreReport, Option<Meta>) {
        let retries = std::mem::take(&mut request.retry);
        let finishes = std::mem::take(&mut request.finish);
        let mut genesis = {
            let state = self.pursue(Goal::Request(request.into()), retries).lock();
            state.genesis.as_ref().filter(|_| finishes && state.ops.is_some()).cloned()
        };
        let attempt = self.attempt.as_mut().expect("it was just pursued");
        if let Some(planned) = &genesis
            && !attempt.may_finish(&self.founder, planned).await
        {
            genesis = None;
        }
        (attempt.state.lock().report.clone(), genesis)
    }

    /// Returns the first operations of the log if the replicas of this genesis are on the disk. Otherwise downloads them.
    pub fn download(&mut self, genesis: &Meta) -> Option<Vec<Op>> {
        let same =
            self.attempt.as_ref().filter(|attempt| attempt.state.lock().genesis.as_ref() == Some(genesis));
        let working = same.filter(|attempt| attempt.state.lock().retry_at.is_none());
        let goal =
            working.map_or_else(|| Goal::Genesis(genesis.clone().into()), |attempt| attempt.goal.clone());
        self.pursue(goal, false).lock().ops.take()
    }

    /// Ends any restore, and returns the disk when nothing writes to it.
    pub async fn idle(&mut self) -> RealDisk {
        if let Some(mut attempt) = self.attempt.take() {
            attempt.task.abort();
            let _aborted = (&mut attempt.task).await;
        }
        self.founder.disk.lock().await.clone()
    }

    fn pursue(&mut self, goal: Goal, retries: bool) -> &Mutex<AttemptState> {
        self.attempt.take_if(|attempt| attempt.goal != goal);
        let is_due = |attempt: &mut Attempt| {
            attempt.state.lock().retry_at.is_some_and(|at| retries || at <= Instant::now())
        };
        let mut state = AttemptState::default();
        if let Some(failed) = self.attempt.take_if(is_due).filter(|_| !retries) {
            let failed = failed.state.lock();
            state.report.failure.clone_from(&failed.report.failure);
            state.failed_at = failed.reached;
        }
        let start = || {
            let state = Arc::new(Mutex::new(state));
            let task = tokio::spawn(self.founder.clone().run(goal.clone(), Arc::clone(&state)).boxed());
            Attempt { goal, state, task, check: None }
        };
        &self.attempt.get_or_insert_with(start).state
    }
}

impl Founder {
    async fn run(self, goal: Goal, state: Arc<Mutex<AttemptState>>) {
        let work = async {
            let genesis = match goal {
                Goal::Request(request) => self.plan(*request, &state).await?,
                Goal::Genesis(genesis) => *genesis,
            };
            self.download(genesis, Arc::clone(&state)).await
        };
        let result = std::panic::AssertUnwindSafe(work).catch_unwind().await;
        let mut state = state.lock();
        match result.unwrap_or_else(|_| Err(crashed())) {
            Ok(ops) => {
                tracing::info!(bytes = state.report.downloaded_bytes, "downloaded the replicas");
                state.ops = Some(ops);
                state.report.stage = RestoreStage::Downloaded;
                state.report.failure = None;
            }
            Err(problem) => state.fail(problem),
        }
    }

    async fn check(self, genesis: Meta) -> Result<Instant, ArchiveProblem> {
        let config = self.config.archive;
        run_job(&self.stores(true), move || jobs::check_takeover(config, &genesis), |_| {})
            .await
            .map(|()| Instant::now())
    }

    async fn plan(
        &self,
        request: StartRestore,
        state: &Arc<Mutex<AttemptState>>,
    ) -> Result<Meta, ArchiveProblem> {
        let StartRestore { bootstrap, selection, plan: pinned, .. } = request;
        let stores = self.stores(selection.take_over.is_some());
        let location = location_of(&selection.store);
        stores.contact(&location).await?;
        state.lock().reach(0);
        let local_retention_ms = match selection.take_over {
            Some(schedule) => local_retention_of(&stores, location.clone(), schedule).await?,
            None => None,
        };
        let mode = match selection.take_over {
            Some(schedule) => RestoreMode::Takeover(settings_of(&stores, location, schedule, None).await?),
            None => RestoreMode::ReadOnly { location, topics: selection.topics },
        };
        let order = RestoreOrder {
            cluster: bootstrap.cluster_id,
            at_ms: selection.at_ms,
            mode,
            pinned,
            skips_wait: selection.skip_wait,
            accepts_loss: selection.accept_data_loss,
            local_retention_ms,
        };
        let config = self.config.archive;
        let shared = Arc::clone(state);
        let show = move |progress: JobProgress| {
            let report = &mut shared.lock().report;
            (report.wait_ms, report.downloaded_bytes, report.total_bytes) =
                (progress.wait_ms, progress.done_bytes, progress.total_bytes);
        };
        let mut plan = run_job(&stores, move || jobs::plan(config, order, rand::random()), show).await?;
        let genesis =
            plan.genesis(bootstrap.founders.into_iter().map(Into::into).collect(), bootstrap.replication);
        let genesis = genesis.map_err(|error| ArchiveCause::Invalid.with(error.to_string()))?;
        tracing::info!(url = selection.store.url, checkpoint = plan.point.number, "restoring");
        plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if let Some(more @ 1..) = plan.warnings.len().checked_sub(WARNINGS_MAX) {
            plan.warnings.truncate(WARNINGS_MAX);
            plan.warnings.push(format!("the log of the first peer lists {more} more"));
        }
        let report = &mut state.lock().report;
        report.warnings = plan.warnings;
        report.stage = RestoreStage::Downloading;
        report.plan = Some(plan.pin);
        report.restore_point_ms = Some(plan.point.time_ms);
        report.slots = Some(plan.slots);
        Ok(genesis)
    }

    async fn download(
        &self,
        genesis: Meta,
        state: Arc<Mutex<AttemptState>>,
    ) -> Result<Vec<Op>, ArchiveProblem> {
        let node = node_of(&genesis, self.incarnation)
            .ok_or_else(|| ArchiveCause::Invalid.with("this peer is no founder"))?;
        let stores = self.stores(genesis.archive.settings.is_some());
        let lock = Arc::clone(&self.disk).lock_owned().await;
        let disk = lock.clone();
        state.lock().genesis = Some(genesis.clone());
        let report = move |progress: JobProgress| {
            let _kept = &lock;
            let mut state = state.lock();
            state.reach(progress.done_bytes);
            state.report.total_bytes = progress.total_bytes;
        };
        let config = self.config.archive;
        run_job(&stores, move || jobs::download(config, genesis, node, disk), report).await
    }

    fn stores(&self, takes_over: bool) -> ObjectStores {
        let of_source = self.config.restore_credentials.as_ref().filter(|_| !takes_over);
        ObjectStores::new(of_source.or(self.config.archive_credentials.as_ref()).cloned())
    }
}
