//! The sizes of partitions, which Kafka's tools request as the content of a broker's directories.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use hcube_core::topic::slot_of;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::{Placement, Topic};
use hcube_protocol::request::ask;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    DescribeLogDirsPartition, DescribeLogDirsRequestData, DescribeLogDirsResponseData, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};

use super::request::KafkaContext;
use crate::service::broker::topic_ref;
use crate::service::limits::response_memory::PARTITION_BYTES;
use crate::service::reads::reader::partitions::CONCURRENCY;

/// Lists the partitions with a replica on this peer. Those without a leader are left out.
pub(super) async fn describe(
    context: KafkaContext,
    request: DescribeLogDirsRequestData,
) -> DescribeLogDirsResponseData {
    if let Err(problem) = context.broker.authorize(AccessAction::Describe, Resource::Cluster) {
        return DescribeLogDirsResponseData::default().with_error_code(super::error::code(&problem));
    }
    let mut named: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics.iter().flatten() {
        named.entry(topic.topic.as_str()).or_default().extend(&topic.partitions);
    }
    let meta = context.broker.handle.meta();
    let node = context.broker.handle.node();
    // The only broker behind a gateway has all partitions.
    let is_here = |placement: &Placement| {
        context.shared_address.is_some() || placement.replicas().any(|replica| replica.node == node)
    };
    let mut topics = Vec::new();
    for topic in meta.topics().cloned().collect::<Vec<_>>() {
        if context.broker.caller.check(&meta, AccessAction::Describe, &topic.name).is_err() {
            continue;
        }
        let mut partitions = Vec::new();
        for partition in 0..topic.partitions {
            let is_wanted = request.topics.is_none()
                || named.get(topic.name.as_str()).is_some_and(|it| it.contains(&partition.into()));
            if is_wanted
                && meta.placement_of(slot_of(&topic.name, partition, meta.slots).into()).is_some_and(is_here)
            {
                partitions.push(partition);
            }
        }
        if let Err(problem) = context.broker.memory.add(PARTITION_BYTES * partitions.len()) {
            return DescribeLogDirsResponseData::default().with_error_code(super::error::code(&problem));
        }
        let sizes = partitions.into_iter().map(|partition| size(&context, &topic, partition));
        let sizes: Vec<_> = stream::iter(sizes).buffered(CONCURRENCY).collect().await;
        if !sizes.is_empty() {
            let named = DescribeLogDirsTopic::default().with_name(topic.name.to_string().into());
            topics.push(named.with_partitions(sizes.into_iter().flatten().collect()));
        }
    }
    let mut directory = DescribeLogDirsResult::default().with_log_dir(KafkaString::from_static("/hcube"));
    let disk = context.broker.request(ask::NodeDisk { node }).await;
    if let Some(space) = disk.ok().and_then(|disk| disk.answer.space) {
        directory.total_bytes = space.total_bytes.cast_signed();
        directory.usable_bytes = space.free_bytes.cast_signed();
    }
    DescribeLogDirsResponseData::default().with_results(vec![directory.with_topics(topics)])
}

async fn size(context: &KafkaContext, topic: &Topic, partition: u16) -> Option<DescribeLogDirsPartition> {
    let reply = context.broker.request(ask::Describe { topic: topic_ref(topic), partition }).await;
    Some(
        DescribeLogDirsPartition::default()
            .with_partition_index(partition.into())
            .with_partition_size(reply.ok()?.answer.bytes.cast_signed()),
    )
}
