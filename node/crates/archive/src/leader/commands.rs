//! The commands of an administrator.

use futures_util::future::try_join_all;
use hcube_metadata::archive::{ArchiveCause, ArchiveChange, ArchiveSettings, ArchiveState, RestorePoint};
use hcube_protocol::archive::{ArchiveCommand, ArchiveOutcome};

use super::change::change;
use super::tiering::{check_not_only_copy, set_local_retention};
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::head::ChainHead;
use crate::notes::ChainNote;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::{Result, TaskIo};
use crate::work::{WorkOrder, WorkReport, send};

const TIMEOUT_MS: u64 = 20_000;
const PROBE_MS: u64 = 5_000;
const CLOSE_MS: u64 = 3_000;

pub(crate) async fn execute(io: &TaskIo, command: ArchiveCommand) -> ArchiveOutcome {
    let late = || {
        ArchiveCause::Unavailable
            .with("the store did not respond within 20 s; check the URL, the endpoint and the network")
    };
    io.timeout(TIMEOUT_MS, run(io, command)).await.ok_or_else(late)?
}

async fn run(io: &TaskIo, command: ArchiveCommand) -> ArchiveOutcome {
    let state = io.meta().archive.clone();
    match command {
        ArchiveCommand::Enable(settings) if state.settings.as_ref() == Some(&settings) => {}
        ArchiveCommand::Enable(settings) => enable(io, *settings).await?,
        ArchiveCommand::LocalRetention(local_retention_ms) => {
            set_local_retention(io, local_retention_ms).await?
        }
        ArchiveCommand::Disable => {
            check_not_only_copy(&state)?;
            change(io, ArchiveChange::Disable).await?;
            close(io, &state).await;
        }
        ArchiveCommand::Checkpoint if state.settings.is_none() => {
            return Err(
                ArchiveCause::Disabled.with("the hypercube has no archive; run `hcube archive enable URL`")
            );
        }
        ArchiveCommand::Checkpoint => {
            state.failure.clone().filter(|_| state.is_fenced()).map_or(Ok(()), Err)?;
            change(io, ArchiveChange::Request).await?;
            // The leadership was confirmed for the command, so only the next checkpoint can have been captured before it.
            return Ok(state.number + 2);
        }
        ArchiveCommand::Resume => {
            if let Some(settings) = state.settings.clone().filter(|_| state.is_fenced()) {
                let head = ChainHead::own(&ArchiveBucket::new(io, &settings.location), &io.meta()).await?;
                keep_tiering(io, &state, head.as_ref()).await?;
                change(io, beginning(io, state.version, settings, head.as_ref())).await?;
            }
            change(io, ArchiveChange::Resume).await?;
        }
    }
    Ok(io.meta().archive.number)
}

/// A resume must not forget that the archive has the only copy, even if the metadata has after its own recovery.
async fn keep_tiering(io: &TaskIo, state: &ArchiveState, head: Option<&ChainHead>) -> Result<()> {
    // The store seems empty, or a copy of this hypercube has continued the chain for longer than the window.
    let first = head.and_then(|head| head.numbers.first());
    let is_gone = state.summary.number > 0 && first.is_none_or(|first| *first > state.summary.number);
    match (state.tiering, head) {
        (Some(_), _) if is_gone => Err(ArchiveCause::Invalid.with(
            "the store no longer has the checkpoints of this hypercube, which had the only copy of old messages; check its volume or \
             bucket, and bring the objects back. To give the messages up, purge their topics and turn the local retention off",
        )),
        (None, Some(head)) => set_local_retention(io, head.newest.local_retention_ms).await,
        _ => Ok(()),
    }
}

/// Notes for a later takeover that no checkpoint follows. Without the note it only waits, so a store that is down prevents nothing.
async fn close(io: &TaskIo, state: &ArchiveState) {
    if let Some(settings) = state.settings.as_ref().filter(|_| !state.is_fenced() && state.summary.number > 0)
    {
        let note = ChainNote::Closed(state.number);
        let _optional = io.timeout(CLOSE_MS, note.write(&ArchiveBucket::new(io, &settings.location))).await;
    }
}

