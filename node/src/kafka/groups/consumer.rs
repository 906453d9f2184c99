//! The heartbeat of the group protocol `consumer`, which is also its request to join and to leave.

use std::time::Duration;

use hcube_coordinator::assignor::{Assignor, by_topic};
use hcube_coordinator::consumer::{ConsumerInfo, Heartbeat, HeartbeatResult, JOINING};
use hcube_coordinator::request::{GroupRequest, GroupResponse};
use hcube_coordinator::topics::compile;
use hcube_core::ids::TopicId;
use hcube_metadata::access::AccessAction;
use kacrab_protocol::generated::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kacrab_protocol::generated::{
    ConsumerGroupHeartbeatRequestData, ConsumerGroupHeartbeatResponseData, ErrorCode,
};

use super::{call, code, failure, member};
use crate::kafka::error::{self, KafkaError};
use crate::kafka::names::{parse_name, topic_id, uuid};
use crate::kafka::request::KafkaContext;

pub(in crate::kafka) async fn heartbeat(
    context: KafkaContext,
    request: ConsumerGroupHeartbeatRequestData,
) -> ConsumerGroupHeartbeatResponseData {
    let response = ConsumerGroupHeartbeatResponseData::default();
    // In the first version of the request, the coordinator chooses the ID.
    let id = if request.member_id.is_empty() && request.member_epoch == JOINING {
        uuid(TopicId(rand::random())).to_string().into()
    } else {
        request.member_id.clone()
    };
    let heartbeat = match parse(&context, &request) {
        Ok(heartbeat) => GroupRequest::ConsumerHeartbeat(heartbeat),
        Err(refusal) => {
            return response.with_error_code(refusal.code(error::code)).with_error_message(refusal.message());
        }
    };
    let sender = member(&id, request.instance_id.as_ref(), request.member_epoch);
    match call(&context, &request.group_id, sender, heartbeat).await {
        Ok(GroupResponse::Heartbeat(HeartbeatResult { epoch, interval, assignment })) => response
            .with_member_id(Some(id))
            .with_member_epoch(epoch)
            .with_heartbeat_interval_ms(i32::try_from(interval.as_millis()).unwrap_or(i32::MAX))
            .with_assignment(assignment.map(|partitions| {
                let topics = by_topic(&partitions).into_iter().map(|(topic, partitions)| {
                    TopicPartitions::default().with_topic_id(uuid(topic)).with_partitions(partitions)
                });
                Box::new(Assignment::default().with_topic_partitions(topics.collect()))
            })),
        other => {
            let error = failure(other);
            response.with_error_code(code(&error)).with_error_message(Some(error.to_string().into()))
        }
    }
}

fn parse(
    context: &KafkaContext,
    request: &ConsumerGroupHeartbeatRequestData,
) -> Result<Heartbeat, KafkaError> {
    let (meta, caller) = (context.broker.handle.meta(), &context.broker.caller);
    caller.kafka_group(&meta, request.group_id.as_str(), AccessAction::Read)?;
    for name in request.subscribed_topic_names.iter().flatten() {
        caller.check(&meta, AccessAction::Assign, &parse_name(name)?)?;
    }
    let pattern = request.subscribed_topic_regex.as_ref().map(ToString::to_string);
    if let Some(pattern) = &pattern {
        compile(pattern)
            .map_err(|reason| KafkaError::exactly(ErrorCode::InvalidRegularExpression, reason))?;
    }
    let assignor = request.server_assignor.as_ref().map(|name| {
        let unknown =
            || KafkaError::exactly(ErrorCode::UnsupportedAssignor, "the assignors are 'uniform' and 'range'");
        Assignor::from_name(name.as_str()).ok_or_else(unknown)
    });
    let owned = request.topic_partitions.iter().flatten().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter_map(|partition| u16::try_from(*partition).ok());
        partitions.map(|partition| (topic_id(topic.topic_id), partition))
    });
    Ok(Heartbeat {
        epoch: request.member_epoch,
        info: ConsumerInfo {
            instance: request.instance_id.as_ref().map(ToString::to_string),
            client: context.client_id.clone(),
            host: context.client.to_string(),
            rack: request.rack_id.as_ref().map(ToString::to_string),
        },
        identity: caller.group_caller(&meta.access).identity,
        names: request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(ToString::to_string).collect()),
        pattern,
        assignor: assignor.transpose()?,
        owned: request.topic_partitions.is_some().then(|| owned.collect()),
        rebalance: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        session: None,
    })
}
