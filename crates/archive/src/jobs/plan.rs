//! The first step of a restore: choosing the checkpoint, the takeover, and the new metadata.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use hcube_core::archive::{
    ArchiveCause, ArchiveLocation, ArchiveProblem, ArchiveSettings, ArchiveState, RestorePoint, RestoreSource,
};
use hcube_core::ids::ClusterId;
use hcube_core::meta::{Founder, GenesisError, Meta, genesis};
use hcube_core::topic::{KAFKA_GROUPS, Name};

use super::contents::{ArchivedSlot, LANES, metadata};
use crate::chain::{self, ChainHead};
use crate::checkpoint::{Checkpoint, Takeover};
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// The old hypercube has not used so many terms and indexes since its last checkpoint. Leases and transactions are named by them.
const INDEX_GAP: u64 = 1 << 32;
/// A hypercube that writes no checkpoint for this many intervals counts as gone.
const SILENT_INTERVALS: u64 = 3;
const WATCH_MS: u64 = 1_000;
/// How far the clock that has chosen the time of a restore may be ahead.
const SKEW_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOrder {
    /// The ID of the new hypercube.
    pub cluster: ClusterId,
    /// Takes the last restore point at or before this time, in milliseconds since 1970.
    pub at_ms: Option<u64>,
    pub mode: RestoreMode,
    /// Repeats the plan with this [`RestorePlan::pin`], and writes nothing.
    pub pinned: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreMode {
    /// The new hypercube continues the archive, and fences the old one.
    Takeover(ArchiveSettings),
    /// Writes nothing to the archive. Without topics, it restores all. Kafka's groups are always restored.
    ReadOnly { location: ArchiveLocation, topics: Vec<Name> },
}

impl RestoreMode {
    pub fn location(&self) -> &ArchiveLocation {
        match self {
            Self::Takeover(ArchiveSettings { location, .. }) | Self::ReadOnly { location, .. } => location,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    pub slots: u16,
    pub point: RestorePoint,
    /// The number of the newest checkpoint that the plan depends on.
    pub pin: u64,
    /// Size of the restore point with all topics.
    pub bytes: u64,
    cluster: ClusterId,
    archived: Meta,
    topics: Vec<Name>,
    state: ArchiveState,
}

impl RestorePlan {
    /// The first metadata of the new hypercube. It names the checkpoint for [`download`](super::download()).
    ///
    /// # Errors
    /// If the founders or the replication factor are invalid.
    pub fn genesis(&self, founders: Vec<Founder>, replication: u8) -> Result<Meta, GenesisError> {
        let mut meta = genesis(self.cluster, founders, self.slots, replication)?;
        meta.restore(&self.archived, |topic| {
            self.topics.is_empty() || self.topics.contains(&topic.name) || topic.name.as_str() == KAFKA_GROUPS
        });
        meta.archive = Arc::new(self.state.clone());
        Ok(meta)
    }
}

pub(super) async fn plan(bucket: &ArchiveBucket, order: &RestoreOrder) -> Result<RestorePlan> {
    if order.pinned.is_none() && order.at_ms.is_some_and(|at_ms| at_ms > bucket.io.now().wall_ms + SKEW_MS) {
        return Err(ArchiveCause::Invalid
            .with("the time to restore is in the future; check its time zone, or leave it out"));
    }
    let head = ChainHead::existing(bucket, order.pinned.unwrap_or(u64::MAX)).await?;
    if let Some(pin) = order.pinned.filter(|pin| *pin != head.newest.number) {
        return Err(head.damage.unwrap_or_else(|| bucket.damaged(&Checkpoint::key(pin), "is missing")));
    }
    let location = order.mode.location().clone();
    let mut state = ArchiveState::default();
    let (chosen, newest, source, topics) = match &order.mode {
        RestoreMode::ReadOnly { topics, .. } => {
            let chosen = head.choose(bucket, order.at_ms).await?;
            let first_index = head.newest.index_max + INDEX_GAP;
            let source =
                RestoreSource { location, point: chosen.point(), checkpoint: chosen.point(), first_index };
            (chosen, head.newest, source, topics.clone())
        }
        RestoreMode::Takeover(settings) => {
            settings.check()?;
            let (first, takeover) = take_over(bucket, order, settings, head).await?;
            state.settings = Some(settings.clone());
            state.checkpoint = first.encode();
            state.number = first.number;
            state.summary = first.summary();
            state.is_floor_paused = first.is_floor_paused;
            let source = RestoreSource {
                location,
                point: takeover.restored,
                checkpoint: first.point(),
                first_index: first.index_max,
            };
            (first.clone(), first, source, Vec::new())
        }
    };
    let archived = metadata(bucket, &chosen, &newest).await?;
    if let Some(name) = topics.iter().find(|name| archived.topic(name).is_none()) {
        return Err(ArchiveCause::Invalid.with(format!(
            "the restore point has no topic {name}; check its name, or choose a time at which it existed"
        )));
    }
    let point = source.point;
    state.source = Some(source);
    state.is_retention_paused = order.at_ms.is_some() || chosen.is_retention_paused;
    let bytes = chosen.summary().bytes;
    Ok(RestorePlan {
        slots: archived.slots,
        point,
        pin: newest.number,
        bytes,
        cluster: order.cluster,
        archived,
        topics,
        state,
    })
}

fn still_written(bucket: &ArchiveBucket) -> ArchiveProblem {
    ArchiveCause::StillWritten
        .with(format!("another hypercube still writes to {}; stop it, or restore read-only", bucket.url()))
}

/// Appends the first checkpoint of the new hypercube, or finds that of an earlier attempt.
async fn take_over(
    bucket: &ArchiveBucket,
    order: &RestoreOrder,
    settings: &ArchiveSettings,
    head: ChainHead,
) -> Result<(Checkpoint, Takeover)> {
    let RestoreOrder { cluster, at_ms, .. } = *order;
    let newest = &head.newest;
    if let Some(own) = newest
        .takeover()
        .filter(|own| newest.cluster == cluster && own.at_ms == at_ms && head.damage.is_none())
    {
        return Ok((head.newest, own));
    }
    if order.pinned.is_some() {
        return Err(ArchiveCause::Invalid.with(format!(
            "checkpoint {} is not the takeover of this restore; restore again",
            newest.number
        )));
    }
    // The takeovers at the end of the chain have never run, so a repetition discards nothing.
    let failed = newest
        .takeovers
        .iter()
        .rev()
        .zip(0..)
        .take_while(|(one, back)| one.checkpoint.number + back == newest.number)
        .count();
    if at_ms.is_some() && newest.takeovers.iter().rev().skip(failed).any(|earlier| earlier.at_ms == at_ms) {
        return Err(ArchiveCause::Invalid.with(
            "an earlier restore has used this time, and all that was written since would be discarded; leave the time out, or change it",
        ));
    }
    let chosen = head.choose(bucket, at_ms).await?;
    watch(bucket, &head).await?;
    // A restore that cannot even begin must not become the newest restore point.
    let meta = metadata(bucket, &chosen, newest).await?;
    let slots = stream::iter(meta.shards().skip(1))
        .map(|(shard, _)| ArchivedSlot::read(bucket, &chosen, shard, &meta).map_ok(drop));
    slots.buffer_unordered(LANES).try_collect::<()>().await?;
    bucket.probe(async |_| Ok(())).await?;

    let time_ms = bucket.io.now().wall_ms;
    let mut first =
        newest.followed_by(RestorePoint { number: head.next_number(), id: bucket.io.random(), time_ms });
    let takeover = Takeover { checkpoint: first.point(), restored: chosen.point(), at_ms };
    first.cluster = cluster;
    first.interval_ms = settings.interval_ms;
    first.schedule_ms = (settings.interval_ms, settings.window_ms);
    first.index_max += INDEX_GAP;
    first.is_retention_paused = at_ms.is_some() || chosen.is_retention_paused;
    first.is_floor_paused |= first.is_retention_paused;
    first.shards.clone_from(&chosen.shards);
    first.takeovers.push(takeover);
    first.complete();
    match chain::append(bucket, first.number, &first.encode()).await {
        Err(problem) if problem.cause == ArchiveCause::Fenced => Err(still_written(bucket)),
        result => result.map(|()| (first, takeover)),
    }
}

/// Fails if checkpoints still appear. The clocks may differ, so the wait only shrinks once the newest checkpoint is overdue.
async fn watch(bucket: &ArchiveBucket, head: &ChainHead) -> Result<()> {
    let io = &bucket.io;
    let silent_ms = SILENT_INTERVALS * head.newest.interval_ms;
    let wait_ms = (head.newest.time_ms + 2 * silent_ms).saturating_sub(io.now().wall_ms).min(silent_ms);
    let until_ms = io.now().mono_ms + wait_ms;
    io.mailbox().progress.waits_until_ms = Some(until_ms);
    while io.now().mono_ms < until_ms {
        io.sleep(WATCH_MS.min(until_ms - io.now().mono_ms)).await;
        if !chain::numbers(bucket, head.next_number()).await?.is_empty() {
            return Err(still_written(bucket));
        }
    }
    io.mailbox().progress.waits_until_ms = None;
    Ok(())
}
