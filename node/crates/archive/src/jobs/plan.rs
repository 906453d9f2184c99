//! The first step of a restore: choosing the checkpoint, and the new metadata.
//!
//! The metadata gets the *draft* of a checkpoint, with the manifests to download. It is the same for all founders.

use std::sync::Arc;

use hcube_core::feature;
use hcube_core::ids::ClusterId;
use hcube_core::meta::Founder;
use hcube_core::topic::{KAFKA_GROUPS, Name};
use hcube_metadata::archive::{
    ArchiveCause, ArchiveLocation, ArchiveSettings, ArchiveState, RestorePoint, RestoreSource,
};
use hcube_metadata::tiering::Tiering;
use hcube_metadata::{GenesisError, Meta, genesis};

use super::selection::{RestoreSelector, SelectedShards};
use super::takeover;
use crate::checkpoint::{Checkpoint, Takeover};
use crate::head::ChainHead;
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// The old hypercube has not used so many terms and indexes since its last checkpoint. Leases and transactions are named by them.
const INDEX_GAP: u64 = 1 << 32;
/// How far the clock that has chosen the time of a restore may be ahead.
const SKEW_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOrder {
    /// The ID of the new hypercube.
    pub cluster: ClusterId,
    /// Takes the last restore point at or before this time, in milliseconds since 1970.
    pub at_ms: Option<u64>,
    pub mode: RestoreMode,
    /// Repeats the plan with this [`RestorePlan::pin`].
    pub pinned: Option<u64>,
    /// Whether a takeover believes at once that the old hypercube is gone.
    pub skips_wait: bool,
    /// Whether it continues without what is damaged. The plan then reads all records.
    pub accepts_loss: bool,
    /// A takeover with it leaves the history in the archive.
    pub local_retention_ms: Option<u64>,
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
    /// The damage that the restore goes around, and what that costs.
    pub warnings: Vec<String>,
    cluster: ClusterId,
    /// With only the chosen topics.
    archived: Meta,
    state: ArchiveState,
}

impl RestorePlan {
    /// The first metadata of the new hypercube. It names the checkpoint for [`download`](super::download()).
    ///
    /// # Errors
    /// If the founders or the replication factor are invalid.
    pub fn genesis(&self, founders: Vec<Founder>, replication: u8) -> Result<Meta, GenesisError> {
        let mut meta = genesis(self.cluster, founders, self.slots, replication)?;
        meta.restore(&self.archived);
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
    if let Some(pin) = order.pinned.filter(|pin| pin + 1 != head.next_number()) {
        return Err(bucket.damaged(&Checkpoint::key(pin), "is missing"));
    }
    let mut selected = SelectedShards::default();
    let (chosen, later) = head.choose(bucket, order.at_ms).await?;
    if let Some(damage) = later {
        if !order.accepts_loss {
            return Err(damage
                .cause
                .with(format!("{damage}; choose a time from `hcube archive list {}`", bucket.url())));
        }
        selected.warnings.push(format!("{damage}, so checkpoint {} is restored", chosen.number));
    }
    if let (RestoreMode::Takeover(settings), None) = (&order.mode, order.pinned) {
        settings.check()?;
        takeover::check_time(&head, order.at_ms)?;
        bucket.probe(async |_| Ok(())).await?;
    }
    let selector = RestoreSelector { bucket, head: &head, chosen: &chosen, accepts_loss: order.accepts_loss };
    let mut archived = match select(&selector, &order.mode, &mut selected).await {
        Ok(archived) => archived,
        Err(problem) => return Err(ChainHead::or_expired(bucket, chosen.number, problem).await),
    };
    if let Some(local_retention_ms) = order.local_retention_ms {
        let level = bucket.io.config.feature_level;
        if level < feature::TIERING
            || !matches!(order.mode, RestoreMode::Takeover(_))
            || !Tiering::RETENTIONS_MS.contains(&local_retention_ms)
        {
            return Err(ArchiveCause::Invalid.with(format!(
                "a local retention needs a takeover, 1s to 3650d, and feature level {}",
                feature::TIERING
            )));
        }
        archived.feature_level = archived.feature_level.max(feature::TIERING);
    }
    if matches!(order.mode, RestoreMode::Takeover(_))
        && order.pinned.is_none()
        && !order.skips_wait
        && !head.is_closed
    {
        takeover::watch(bucket, &head).await?;
    }
    Ok(RestorePlan {
        slots: archived.slots,
        point: chosen.point(),
        pin: head.next_number() - 1,
        bytes: chosen.summary().bytes,
        warnings: std::mem::take(&mut selected.warnings),
        cluster: order.cluster,
        archived,
        state: first_state(order, &head, &chosen, selected),
    })
}

/// Returns the metadata with the chosen topics.
async fn select(
    selector: &RestoreSelector<'_>,
    mode: &RestoreMode,
    selected: &mut SelectedShards,
) -> Result<Meta> {
    let mut meta = selector.metadata(selected).await?;
    if let RestoreMode::ReadOnly { topics, .. } = mode
        && !topics.is_empty()
    {
        if let Some(name) = topics.iter().find(|name| meta.topic(name).is_none()) {
            return Err(ArchiveCause::Invalid.with(format!(
                "the restore point has no topic {name}; check its name, or choose a time at which it existed"
            )));
        }
        meta = meta.with_topics(|topic| topics.contains(&topic.name) || topic.name.as_str() == KAFKA_GROUPS);
    }
    selector.slots(&meta, selected).await?;
    if !selected.gaps.rewound.is_empty() {
        if selector.bucket.io.config.feature_level < feature::LOSSES {
            return Err(ArchiveCause::Invalid.with(format!(
                "a restore without the state of a slot needs feature level {}",
                feature::LOSSES
            )));
        }
        meta.feature_level = meta.feature_level.max(feature::LOSSES);
    }
    selected.open_ends.iter().for_each(|topic| meta.allow_holes(*topic));
    Ok(meta)
}

fn first_state(
    order: &RestoreOrder,
    head: &ChainHead,
    chosen: &Checkpoint,
    selected: SelectedShards,
) -> ArchiveState {
    let mut draft = head.newest.followed_by(RestorePoint { number: head.next_number(), id: 0, time_ms: 0 });
    draft.cluster = order.cluster;
    draft.index_max += INDEX_GAP;
    draft.is_retention_paused = order.at_ms.is_some() || chosen.is_retention_paused;
    draft.is_floor_paused |= draft.is_retention_paused;
    draft.shards = selected.entries;
    draft.rules = selected.rules;
    draft.to_cut.clear();
    draft.local_retention_ms = order.local_retention_ms;
    draft.gaps = Some(selected.gaps).filter(|gaps| !gaps.shards.is_empty());
    let point = chosen.point();
    let location = order.mode.location().clone();
    let mut state = ArchiveState {
        source: Some(RestoreSource { location, point, checkpoint: point, first_index: draft.index_max }),
        is_retention_paused: draft.is_retention_paused,
        ..ArchiveState::default()
    };
    if let RestoreMode::Takeover(settings) = &order.mode {
        draft.interval_ms = settings.interval_ms;
        draft.schedule_ms = (settings.interval_ms, settings.window_ms);
        draft.takeovers.push(Takeover { checkpoint: draft.point(), restored: point, at_ms: order.at_ms });
        state.settings = Some(settings.clone());
        state.number = draft.number;
        // No earlier hypercube of the chain has had this index.
        state.tiering = order.local_retention_ms.map(|ms| Tiering::new(draft.index_max, ms));
        state.is_floor_paused = draft.is_floor_paused;
    }
    ArchiveState { checkpoint: draft.encode(), ..state }
}
