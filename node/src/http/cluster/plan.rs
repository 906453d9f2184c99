//! Previews the moves for another number of peers or replicas.

use std::collections::{BTreeMap, BTreeSet};

use hcube_api::cluster::{Plan, PlanQuery, PlannedMove};
use hcube_api::label::Label;
use hcube_api::{Code, Problem};
use hcube_core::ids::{NodeId, Slot, Vertex};
use hcube_core::tree::CollectTree as _;
use hcube_metadata::cube::Cube;
use hcube_metadata::placement::Move;
use hcube_metadata::rebalancer::{PlacementPreview, moved_slots};
use http::StatusCode;

use crate::http::body::Response;
use crate::http::response;
use crate::service::broker::BrokerClient;
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::cluster::plan_cache::PlanCache;

/// `GET /v1/cluster/plan`
pub(in crate::http) async fn plan(
    plan_cache: &PlanCache,
    broker: &BrokerClient,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let query = PlanQuery::parse(query.unwrap_or_default())?;
    let lock = plan_cache.lock_preview(broker.timeout_ms).await?;
    let view = broker.view();
    let planned = planned_cube(&view, query)?;
    let preview = plan_cache.preview(&view.meta, query, &lock).await?;
    let bytes = slot_bytes(broker, &view, &moved_slots(&preview.moves)).await;
    drop(lock);
    let body = plan_body(&view, planned, query, &preview, &bytes);
    let mut response = response::json(StatusCode::OK, &body);
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    Ok(response)
}

/// The hypercube with the planned number of peers.
///
/// # Errors
/// `too-few-peers` if the corresponding drains would be refused for this reason.
fn planned_cube(view: &ClusterView, query: PlanQuery) -> Result<Cube, Problem> {
    let current = view.meta.cube();
    let peers = query.peers.unwrap_or(current.peers());
    let replication = query.replication.unwrap_or(view.meta.replication);
    if peers < current.peers() && peers < u16::from(replication) {
        let detail =
            format!("{peers} peers cannot hold {replication} replicas: plan with a lower replication too");
        return Err(Problem::new(Code::TooFewPeers, detail).with("replication", replication));
    }
    Cube::new(peers).map_err(|error| Problem::invalid(error.to_string()))
}

/// The sizes of slots, as their replicas report them.
async fn slot_bytes(broker: &BrokerClient, view: &ClusterView, slots: &[Slot]) -> BTreeMap<Slot, u64> {
    let placements = slots.iter().filter_map(|slot| view.meta.placement_of((*slot).into()));
    let nodes = placements.flat_map(|placement| placement.voting_nodes());
    let nodes: BTreeSet<NodeId> = nodes.filter(|node| view.meta.members.contains_key(node)).collect_tree();
    let mut bytes = BTreeMap::<Slot, u64>::new();
    for hosted in broker.slot_statuses(nodes).await.into_values().flatten() {
        for status in hosted {
            // A replica that lags behind is smaller, so the largest size counts.
            let largest = bytes.entry(status.slot).or_default();
            *largest = status.bytes.max(*largest);
        }
    }
    bytes
}

fn plan_body(
    view: &ClusterView,
    planned: Cube,
    query: PlanQuery,
    preview: &PlacementPreview,
    bytes: &BTreeMap<Slot, u64>,
) -> Plan {
    let current = view.meta.cube();
    let digits = |dimension: u32| u8::try_from(dimension).unwrap_or(u8::MAX);
    // Labels of moves and edges may belong to either hypercube, so they have the digits of the larger one.
    let (dimension, wide) =
        (digits(planned.dimension()), digits(planned.dimension().max(current.dimension())));
    let label = |vertex: Vertex| Label::new(vertex, wide);
    let members = preview.members.iter().chain(view.meta.lost.values());
    let vertices: BTreeMap<NodeId, Vertex> =
        members.map(|member| (member.node, member.vertex)).collect_tree();
    let label_of = |node: &NodeId| vertices.get(node).map(|vertex| label(*vertex));
    let moves: Vec<PlannedMove> = preview
        .moves
        .iter()
        .map(|Move { slot, add, remove, leader }| PlannedMove {
            slot: *slot,
            add: add.iter().filter_map(label_of).collect(),
            remove: remove.iter().filter_map(label_of).collect(),
            leader: leader.as_ref().and_then(label_of),
            bytes: copied_bytes(add.len(), bytes.get(slot).copied()),
        })
        .collect();
    let edge = |(high, low): &(Vertex, Vertex)| [label(*low), label(*high)];
    let (before, after): (BTreeSet<_>, BTreeSet<_>) = (current.edges().collect(), planned.edges().collect());
    Plan {
        epoch: view.meta.epoch,
        peers: planned.peers(),
        replication: query.replication.unwrap_or(view.meta.replication),
        dimension,
        labels: planned.vertices().map(|vertex| Label::new(vertex, dimension)).collect(),
        edges_added: after.difference(&before).map(edge).collect(),
        edges_removed: before.difference(&after).map(edge).collect(),
        bytes_total: moves.iter().filter_map(|step| step.bytes).sum(),
        moves,
        metadata_voters: preview.target.metadata.iter().filter_map(label_of).collect(),
    }
}

/// The bytes that a move copies. A move that adds no replica copies nothing, whatever the size of the slot.
fn copied_bytes(added: usize, bytes: Option<u64>) -> Option<u64> {
    let copies = u64::try_from(added).unwrap_or(u64::MAX);
    if added == 0 { Some(0) } else { bytes.map(|bytes| bytes.saturating_mul(copies)) }
}
