//! Lists the partitions of moving slots as Kafka's reassignments.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::access::{AccessAction, Resource};
use hcube_core::ids::NodeId;
use hcube_core::meta::Placement;
use hcube_core::topic::slot_of;
use kacrab_protocol::generated::{
    ListPartitionReassignmentsRequestData, ListPartitionReassignmentsResponseData,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::request::KafkaContext;
use crate::service::limits::response_memory::PARTITION_BYTES;

pub(super) async fn list(
    context: KafkaContext,
    request: ListPartitionReassignmentsRequestData,
) -> ListPartitionReassignmentsResponseData {
    let mut response = ListPartitionReassignmentsResponseData::default();
    if let Err(problem) = context.broker.authorize(AccessAction::Describe, Resource::Cluster) {
        return response
            .with_error_code(super::error::code(&problem))
            .with_error_message(super::error::message(&problem));
    }
    // Such a client sees a single broker.
    if context.shared_address.is_some() {
        return response;
    }
    let mut named: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics.iter().flatten() {
        named.entry(topic.name.as_str()).or_default().extend(&topic.partition_indexes);
    }
    let meta = context.broker.handle.meta();
    let id_of = |node| meta.members.get(&node).map(|member| member.vertex.0.into());
    for topic in meta.topics() {
        if context.broker.caller.check(&meta, AccessAction::Describe, &topic.name).is_err() {
            continue;
        }
        let named = named.get(topic.name.as_str());
        let is_wanted = |partition: &u16| {
            request.topics.is_none() || named.is_some_and(|named| named.contains(&i32::from(*partition)))
        };
        let moving = (0..topic.partitions).filter(is_wanted).filter_map(|partition| {
            let placement = meta.placement_of(slot_of(&topic.name, partition, meta.slots).into())?;
            Some(reassignment(placement, id_of)?.with_partition_index(partition.into()))
        });
        let moving: Vec<_> = moving.collect();
        if let Err(problem) = context.broker.memory.add(PARTITION_BYTES * moving.len()) {
            return response
                .with_topics(Vec::new())
                .with_error_code(super::error::code(&problem))
                .with_error_message(super::error::message(&problem));
        }
        if !moving.is_empty() {
            response.topics.push(
                OngoingTopicReassignment::default()
                    .with_name(topic.name.to_string().into())
                    .with_partitions(moving),
            );
        }
    }
    response
}

/// `None` unless a broker gains or loses a replica.
fn reassignment(
    placement: &Placement,
    id_of: impl Fn(NodeId) -> Option<i32>,
) -> Option<OngoingPartitionReassignment> {
    if placement.settled {
        return None;
    }
    let desired: BTreeSet<i32> = placement.replicas().filter_map(|replica| id_of(replica.node)).collect();
    let all: BTreeSet<i32> = placement.all().filter_map(|replica| id_of(replica.node)).collect();
    let new = placement.voters.iter().filter(|voter| !placement.previous_voters.contains(voter));
    let adding: Vec<i32> = new.filter_map(|voter| id_of(voter.node)).collect();
    (!adding.is_empty() || all != desired).then(|| {
        OngoingPartitionReassignment::default()
            .with_adding_replicas(adding)
            .with_removing_replicas(all.difference(&desired).copied().collect())
            .with_replicas(all.into_iter().collect())
    })
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::ReplicaId;
    use hcube_core::meta::Replica;

    use super::*;

    #[test]
    fn a_move_adds_one_broker_and_removes_another() {
        let on = |nodes: &[u8]| {
            nodes.iter().map(|n| Replica { id: ReplicaId((*n).into()), node: NodeId((*n).into()) }).collect()
        };
        let placement = Placement {
            voters: on(&[1, 2, 4]),
            previous_voters: on(&[1, 2, 3]),
            leaving: on(&[3]),
            ..Placement::default()
        };
        let id_of = |node: NodeId| i32::try_from(node.0).ok();
        let moving = reassignment(&placement, id_of).unwrap();
        assert_eq!(moving.replicas, [1, 2, 3, 4]);
        assert_eq!((moving.adding_replicas, moving.removing_replicas), (vec![4], vec![3]));
        assert!(reassignment(&Placement { settled: true, ..placement }, id_of).is_none());
    }
}
