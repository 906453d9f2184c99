//! `unsafe-recover --metadata`: the metadata lost most of its voters and continues with the most recent surviving replica.
//! This needs no leader, but an answer from every surviving peer.

use std::collections::BTreeSet;

use hcube_api::admin::{Recovered, UnsafeRecover};
use hcube_api::cluster::DataLoss;
use hcube_api::{Code, Problem};
use hcube_broker::recovered_in_epoch;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::tree::CollectTree as _;
use hcube_metadata::Meta;
use hcube_protocol::recovery::{MetadataStatus, MetadataStatuses, RecoveryError, choose_survivor};
use hcube_protocol::request::ask;
use http::StatusCode;

use crate::http::admin::members::AdminService;
use crate::http::body::Response;
use crate::http::response;

impl AdminService<'_> {
    /// `POST /v1/unsafe-recover` with `metadata`.
    pub(super) async fn recover_metadata(&self, request: UnsafeRecover) -> Result<Response, Problem> {
        let lost: BTreeSet<NodeId> = request.lost.iter().copied().collect_tree();
        let meta = self.broker.handle.meta();
        check_known(&meta, &lost)?;
        if self.is_recovered(&request.lost) {
            return self.recovered_response(None).await;
        }
        let statuses = self.metadata_statuses(&meta, &lost).await;
        let best = match choose_survivor(&lost, &statuses) {
            Ok(best) => best,
            Err(refusal) => {
                // An earlier attempt may have succeeded, and this peer may not have applied it yet.
                let is_done = |meta: &Meta| recovered_in_epoch(meta, &request.lost).is_some();
                self.broker.wait_applied(is_done).await;
                let has_leader =
                    matches!(refusal, RecoveryError::HasLeader { .. } | RecoveryError::Electable(_));
                if has_leader && is_done(&self.broker.handle.meta()) {
                    return self.recovered_response(None).await;
                }
                return Err(problem(refusal));
            }
        };
        let status = statuses.get(&best).and_then(Option::as_ref);
        let Some(MetadataStatus { last, .. }) = status.cloned() else {
            return Err(problem(RecoveryError::Unreachable(best)));
        };
        tracing::warn!(
            survivor = %best, ?last, lost = ?request.lost,
            "unsafe recovery: the metadata continues without its majority"
        );
        let request = ask::ForceMetadata { node: best, lost: request.lost, last };
        let epoch = self.broker.request(request).await?.answer.epoch;
        self.broker.wait_applied(|meta| meta.epoch >= epoch).await;
        self.recovered_response(Some(DataLoss { slot: None, epoch, survivor: Some(best) })).await
    }

    /// Whether the metadata was already recovered without these nodes, and has a leader.
    fn is_recovered(&self, lost: &[NodeId]) -> bool {
        let view = self.broker.view();
        recovered_in_epoch(&view.meta, lost).is_some() && view.leader(ShardId::META).is_some()
    }

    /// Collects the state of the metadata from all surviving peers.
    async fn metadata_statuses(&self, meta: &Meta, lost: &BTreeSet<NodeId>) -> MetadataStatuses {
        let survivors = meta.present().map(|member| member.node).filter(|node| !lost.contains(node));
        self.broker.request_each(survivors.collect(), |node| ask::MetadataStatus { node }).await
    }

    async fn recovered_response(&self, loss: Option<DataLoss>) -> Result<Response, Problem> {
        let meta = self.broker.handle.meta();
        let body = Recovered {
            cluster_id: meta.cluster,
            losses: loss.into_iter().collect(),
            without_majority: self.plan_cache.plan(&meta).await?.rebalance().without_majority,
        };
        Ok(response::json(StatusCode::OK, &body))
    }
}

fn check_known(meta: &Meta, lost: &BTreeSet<NodeId>) -> Result<(), Problem> {
    let unknown = lost.iter().find(|node| !meta.members.contains_key(node) && !meta.is_gone(**node));
    match unknown.filter(|node| !meta.predates(**node)) {
        None => Ok(()),
        Some(node) => {
            let detail = format!("node {node} was never a member: check the list of members");
            Err(Problem::new(Code::UnknownNode, detail).with("node_id", node.0))
        }
    }
}

/// The problem of a refusal, with advice for the administrator.
fn problem(refusal: RecoveryError) -> Problem {
    let (code, node, advice) = match refusal {
        RecoveryError::StillAlive { node, .. } => {
            (Code::StillAlive, Some(node), "only list nodes whose disks are lost")
        }
        RecoveryError::HasLeader { leader, .. } => (
            Code::MetadataNotLost,
            Some(leader),
            "replace the lost nodes while the metadata has a leader. If that leader has just failed, retry in a few seconds",
        ),
        RecoveryError::Electable(node) => {
            (Code::MetadataNotLost, Some(node), "wait until it is elected, then replace the lost nodes")
        }
        RecoveryError::Unreachable(node) => (
            Code::SurvivorUnreachable,
            Some(node),
            "start it. If its disk is lost too, add it to the list of lost nodes. If it has just joined, send this request \
             to a peer that is connected to it",
        ),
        RecoveryError::NewerNonMember(node) => {
            (Code::SurvivorUnreachable, Some(node), "then add it again with an empty data directory")
        }
        RecoveryError::NoSurvivor => (Code::SurvivorUnreachable, None, "no replica of the metadata is left"),
    };
    let problem = Problem::new(code, format!("{refusal}: {advice}"));
    match node {
        Some(node) => problem.with("node_id", node.0),
        None => problem,
    }
}
