//! The replicas that Kafka clients see. hcube places the real ones itself.

use hcube_api::Problem;
use hcube_core::ids::NodeId;
use hcube_metadata::Placement;

use crate::service::topics::declared_replicas::parse_factor;

/// The problem that clients get as `INVALID_REPLICA_ASSIGNMENT`.
pub(super) fn invalid_assignment(detail: impl Into<String>) -> Problem {
    Problem::invalid(detail.into()).with("setting", "assignment")
}

/// The common length of lists of brokers.
pub(super) fn factor_of<'l>(lists: impl IntoIterator<Item = &'l Vec<i32>>) -> Result<u8, Problem> {
    let mut lengths = lists.into_iter().map(Vec::len);
    match lengths.next() {
        Some(first @ 1..) if lengths.all(|length| length == first) => parse_factor(first),
        _ => Err(invalid_assignment("give all partitions the same number of replicas, and at least one")),
    }
}

/// The real replicas, cut off or repeated to the declared number. Monitors take the first one for the preferred leader.
pub(super) fn listed(placement: &Placement, leader: NodeId, declared: Option<u8>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = placement.replicas().map(|replica| replica.node).collect();
    nodes.sort_by_key(|node| *node != leader);
    match declared {
        Some(factor) => nodes.into_iter().cycle().take(factor.into()).collect(),
        None => nodes,
    }
}
