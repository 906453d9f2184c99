//! The simulated object store. It restores each complete checkpoint when it appears, and then guards the objects that this has read.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use hcube_archive::{
    ArchiveJob, CHECKPOINTS, Checkpoint, RestoreMode, RestoreOrder, RestorePlan, StoreAnswer, StoreError,
    StoreOperation, StoreResult, jobs,
};
use hcube_core::ids::{ClusterId, NodeId};
use hcube_core::rng::Rng;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_metadata::archive::{ArchiveLocation, ArchiveProblem};
use hcube_protocol::Now;

use crate::invariants::restored::RestoredCluster;
use crate::invariants::{check, violated};
use crate::machine::{ARCHIVE_CONFIG, founders};
use crate::report::ArchiveRunReport;
use crate::streams::once_in;

const KEPT: &str = "all objects from the floor on exist";

/// The way from one cluster to the store.
#[derive(Default)]
pub(crate) struct StoreLink {
    pub store: Rc<RefCell<SimStore>>,
    pub faults: StoreFaults,
    /// Whether the create of a checkpoint is stalled.
    pub has_stalled: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StoreFaults {
    pub down_until_us: u64,
    /// Until then it has no objects, and takes none.
    pub absent_until_us: u64,
    /// Whether it still lists them meanwhile, and has its checkpoints.
    pub lists_absent: bool,
    /// Operations per thousand that fail, lose their answer, take effect late, or flip a bit.
    pub rate: u64,
    /// The longest delay.
    pub latency_us: u64,
    /// The further delay for each written byte.
    pub byte_us: u64,
    /// That for the read of a range. An upload begins with one.
    pub range_us: u64,
    /// Whether creates of checkpoints stay on their way.
    pub stalls_checkpoints: bool,
    /// Whether a new floor may be lost, and be created again by a fenced hypercube.
    pub replaces_floors: bool,
}

#[derive(Default)]
pub(crate) struct SimStore {
    pub objects: BTreeMap<String, Bytes>,
    /// All checkpoints that were the newest one.
    pub chain: BTreeMap<u64, Checkpoint>,
    /// The keys that the restore of each complete checkpoint from the floor on reads.
    pub needed: BTreeMap<u64, BTreeSet<String>>,
    /// The newest restore point. `None` if it is damaged.
    pub restored: Option<Rc<RestoredCluster>>,
    /// The object that was damaged on purpose.
    pub injured: Option<String>,

    pub report: ArchiveRunReport,
    late: Vec<(u64, StoreOperation)>,
    /// Each key has one wrong read at most. Several in a row are damage.
    flipped: BTreeSet<String>,
}

pub(crate) fn location() -> ArchiveLocation {
    ArchiveLocation { url: "sim://archive".to_owned(), ..ArchiveLocation::default() }
}

/// The restore of all topics at the newest restore point up to a checkpoint.
pub(crate) fn read_only(pin: u64) -> RestoreOrder {
    let mode = RestoreMode::ReadOnly { location: location(), topics: Vec::new() };
    RestoreOrder {
        cluster: ClusterId(0),
        at_ms: None,
        mode,
        pinned: Some(pin),
        skips_wait: false,
        accepts_loss: false,
        local_retention_ms: None,
    }
}

/// Runs a job to its end. Only its own waits take time.
pub(crate) fn finish<T>(
    mut job: ArchiveJob<T>,
    mut now: Now,
    mut execute: impl FnMut(Now, StoreOperation) -> StoreResult,
) -> Result<T, ArchiveProblem> {
    let mut results = Vec::new();
    loop {
        if let Poll::Ready(result) = job.poll(now, results) {
            return result;
        }
        results = job
            .take_requests()
            .into_iter()
            .map(|request| (request.id, execute(now, request.operation)))
            .collect();
        if results.is_empty() {
            let mono_ms = job.wake_ms().expect("a job waits for a result or a time");
            now = Now { mono_ms, wall_ms: now.wall_ms + mono_ms - now.mono_ms };
        }
    }
}

impl SimStore {
    pub fn newest(&self) -> Option<&Checkpoint> {
        self.chain.values().next_back()
    }

    pub fn floor(&self) -> u64 {
        self.newest().and_then(|newest| newest.floor).map_or(0, |floor| floor.number)
    }

