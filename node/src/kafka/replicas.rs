//! The replicas that Kafka clients see. hcube places the real ones itself.
//!
//! A topic reports the replication factor that a client has declared. Tools such as Terraform would otherwise replace the topic.

use hcube_api::Problem;
use hcube_core::ids::{NodeId, TopicId};
use hcube_core::meta::settings::DECLARED_REPLICAS;
use hcube_core::meta::{Annotations, Meta, Placement};

/// Keeps the metadata of a partition small.
const FACTOR_MAX: u8 = 16;

/// # Errors
/// The problem that clients get as `INVALID_REPLICATION_FACTOR`.
pub(super) fn parse_factor(factor: impl TryInto<u8> + ToString) -> Result<u8, Problem> {
    let text = factor.to_string();
    factor.try_into().ok().filter(|factor| (1..=FACTOR_MAX).contains(factor)).ok_or_else(|| {
        Problem::invalid(format!("the replication factor is {text}; use 1 to {FACTOR_MAX}, or the default"))
            .with("setting", "replicas")
    })
}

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

pub(super) fn declare(annotations: &mut Annotations, factor: u8) {
    annotations.insert(DECLARED_REPLICAS.to_owned(), factor.to_string());
}

pub(super) fn declared(meta: &Meta, topic: TopicId) -> Option<u8> {
    meta.annotations(topic).get(DECLARED_REPLICAS)?.parse().ok()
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