async fn enable(io: &TaskIo, settings: ArchiveSettings) -> Result<()> {
    settings.check()?;
    let before = io.meta().archive.clone();
    let bucket = ArchiveBucket::new(io, &settings.location);
    let mut head = None;
    let mut is_same = before.settings.as_ref().is_some_and(|before| before.location == settings.location);
    if !is_same {
        head = ChainHead::own(&bucket, &io.meta()).await?;
        bucket.probe(async |key| probe_peers(&bucket, key).await).await?;
        // Another endpoint or spelling of the URL may lead to the chain that the rounds are extending.
        let is_current = head.as_ref().is_some_and(|head| head.newest.number >= before.summary.number);
        if let Some(point) = before.summary.newest.filter(|_| is_current) {
            is_same = split_damage(chain::read_point(&bucket, point).await)?.is_ok();
        }
    }
    if !is_same {
        check_not_only_copy(&before)?;
    }
    let mut result = Ok(());
    let mut tried = None;
    loop {
        let state = io.meta().archive.clone();
        let version = state.version;
        if state.settings.as_ref() == Some(&settings) {
            return Ok(());
        } else if state.settings != before.settings {
            return Err(ArchiveCause::Unavailable.with("another command has changed the archive; try again"));
        } else if tried.replace(version) == Some(version) {
            return result;
        }
        // If a round changes the version first, the loop tries again.
        let settings = settings.clone();
        let next = if is_same {
            ArchiveChange::Configure { version, settings }
        } else {
            beginning(io, version, settings, head.as_ref())
        };
        result = change(io, next).await;
    }
}

/// Peers that are down check the store with their first upload.
async fn probe_peers(bucket: &ArchiveBucket, key: &str) -> Result<()> {
    let order = WorkOrder::Probe { location: (*bucket.location).clone(), key: key.to_owned() };
    let meta = bucket.io.meta();
    let probes =
        meta.present().map(async |member| match send(&bucket.io, member.node, &order, PROBE_MS).await {
            Some(WorkReport::Failed(problem)) => {
                Err(problem.cause.with(format!("node {}: {problem}", member.node)))
            }
            _ => Ok(()),
        });
    try_join_all(probes).await.map(drop)
}

/// Begins a chain, or continues one with its restore points. Its manifests may be those of a copy of this hypercube, so all
/// records are uploaded again, except the tiered ones.
fn beginning(
    io: &TaskIo,
    version: u64,
    settings: ArchiveSettings,
    head: Option<&ChainHead>,
) -> ArchiveChange {
    let meta = io.meta();
    let number = head.map_or(1, ChainHead::next_number);
    let point = RestorePoint { number, id: io.random(), time_ms: io.now().wall_ms };
    let mut first = head.map_or(&Checkpoint::default(), |head| &head.newest).followed_by(point);
    first.cluster = meta.cluster;
    first.feature_level = meta.feature_level;
    first.slots = meta.slots;
    first.interval_ms = settings.interval_ms;
    first.schedule_ms = (settings.interval_ms, settings.window_ms);
    let own = Checkpoint::last_of(&meta.archive).ok();
    // The store may have lost the checkpoint that raised the floor, after a sweep has acted on it.
    let is_same_store = meta.archive.settings.as_ref().is_some_and(|own| own.location == settings.location);
    let above_floor =
        first.floor.zip(first.newest).map_or(0..0, |(floor, newest)| floor.number + 1..newest.number + 1);
    let raised = own
        .as_ref()
        .and_then(|own| own.floor)
        .filter(|floor| is_same_store && above_floor.contains(&floor.number));
    first.floor = raised.or(first.floor);
    // The own manifests have the tiered records.
    first.shards = own.filter(|_| meta.archive.tiering.is_some()).map(|own| own.shards).unwrap_or_default();
    first.to_cut.clear();
    first.reset(&first.shards.keys().copied().collect(), true);
    first.local_retention_ms = meta.archive.local_retention_ms();
    ArchiveChange::Begin { version, settings, number, checkpoint: first.encode() }
}