    pub fn execute(
        &mut self,
        now_us: u64,
        operation: StoreOperation,
        faults: StoreFaults,
        rng: &mut Rng,
    ) -> StoreResult {
        for (_, late) in Vec::from_iter(self.late.extract_if(.., |(due_us, _)| *due_us <= now_us)) {
            self.report.late += u64::from(self.apply(late).is_ok());
        }
        let failed = Err(StoreError::Failed("timed out".to_owned()));
        if now_us < faults.down_until_us {
            return failed;
        }
        let is_denied =
            matches!(&operation, StoreOperation::Get { key, .. } if !key.starts_with(CHECKPOINTS));
        if now_us < faults.absent_until_us && (is_denied || !faults.lists_absent) {
            return match operation {
                StoreOperation::Get { .. } => Err(StoreError::NotFound),
                StoreOperation::List { .. } => Ok(StoreAnswer::Keys(Vec::new())),
                StoreOperation::Create { .. } | StoreOperation::Delete { .. } => failed,
            };
        }
        if rng.below(1_000) >= faults.rate {
            let floor = self.floor();
            let result = self.apply(operation);
            if faults.replaces_floors && (1..self.floor()).contains(&floor) && once_in(rng, 3) {
                let mut foreign = self.chain[&floor].clone();
                foreign.number = self.floor();
                self.objects.insert(Checkpoint::key(foreign.number), foreign.encode());
            }
            return result;
        }
        match (&operation, rng.below(4)) {
            (_, 0) | (StoreOperation::List { .. }, _) => {}
            (StoreOperation::Get { key, .. }, _) => {
                if self.flipped.insert(key.clone())
                    && let Ok(StoreAnswer::Bytes(bytes)) = self.apply(operation)
                {
                    self.report.flipped += 1;
                    return Ok(StoreAnswer::Bytes(flip(&bytes, rng)));
                }
            }
            // A conflict with a create that never completes.
            (StoreOperation::Create { .. }, 1) => return Err(StoreError::AlreadyExists),
            (_, 2) => self.late.push((now_us + rng.below(8_000_000), operation)),
            _ => _ = self.apply(operation),
        }
        failed
    }

    fn apply(&mut self, operation: StoreOperation) -> StoreResult {
        match operation {
            StoreOperation::Create { key, .. } if self.objects.contains_key(&key) => {
                return Err(StoreError::AlreadyExists);
            }
            StoreOperation::Create { key, bytes } => {
                let checkpoint =
                    Checkpoint::decode(&bytes).and_then(Result::ok).filter(|_| key.starts_with(CHECKPOINTS));
                self.objects.insert(key, bytes);
                if let Some(new) =
                    checkpoint.filter(|new| self.newest().is_none_or(|old| old.number < new.number))
                {
                    self.extend_chain(&new);
                }
            }
            StoreOperation::Get { key, range } => {
                let bytes = self.objects.get(&key).ok_or(StoreError::NotFound)?;
                let at = |position| usize::try_from(position).expect("small").min(bytes.len());
                return Ok(StoreAnswer::Bytes(
                    range.map_or(bytes.clone(), |range| bytes.slice(at(range.start)..at(range.end))),
                ));
            }
            StoreOperation::List { prefix, after } => {
                let keys = self
                    .objects
                    .keys()
                    .rev()
                    .filter(|key| key.starts_with(&prefix) && Some(*key) > after.as_ref());
                return Ok(StoreAnswer::Keys(keys.cloned().collect()));
            }
            StoreOperation::Delete { key } => {
                let user = self.needed.iter().find(|(_, keys)| keys.contains(&key)).map(|(number, _)| number);
                check!(KEPT, user.is_none(), "{key} is deleted, but checkpoint {user:?} needs it");
                self.report.deleted += u64::from(self.objects.remove(&key).is_some());
            }
        }
        Ok(StoreAnswer::Done)
    }

