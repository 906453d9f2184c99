//! The messages between archivers. New variants go to the end.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::archive::{ArchiveLocation, ArchiveProblem, ArchiveSettings};
use hcube_protocol::archive::{RoundAnswer, RoundStep};
use hcube_protocol::request::ask;
use serde::{Deserialize, Serialize};

use crate::checkpoint::ShardEntry;
use crate::manifest::{ObjectPart, ShardObjects, decode, encode};
use crate::tasks::{Result, TaskIo};

/// An upload in progress responds after this time, so that the leader notices a peer that is gone.
pub(crate) const POLL_MS: u64 = 1_000;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum WorkOrder {
    /// Checks that the peer can read an object.
    Probe { location: ArchiveLocation, key: String },
    /// Begins an upload, or waits for that of the same round.
    Upload(UploadOrder),
    /// The same, and replaces these objects. Needs [`hcube_core::feature::ARCHIVE_REPAIR`].
    Replace(UploadOrder, ShardObjects),
    /// The same with tiering. Needs [`hcube_core::feature::TIERING`].
    Tiered(UploadOrder, ShardObjects, TieredUpload),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TieredUpload {
    /// That of the tiering.
    pub id: u64,
    /// See [`Checkpoint::to_cut`](crate::Checkpoint).
    pub to_cut: BTreeSet<ShardId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UploadOrder {
    pub round: u64,
    pub settings: ArchiveSettings,
    /// Of the next checkpoint.
    pub number: u64,
    pub running_ms: u64,
    /// The shards begin at different times within this one. All at once would take the processors and the network from publishers.
    pub spread_ms: u64,
    /// With the manifests to continue.
    pub shards: BTreeMap<ShardId, Option<ObjectPart>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum WorkReport {
    Probed,
    Running,
    Uploaded(BTreeMap<ShardId, Result<UploadedShard>>),
    Failed(ArchiveProblem),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct UploadedShard {
    pub entry: ShardEntry,
    /// Why its copies do not match its state.
    pub gap: Option<ArchiveProblem>,
    pub pending_bytes: u64,
    /// 0 if the manifest is the same as before.
    pub state_bytes: u64,
}

/// `None` if the peer does not respond.
pub(crate) async fn step(io: &TaskIo, node: NodeId, step: RoundStep, timeout_ms: u64) -> Option<RoundAnswer> {
    io.request(ask::ArchiveRound { node, step }, timeout_ms).await.ok()
}

/// `None` if the peer does not respond.
pub(crate) async fn send(
    io: &TaskIo,
    node: NodeId,
    order: &WorkOrder,
    timeout_ms: u64,
) -> Option<WorkReport> {
    match step(io, node, RoundStep::Work(encode(order)), timeout_ms).await? {
        RoundAnswer::Worked(body) => decode(body),
        _ => None,
    }
}
