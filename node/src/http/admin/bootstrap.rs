//! The identity of this peer, and the bootstrap of a new hypercube.

use hcube_api::admin::{Bootstrap, Bootstrapped, PeerIdentity};
use hcube_api::archive::{RestoreReport, RestoreStage, StartRestore};
use hcube_api::{Code, Problem, json};
use hcube_core::ids::NodeId;
use hcube_metadata::Meta;
use http::StatusCode;

use crate::http::body::Response;
use crate::http::response;
use crate::service::Service;
use crate::service::cluster::ready;
use crate::service::error::shutting_down;
use crate::{BootstrapError, MembershipError, NodeStartError};

/// `GET /v1/identity`
pub(super) fn identity(service: &Service) -> PeerIdentity {
    let incarnation = service.node.incarnation();
    let ready = Some(ready::check(service).is_ok());
    let Some(handle) = service.node.handle() else {
        return PeerIdentity { incarnation, cluster_id: None, node_id: None, vertex: None, ready };
    };
    PeerIdentity {
        incarnation,
        cluster_id: Some(handle.cluster()),
        node_id: Some(handle.node()),
        vertex: Some(handle.status().vertex),
        ready,
    }
}

/// `POST /v1/bootstrap`
pub(super) async fn bootstrap(service: &Service, body: &[u8]) -> Result<Response, Problem> {
    let requested: Bootstrap = json::from_slice(body)?;
    requested.check()?;
    let created = service.node.handle().is_none();
    let params = crate::BootstrapParams {
        cluster: requested.cluster_id,
        founders: requested.founders.iter().cloned().map(Into::into).collect(),
        slots: requested.slots,
        replication: requested.replication,
    };
    let handle = service.node.bootstrap(params).await.map_err(|error| refusal(&error))?;
    if !matches_request(service.node.genesis().as_ref(), &handle.meta(), &requested) {
        let detail = "a hypercube with this ID exists already, with other founders or settings";
        return Err(Problem::new(Code::AlreadyBootstrapped, detail));
    }
    let node_ids = (1..).map(NodeId).take(requested.founders.len()).collect();
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(response::json(status, &Bootstrapped { cluster_id: handle.cluster(), node_ids, created }))
}

/// `POST /v1/restore`
pub(super) async fn restore(service: &Service, body: &[u8]) -> Result<Response, Problem> {
    let request: StartRestore = json::from_slice(body)?;
    request.check()?;
    super::archive::check_level(service.node.config().feature_level)?;
    let Bootstrap { cluster_id, founders, .. } = &request.bootstrap;
    let own = founders.iter().find(|founder| founder.incarnation == service.node.incarnation());
    if own.is_none_or(|own| own.vertex.0 != 0 && (request.finish || request.plan.is_none())) {
        return Err(Problem::invalid(
            "only founders restore, and only the first one makes the plan and finishes",
        ));
    }
    if let Some(report) = service.node.restore(request.clone()).await.map_err(|error| refusal(&error))? {
        return Ok(response::json(StatusCode::OK, &report));
    }
    let meta = service.node.joined().await.meta();
    if meta.cluster != *cluster_id {
        return Err(refusal(
            &MembershipError::OtherCluster { bound: meta.cluster, requested: *cluster_id }.into(),
        ));
    }
    let source =
        meta.archive.source.as_ref().filter(|source| source.location.url == request.selection.store.url);
    let source = source.ok_or_else(|| {
        Problem::new(Code::AlreadyBootstrapped, "this hypercube exists already; a restore needs a new one")
    })?;
    let mut report = RestoreReport::default();
    report.stage = RestoreStage::Finished;
    report.restore_point_ms = Some(source.point.time_ms);
    report.slots = Some(meta.slots);
    Ok(response::json(StatusCode::OK, &report))
}

/// Whether an existing hypercube was created by the same request. Its members and settings may have changed since. Addresses
/// are ignored.
///
/// A peer that joined later has no genesis, and therefore not the original replication factor and number of founders. It only
/// compares the founders' disks. Founders have the node IDs from 1 on, in the order of their vertices.
fn matches_request(genesis: Option<&Meta>, present: &Meta, requested: &Bootstrap) -> bool {
    let founders = || requested.founders.iter().map(|f| (NodeId(u64::from(f.vertex.0) + 1), f.incarnation));
    let disk = |meta: &Meta, node| meta.members.get(&node).map(|member| member.incarnation);
    match genesis {
        Some(genesis) => {
            genesis.slots == requested.slots
                && genesis.replication == requested.replication
                && genesis.members.len() == requested.founders.len()
                && founders().all(|(node, incarnation)| disk(genesis, node) == Some(incarnation))
        }
        None => {
            let was_member = |(node, incarnation)| {
                disk(present, node) == Some(incarnation) || present.retired.get(&incarnation) == Some(&node)
            };
            present.slots == requested.slots && founders().all(was_member)
        }
    }
}

fn refusal(error: &BootstrapError) -> Problem {
    let detail = error.to_string();
    match error {
        BootstrapError::Genesis(_) | BootstrapError::Membership(MembershipError::NotListed { .. }) => {
            Problem::invalid(detail)
        }
        BootstrapError::Membership(MembershipError::OtherCluster { .. }) => {
            Problem::new(Code::WrongCluster, detail)
        }
        BootstrapError::Start(NodeStartError::Ended) => shutting_down(),
        BootstrapError::Membership(_) | BootstrapError::Start(_) => {
            tracing::error!(%error, "bootstrap failed");
            Problem::new(Code::Internal, detail)
        }
    }
}
