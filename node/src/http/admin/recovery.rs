//! `unsafe-recover`: slots that lost most of their voters continue with the most recent surviving replica. Records that only
//! the lost disks had are lost permanently.

mod metadata;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;
use hcube_api::admin::{Recovered, UnsafeRecover};
use hcube_api::{Code, Problem, json};
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::tree::CollectTree as _;
use hcube_metadata::rebalancer::lacks_majority;
use hcube_metadata::{Change, Meta, Placement};
use hcube_protocol::request::SlotStatus;
use http::StatusCode;

use super::members::AdminService;
use crate::http::body::Response;
use crate::http::response;
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::cluster::description::loss_body;

/// Concurrent recoveries of slots.
const CONCURRENCY: usize = 16;

/// The slots of each surviving node, or `None` if it did not respond.
type SurvivorStatuses = BTreeMap<NodeId, Option<Vec<SlotStatus>>>;

impl AdminService<'_> {
    /// `POST /v1/unsafe-recover`
    pub async fn recover(&self, body: &[u8]) -> Result<Response, Problem> {
        let request: UnsafeRecover = json::from_slice(body)?;
        request.check()?;
        self.check_cluster(request.cluster_id)?;
        if request.metadata {
            return self.recover_metadata(request).await;
        }
        let view = self.broker.view();
        let lost = request.lost.iter().copied().collect();
        check_lost(&view, &lost)?;
        let stuck = stuck_shards(&view.meta, &lost);
        let statuses = self.survivor_statuses(&view.meta, &stuck).await;
        let mut changes = Vec::new();
        for (shard, placement) in stuck {
            changes.extend(recovery_of(&view.meta, shard, placement, &statuses)?);
        }
        let shards: BTreeSet<ShardId> = changes.iter().map(|(shard, _)| *shard).collect_tree();
        let recover = |(shard, change): (ShardId, Change)| async move {
            tracing::warn!(%shard, ?change, "unsafe recovery: the slot continues without its majority");
            self.change(change).await.map_err(explain_metadata)
        };
        let mut results =
            futures_util::stream::iter(changes.into_iter().map(recover)).buffer_unordered(CONCURRENCY);
        let mut refusal = None;
        while let Some(result) = results.next().await {
            refusal = result.err().or(refusal);
        }
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        let since = view.meta.epoch;
        let new_losses = |meta: &Meta| meta.losses.iter().filter(|loss| loss.epoch > since).count();
        self.broker.wait_applied(|meta| new_losses(meta) >= shards.len()).await;
        let meta = self.broker.handle.meta();
        let losses = meta.losses.iter().filter(|loss| loss.epoch > since && shards.contains(&loss.shard));
        let body = Recovered {
            cluster_id: meta.cluster,
            losses: losses.map(loss_body).collect(),
            without_majority: self.plan_cache.plan(&meta).await?.rebalance().without_majority,
        };
        Ok(response::json(StatusCode::OK, &body))
    }

    /// Collects the status of all nodes that may have a replica of these shards.
    async fn survivor_statuses(&self, meta: &Meta, stuck: &[(ShardId, &Placement)]) -> SurvivorStatuses {
        let nodes: BTreeSet<NodeId> =
            stuck.iter().flat_map(|(_, placement)| survivors(meta, placement)).collect();
        self.broker.slot_statuses(nodes).await
    }
}

/// Checks that the nodes were replaced, so that their disks can never return. The replicas of nodes that are only down could
/// come back and elect a leader of their own.
fn check_lost(view: &ClusterView, lost: &BTreeSet<NodeId>) -> Result<(), Problem> {
    for node in lost {
        let problem = |code, detail: &str| {
            Err(Problem::new(code, format!("node {node} {detail}")).with("node_id", node.0))
        };
        let meta = &view.meta;
        if meta.is_gone(*node) {
            continue;
        }
        if !meta.members.contains_key(node) {
            return problem(Code::UnknownNode, "was never a member: check the list of members");
        }
        if *node == view.status.node || view.status.links.contains(node) {
            return problem(Code::StillAlive, "is up, so it is not lost");
        }
        return problem(
            Code::NotLost,
            "is still a member, so its disk may come back: start it again. If its disk is lost, replace the node with an \
             empty peer at the same vertex first",
        );
    }
    Ok(())
}

/// The slots that may have lost their majority, and whose lost nodes are all in `lost`.
fn stuck_shards<'m>(meta: &'m Meta, lost: &BTreeSet<NodeId>) -> Vec<(ShardId, &'m Placement)> {
    let is_covered = |placement: &Placement| {
        let nodes = placement.all().map(|replica| replica.node);
        let gone: BTreeSet<NodeId> = nodes.filter(|node| meta.is_lost(*node)).collect_tree();
        !gone.is_empty() && gone.is_subset(lost)
    };
    // A recovery that has started continues, unless its survivor was lost too.
    let is_recovering = |p: &Placement| {
        let has_survivor = p.voting_nodes().any(|node| !meta.is_lost(node));
        !p.settled && p.forced_version == p.version && has_survivor
    };
    meta.shards()
        .filter(|(shard, _)| *shard != ShardId::META)
        .filter(|(_, p)| is_covered(p) && !is_recovering(p) && (lacks_majority(meta, p) || !p.settled))
        .collect()
}

fn survivors(meta: &Meta, placement: &Placement) -> BTreeSet<NodeId> {
    let is_present = |node: &NodeId| meta.members.contains_key(node) && !meta.is_lost(*node);
    placement.all().map(|replica| replica.node).filter(is_present).collect()
}

/// The change that recovers a shard. `None` if the shard can still elect a leader.
fn recovery_of(
    meta: &Meta,
    shard: ShardId,
    placement: &Placement,
    statuses: &SurvivorStatuses,
) -> Result<Option<(ShardId, Change)>, Problem> {
    let (mut copies, mut silent) = (Vec::new(), Vec::new());
    for node in survivors(meta, placement) {
        match statuses.get(&node).and_then(Option::as_ref) {
            Some(hosted) => {
                let copy =
                    hosted.iter().find(|status| Some(status.slot) == shard.slot() && status.in_configuration);
                copies.extend(copy.map(|copy| (node, copy)));
            }
            None => silent.push(node),
        }
    }
    // A replica that is not stranded can still become leader.
    if copies.iter().any(|(_, copy)| copy.leads || !copy.lost_majority) {
        return Ok(None);
    }
    if let Some(node) = silent.first() {
        let detail = format!(
            "node {node} did not respond, and may have the most recent replica of {shard}: start it. If its disk is lost too, \
             replace the node and add it to the list of lost nodes"
        );
        return Err(Problem::new(Code::SurvivorUnreachable, detail).with("node_id", node.0));
    }
    let survivor = copies.iter().max_by_key(|(_, copy)| copy.last).map(|(node, _)| *node);
    Ok(Some((shard, Change::Recover { shard, version: placement.version, survivor })))
}

/// Explains that the metadata needs a leader to recover slots.
fn explain_metadata(mut problem: Problem) -> Problem {
    if problem.code == Code::NoLeader {
        problem.detail = format!(
            "{}; recovering a slot needs a leader of the metadata. If most of its voters are lost, recover the metadata \
             first: `hcube cluster unsafe-recover --metadata`",
            problem.detail
        )
        .into();
    }
    problem
}
