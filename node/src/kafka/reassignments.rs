//! Kafka's reassignments. Clients see the partitions of moving slots, and can change the declared replication factor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hcube_api::Problem;
use hcube_core::feature;
use hcube_core::ids::NodeId;
use hcube_core::topic::slot_of;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{Placement, StoredSettings, Topic};
use kacrab_protocol::generated::{
    AlterPartitionReassignmentsRequestData, AlterPartitionReassignmentsResponseData, ErrorCode,
    ListPartitionReassignmentsRequestData, ListPartitionReassignmentsResponseData,
    OngoingPartitionReassignment, OngoingTopicReassignment, ReassignablePartitionResponse, ReassignableTopic,
    ReassignableTopicResponse,
};

use super::cluster::{is_broker, listed_replicas};
use super::error::{self, KafkaError};
use super::names::{existing_partition, parse_name};
use super::replicas::{self, invalid_assignment};
use super::request::KafkaContext;
use crate::service::access::caller::Caller;
use crate::service::broker::BrokerClient;
use crate::service::error::needs_level;
use crate::service::limits::response_memory::PARTITION_BYTES;
use crate::service::topics::declared_replicas;

/// All partitions of a topic succeed or fail together.
pub(super) async fn alter(
    context: KafkaContext,
    request: AlterPartitionReassignmentsRequestData,
) -> AlterPartitionReassignmentsResponseData {
    let may_change = request.allow_replication_factor_change;
    let response =
        AlterPartitionReassignmentsResponseData::default().with_allow_replication_factor_change(may_change);
    let mut broker = context.broker.clone();
    // As in Kafka, a user needs a right on the cluster and none on the topic. A token needs the right to change the topic.
    if broker.caller.is_user() {
        if let Err(problem) = broker.authorize(AccessAction::Alter, Resource::Cluster) {
            return response
                .with_error_code(error::code(&problem))
                .with_error_message(error::message(&problem));
        }
        broker.caller = Arc::new(Caller::administrator());
    }
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let refusal = reassign(&context, &broker, &topic, may_change).await.err();
        let result = ReassignablePartitionResponse::default()
            .with_error_code(
                refusal.as_ref().map_or(error::NONE, |refusal| refusal.code(error::settings_code)),
            )
            .with_error_message(refusal.as_ref().and_then(KafkaError::message));
        let partitions =
            topic.partitions.iter().map(|one| result.clone().with_partition_index(one.partition_index));
        topics.push(
            ReassignableTopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name),
        );
    }
    response.with_error_message(None).with_responses(topics)
}

async fn reassign(
    context: &KafkaContext,
    broker: &BrokerClient,
    wanted: &ReassignableTopic,
    may_change_factor: bool,
) -> Result<(), KafkaError> {
    let name = parse_name(&wanted.name)?;
    let (topic, _) = broker.topic_with_settings(&name, AccessAction::AlterConfigs).await?;
    let mut lists = BTreeMap::new();
    for partition in &wanted.partitions {
        let index = usize::from(existing_partition(&topic, partition.partition_index)?);
        let Some(ids) = &partition.replicas else {
            let detail = "only hcube moves replicas, and clients cannot cancel that";
            return Err(KafkaError::exactly(ErrorCode::NoReassignmentInProgress, detail));
        };
        if let Some(id) = ids.iter().find(|id| !is_broker(context, **id)) {
            return Err(invalid_assignment(format!("there is no broker {id}")).into());
        }
        lists.insert(index, ids);
    }
    let listed = listed_replicas(context, &topic).await;
    if lists.iter().all(|(index, ids)| listed[*index] == **ids) {
        return Ok(());
    }
    let factor = replicas::factor_of(lists.values().copied())?;
    if listed.iter().all(|ids| ids.len() == usize::from(factor)) {
        let detail =
            "hcube places replicas and leaders itself; a reassignment can only change the replication factor";
        return Err(invalid_assignment(detail).into());
    }
    if !may_change_factor {
        let detail = format!("the request forbids changing the replication factor to {factor}");
        return Err(KafkaError::exactly(ErrorCode::InvalidReplicationFactor, detail));
    }
    if lists.len() < listed.len() {
        let detail = format!("a topic has one replication factor; name all {} partitions", listed.len());
        return Err(invalid_assignment(detail).into());
    }
    if broker.handle.meta().feature_level < feature::COMPACTION {
        return Err(needs_level("a replication factor", feature::COMPACTION).into());
    }
    let declare = |_: &Topic, mut settings: StoredSettings| {
        declared_replicas::declare(&mut settings.annotations, factor);
        Ok::<_, Problem>(settings)
    };
    broker.update_topic(&name, 0, declare).await?;
    context.audit::<()>("AlterPartitionReassignments", &wanted.name, Ok(()));
    Ok(())
}

pub(super) async fn list(
    context: KafkaContext,
    request: ListPartitionReassignmentsRequestData,
) -> ListPartitionReassignmentsResponseData {
    let mut response = ListPartitionReassignmentsResponseData::default();
    if let Err(problem) = context.broker.authorize(AccessAction::Describe, Resource::Cluster) {
        return response.with_error_code(error::code(&problem)).with_error_message(error::message(&problem));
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
                .with_error_code(error::code(&problem))
                .with_error_message(error::message(&problem));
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
    use hcube_metadata::Replica;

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