    fn extend_chain(&mut self, new: &Checkpoint) {
        let before = self.newest().and_then(|old| old.floor);
        self.chain.insert(new.number, new.clone());
        let floor = self.floor();
        self.needed.retain(|number, _| *number >= floor);
        if let Some(before) = before.filter(|before| before.number != floor) {
            check!(KEPT, before.number < floor, "the floor falls from {before:?} to {floor}");
            let chosen = self
                .plan(
                    RestoreOrder { at_ms: Some(before.time_ms), ..read_only(new.number) },
                    &mut BTreeSet::new(),
                )
                .map(|plan| plan.point.number);
            check!(
                KEPT,
                !chosen.is_ok_and(|number| number < floor),
                "a restore goes below the floor {floor}"
            );
        }
        self.report.takeovers += u64::from(new.takeover().is_some());
        if !new.is_complete() {
            self.report.incomplete += 1;
            return;
        }
        if let Some(takeover) = new.takeover() {
            let mut keys = self.needed.get(&takeover.restored.number).cloned().unwrap_or_default();
            keys.retain(|key| !key.starts_with(CHECKPOINTS) && !key.starts_with("shards/0/"));
            self.needed.insert(new.number, keys);
            return;
        }
        self.report.restored += 1;
        let mut keys = BTreeSet::new();
        let restored = self.restore(read_only(new.number), &mut keys);
        let is_injured = |text: &str| self.injured.as_ref().is_some_and(|key| text.contains(key));
        self.restored = match restored {
            Ok((restored, warnings)) if warnings.is_empty() => {
                self.needed.insert(new.number, keys);
                Some(Rc::new(restored))
            }
            Ok((_, warnings)) if warnings.iter().all(|warning| is_injured(warning)) => None,
            Err(problem) if is_injured(&problem.detail) => None,
            other => violated(
                "complete checkpoints can be restored",
                &format!("checkpoint {}: {:?}", new.number, other.map(|(_, warnings)| warnings)),
            ),
        };
    }

    /// Damages an object, or removes it. Returns whether only one bit has changed.
    pub fn injure(&mut self, key: &str, rng: &mut Rng) -> bool {
        self.injured = Some(key.to_owned());
        let bytes = self.objects.remove(key).expect("the object exists");
        let length = usize::try_from(rng.below(bytes.len() as u64)).expect("small");
        let (wrong, is_flipped) = match rng.below(5) {
            0 => return false,
            1 => (bytes.slice(..length), false),
            2 => {
                let mut zeroed = bytes.to_vec();
                zeroed[length..].iter_mut().take(200).for_each(|byte| *byte = 0);
                (zeroed.into(), false)
            }
            _ => (flip(&bytes, rng), true),
        };
        self.objects.insert(key.to_owned(), wrong);
        is_flipped
    }

    /// Runs a job without faults, and notes the keys that it reads.
    fn read_only<T>(&mut self, job: ArchiveJob<T>, keys: &mut BTreeSet<String>) -> Result<T, ArchiveProblem> {
        finish(job, Now::default(), |_, operation| {
            match &operation {
                StoreOperation::Get { key, .. } => _ = keys.insert(key.clone()),
                StoreOperation::List { .. } => {}
                other => violated("a read-only restore writes nothing", &format!("{other:?}")),
            }
            self.apply(operation)
        })
    }

    fn plan(
        &mut self,
        order: RestoreOrder,
        keys: &mut BTreeSet<String>,
    ) -> Result<RestorePlan, ArchiveProblem> {
        self.read_only(jobs::plan(ARCHIVE_CONFIG, order, 0), keys)
    }

    /// Returns the warnings too.
    pub fn restore(
        &mut self,
        order: RestoreOrder,
        keys: &mut BTreeSet<String>,
    ) -> Result<(RestoredCluster, Vec<String>), ArchiveProblem> {
        let plan = self.plan(order, keys)?;
        let genesis = plan.genesis(founders(1, 1), 1).expect("valid founders");
        let disk = FaultyDisk::new();
        let ops =
            self.read_only(jobs::download(ARCHIVE_CONFIG, genesis.clone(), NodeId(1), disk.clone()), keys)?;
        let mut restored = RestoredCluster::new(genesis);
        restored.add_replicas(&disk, &ops);
        Ok((restored, plan.warnings))
    }
}

fn flip(bytes: &Bytes, rng: &mut Rng) -> Bytes {
    let mut wrong = bytes.to_vec();
    let at = usize::try_from(rng.below(bytes.len().max(1) as u64)).expect("small");
    wrong.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << rng.below(8));
    wrong.into()
}
