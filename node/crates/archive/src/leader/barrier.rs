//! Finds the *tips*: the last entries of all shards at one instant.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::archive::{RoundAnswer, RoundStep, ShardTip};

use crate::tasks::TaskIo;
use crate::work::step;

const TIMEOUT_MS: u64 = 1_000;
/// After this time, a peer releases itself.
const LIMIT_MS: u64 = 200;
/// The limit after a failed round, for peers that are far apart.
const RETRY_LIMIT_MS: u64 = 500;

type LedTips = BTreeMap<ShardId, (NodeId, ShardTip)>;

pub(super) struct BarrierResult {
    pub tips: LedTips,
    /// Whether all their peers were paused at the same time.
    pub is_intact: bool,
    /// Milliseconds since 1970.
    pub time_ms: u64,
}

/// Collects tips until there are `enough`, or all peers have responded.
async fn collect(io: &TaskIo, nodes: &BTreeSet<NodeId>, request: &RoundStep, enough: usize) -> LedTips {
    let mut answers: FuturesUnordered<_> =
        nodes.iter().map(async |node| (*node, step(io, *node, request.clone(), TIMEOUT_MS).await)).collect();
    let mut all = LedTips::new();
    while all.len() < enough
        && let Some((node, answer)) = answers.next().await
    {
        // The round continues without a peer that has not responded.
        let Some(RoundAnswer::Tips(tips)) = answer else { continue };
        for tip in tips {
            if all.get(&tip.shard).is_none_or(|(_, other)| other.term < tip.term) {
                all.insert(tip.shard, (node, tip));
            }
        }
    }
    all
}

pub(super) async fn barrier(io: &TaskIo, round: u64, is_retry: bool) -> BarrierResult {
    let meta = io.meta();
    let shards = meta.shards().count();
    // A survey pauses nothing. So no peer waits for one that is down, or for a shard without a leader.
    let surveyed =
        collect(io, &meta.present().map(|member| member.node).collect(), &RoundStep::Survey, shards).await;
    let nodes: BTreeSet<_> = surveyed.values().map(|(node, _)| *node).collect();
    let limit_ms = match is_retry {
        _ if surveyed.len() < shards => 0,
        true => RETRY_LIMIT_MS,
        false => LIMIT_MS,
    };
    let tips = collect(io, &nodes, &RoundStep::Barrier { round, limit_ms }, usize::MAX).await;
    let releases =
        join_all(nodes.iter().map(|node| step(io, *node, RoundStep::Release { round }, TIMEOUT_MS))).await;
    let is_intact =
        releases.iter().all(|answer| matches!(answer, Some(RoundAnswer::Released { is_intact: true, .. })));
    // The leader of the metadata knows the clocks of its voters.
    let own =
        nodes.iter().position(|node| tips.get(&ShardId::META).is_some_and(|(leader, _)| leader == node));
    let time_ms = match own.and_then(|at| releases[at].as_ref()) {
        Some(RoundAnswer::Released { time_ms: Some(time_ms), .. }) => *time_ms,
        _ => io.now().wall_ms,
    };
    BarrierResult { tips, is_intact, time_ms }
}
