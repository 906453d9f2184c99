//! Finds offsets, and deletes the records before an offset.

use std::sync::Arc;

use futures_util::StreamExt as _;
use hcube_api::Problem;
use hcube_core::topic::Name;
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use hcube_protocol::Request as BrokerRequest;
use hcube_protocol::request::{StartPosition, ask};
use hcube_protocol::transaction::Isolation;
use kacrab_protocol::generated::{
    DeleteRecordsPartitionResult, DeleteRecordsRequestData, DeleteRecordsResponseData,
    DeleteRecordsTopicResult, ErrorCode, ListOffsetsPartition, ListOffsetsPartitionResponse,
    ListOffsetsRequestData, ListOffsetsResponseData, ListOffsetsTopicResponse,
};

use super::error::{self, KafkaError};
use super::names::{existing_partition, parse_name, partition_number};
use super::request::KafkaContext;
use super::transactions;
use crate::service::broker::topic_ref;
use crate::service::reads::reader::partitions::read_concurrency;
use crate::service::reads::reader::time_search::TimeTarget;
use crate::service::reads::reader::{ReadLimits, TopicReader};
use crate::service::topics::topic_settings::is_exempt_from_compact_rules;

/// Partitions that are looked up at the same time.
const CONCURRENCY: usize = 32;

/// Positions that have a negative number instead of a time.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const GREATEST_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

pub(super) async fn list(context: KafkaContext, request: ListOffsetsRequestData) -> ListOffsetsResponseData {
    let context = &context;
    let isolation = transactions::isolation(&context.broker, request.isolation_level);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let name = &parse_name(&topic.name);
        let meta = context.broker.handle.meta();
        // A search by time reads records.
        let searches = topic.partitions.iter().any(|wanted| !matches!(wanted.timestamp, LATEST | EARLIEST));
        let known = name.as_ref().ok().and_then(|name| meta.topic(name)).filter(|_| searches);
        let concurrency = known.map_or(CONCURRENCY, |topic| read_concurrency(&meta.typed_settings(topic.id)));
        let lookups = topic.partitions.into_iter().map(|partition| async move {
            let found = match name {
                Ok(name) => find(context, name, &partition, isolation).await,
                Err(problem) => Err(problem.clone().into()),
            };
            let response = ListOffsetsPartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_leader_epoch(-1);
            match found {
                Ok((offset, timestamp)) => response.with_offset(offset).with_timestamp(timestamp),
                Err(error) => {
                    response.with_error_code(error.code(error::read_code)).with_offset(-1).with_timestamp(-1)
                }
            }
        });
        let partitions = futures_util::stream::iter(lookups).buffered(concurrency).collect().await;
        topics.push(ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    ListOffsetsResponseData::default().with_topics(topics)
}

/// The offset and the time of a position. Both are -1 if no record is that new.
async fn find(
    context: &KafkaContext,
    name: &Name,
    wanted: &ListOffsetsPartition,
    isolation: Isolation,
) -> Result<(i64, i64), KafkaError> {
    if wanted.timestamp < LATEST_TIERED {
        let detail = format!("there is no position {}", wanted.timestamp);
        return Err(KafkaError::exactly(ErrorCode::UnsupportedVersion, detail));
    }
    let partition = partition_number(wanted.partition_index)?;
    let lookup = |topic: Arc<Topic>| async move {
        let reader = TopicReader { isolation, ..TopicReader::at_leader(&context.broker, &topic) };
        let offset = async |from| {
            let chunk = reader.read_stored(partition, from, ReadLimits::OFFSETS).await?;
            Ok((chunk.from.cast_signed(), -1))
        };
        let tiers = async || {
            let request = ask::Describe { topic: topic_ref(&topic), partition };
            let is_tiered = context.broker.handle.meta().archive.tiering.is_some();
            Ok::<_, Problem>(if is_tiered {
                context.broker.request(request).await?.answer.tiers
            } else {
                None
            })
        };
        let target = match wanted.timestamp {
            LATEST => return offset(StartPosition::Latest).await,
            EARLIEST => return offset(StartPosition::Earliest).await,
            EARLIEST_LOCAL => {
                let (earliest, _) = offset(StartPosition::Earliest).await?;
                return Ok((
                    tiers().await?.map_or(0, |tiers| tiers.local_start).cast_signed().max(earliest),
                    -1,
                ));
            }
            GREATEST_TIMESTAMP => TimeTarget::Greatest,
            LATEST_TIERED => {
                return Ok((tiers().await?.map_or(0, |tiers| tiers.tiered_end).cast_signed() - 1, -1));
            }
            from_ms => TimeTarget::From(from_ms),
        };
        let found = reader.find_time(partition, target).await?;
        Ok(found.map_or((-1, -1), |found| (found.offset.cast_signed(), found.timestamp_ms)))
    };
    Ok(context.broker.with_topic(name, AccessAction::DescribeOffsets, lookup).await?)
}

pub(super) async fn delete_records(
    context: KafkaContext,
    request: DeleteRecordsRequestData,
) -> DeleteRecordsResponseData {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let deleted = match parse_name(&topic.name) {
                Ok(name) => delete_before(&context, &name, partition.partition_index, partition.offset).await,
                Err(problem) => Err(problem.into()),
            };
            context.audit("DeleteRecords", &topic.name, deleted.as_ref().map(drop));
            let result =
                DeleteRecordsPartitionResult::default().with_partition_index(partition.partition_index);
            partitions.push(match deleted {
                Ok(low_watermark) => result.with_low_watermark(low_watermark),
                Err(refusal) => result.with_error_code(refusal.code(error::code)).with_low_watermark(-1),
            });
        }
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }
    DeleteRecordsResponseData::default().with_topics(topics)
}

/// Deletes the records before an offset. -1 stands for all.
async fn delete_before(
    context: &KafkaContext,
    name: &Name,
    index: i32,
    offset: i64,
) -> Result<i64, KafkaError> {
    let from =
        if offset == LATEST { StartPosition::Latest } else { StartPosition::Offset(offset.cast_unsigned()) };
    let delete = |topic: Arc<Topic>| async move {
        let partition = existing_partition(&topic, index)?;
        let meta = context.broker.handle.meta();
        let settings = meta.typed_settings(topic.id);
        if settings.compacts && !settings.deletes && !is_exempt_from_compact_rules(&meta, name) {
            let detail = format!("topic {name} has cleanup.policy=compact; add delete to it first");
            return Ok(Err(KafkaError::exactly(ErrorCode::PolicyViolation, detail)));
        }
        let isolation = transactions::isolation(&context.broker, 0);
        let reader = TopicReader { isolation, ..TopicReader::at_leader(&context.broker, &topic) };
        let chunk = reader.read_stored(partition, from, ReadLimits::OFFSETS).await?;
        let before = chunk.from;
        if before > chunk.log_start {
            let request = BrokerRequest::DeleteRecords { topic: topic_ref(&topic), partition, before };
            context.broker.request(request).await?;
        }
        Ok(Ok(before.cast_signed()))
    };
    context.broker.with_topic(name, AccessAction::Delete, delete).await?
}
