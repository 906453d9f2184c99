//! Serves consumers that use Kafka's newer group protocol, whose partitions the coordinator assigns.

use std::collections::BTreeMap;
use std::time::Duration;

use hcube_api::Problem;
use hcube_core::ids::TopicId;
use hcube_core::meta::Meta;
use hcube_core::topic::{KAFKA_GROUPS, Name};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::consumer_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member, TopicPartitions as DescribedPartitions,
};
use kacrab_protocol::generated::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kacrab_protocol::generated::{
    ConsumerGroupDescribeRequestData, ConsumerGroupDescribeResponseData, ConsumerGroupHeartbeatRequestData,
    ConsumerGroupHeartbeatResponseData, ErrorCode,
};
use regex_automata::meta::Regex;
use regex_automata::util::syntax;
use tokio::time::Instant;

use super::assignor::{Assignor, PartitionSet};
use super::consumers::{
    ConsumerInfo, ConsumerMember, Consumers, Heartbeat, HeartbeatResult, JOINING, TopicSubscription,
};
use super::error;
use super::groups::{code, find};
use super::membership::MEMBER_BYTES_MAX;
use super::names::{topic_id, uuid};
use super::request::KafkaContext;
use crate::service::caller::SUBSCRIBE;

/// Memory for the compiled pattern of a subscription.
const PATTERN_BYTES_MAX: usize = 256 << 10;
/// The kind of a member that uses this protocol.
const CONSUMER: i8 = 1;

/// The error code and message of a response.
type Refusal = (i16, String);

fn refuse(code: ErrorCode, message: &str) -> Refusal {
    (code.into(), message.to_owned())
}

pub(super) async fn heartbeat(
    context: KafkaContext,
    request: ConsumerGroupHeartbeatRequestData,
) -> ConsumerGroupHeartbeatResponseData {
    let response = ConsumerGroupHeartbeatResponseData::default();
    match try_heartbeat(&context, request).await {
        Ok((id, HeartbeatResult { epoch, interval, assignment })) => response
            .with_member_id(Some(id))
            .with_member_epoch(epoch)
            .with_heartbeat_interval_ms(i32::try_from(interval.as_millis()).unwrap_or(i32::MAX))
            .with_assignment(assignment.map(|partitions| {
                let topics = by_topic(partitions.into_iter()).into_iter().map(|(topic, partitions)| {
                    TopicPartitions::default().with_topic_id(uuid(topic)).with_partitions(partitions)
                });
                Box::new(Assignment::default().with_topic_partitions(topics.collect()))
            })),
        Err((code, message)) => response.with_error_code(code).with_error_message(Some(message.into())),
    }
}

fn by_topic(partitions: impl Iterator<Item = (TopicId, u16)>) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition.into());
    }
    topics
}

async fn try_heartbeat(
    context: &KafkaContext,
    request: ConsumerGroupHeartbeatRequestData,
) -> Result<(KafkaString, HeartbeatResult), Refusal> {
    let failed = |problem: Problem| (code(&problem), problem.detail.to_string());
    let found = find(context, &request.group_id).await.map_err(failed)?;
    let epoch = request.member_epoch;
    // In the first version of the request, the coordinator chooses the ID.
    let id = if request.member_id.is_empty() && epoch == JOINING {
        uuid(TopicId(rand::random())).to_string().into()
    } else {
        request.member_id.clone()
    };
    let now = Instant::now();
    if epoch < JOINING {
        let left = found.group.lock().consumers.leave(now, id.as_str(), epoch);
        left.map_err(|error| refuse(error, "the consumer does not belong to the group"))?;
        found.save(id.as_str()).await.map_err(failed)?;
        return Ok((id, HeartbeatResult { epoch, interval: Duration::ZERO, assignment: None }));
    }
    let heartbeat = parse(context, request)?;
    let meta = context.broker.handle.meta();
    let result = {
        let mut group = found.group.lock();
        if group.classic.current_generation(now).is_some() {
            // The client waits, because they may have stopped already.
            let message = "the group has members with group.protocol=classic; stop them first";
            return Err(refuse(ErrorCode::CoordinatorLoadInProgress, message));
        }
        let search = |subscription: &TopicSubscription| search(context, &meta, subscription);
        group.consumers.heartbeat(now, id.as_str(), heartbeat, search).map_err(|error| {
            let message = match error {
                ErrorCode::UnreleasedInstanceId => "another consumer uses this group.instance.id",
                ErrorCode::GroupMaxSizeReached => "the group has too many consumers",
                _ => "the consumer has to join the group again",
            };
            refuse(error, message)
        })?
    };
    found.save(id.as_str()).await.map_err(failed)?;
    Ok((id, result))
}

fn parse(context: &KafkaContext, request: ConsumerGroupHeartbeatRequestData) -> Result<Heartbeat, Refusal> {
    let names = request.subscribed_topic_names;
    let texts =
        [&request.subscribed_topic_regex, &request.instance_id, &request.rack_id].into_iter().flatten();
    let texts = texts.chain(names.iter().flatten()).chain([&request.member_id]);
    if texts.map(|text| text.as_str().len()).sum::<usize>() > MEMBER_BYTES_MAX {
        return Err(refuse(ErrorCode::InvalidRequest, "the subscription is too large; use a pattern"));
    }
    let meta = context.broker.handle.meta();
    for name in names.iter().flatten() {
        let name: Name = name.as_str().parse().map_err(|_| {
            refuse(ErrorCode::InvalidTopicException, &format!("{:?} is no name of a topic", name.as_str()))
        })?;
        let allowed = context.broker.caller.check(&meta.access, SUBSCRIBE, meta.target_topic(&name));
        allowed.map_err(|problem| (error::code(&problem), problem.detail.to_string()))?;
    }
    let pattern = request.subscribed_topic_regex.map(|pattern| pattern.to_string());
    if let Some(pattern) = &pattern {
        compile(pattern).map_err(|reason| refuse(ErrorCode::InvalidRegularExpression, &reason))?;
    }
    let assignor = request.server_assignor.map(|name| {
        let unknown = || refuse(ErrorCode::UnsupportedAssignor, "the assignors are 'uniform' and 'range'");
        Assignor::from_name(name.as_str()).ok_or_else(unknown)
    });
    let owned = request.topic_partitions.map(|topics| {
        let of_topic =
            |topic: kacrab_protocol::generated::consumer_group_heartbeat_request::TopicPartitions| {
                let id = topic_id(topic.topic_id);
                topic
                    .partitions
                    .into_iter()
                    .filter_map(move |partition| Some((id, u16::try_from(partition).ok()?)))
            };
        topics.into_iter().flat_map(of_topic).collect()
    });
    Ok(Heartbeat {
        epoch: request.member_epoch,
        info: ConsumerInfo {
            instance: request.instance_id.map(|instance| instance.to_string()),
            client: context.client_id.clone(),
            host: context.client.to_string(),
            rack: request.rack_id.map(|rack| rack.to_string()),
        },
        names: names.map(|names| names.iter().map(ToString::to_string).collect()),
        pattern,
        assignor: assignor.transpose()?,
        owned,
        rebalance: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
    })
}

/// The pattern has to match a whole name.
fn compile(pattern: &str) -> Result<Regex, String> {
    let config = Regex::config().nfa_size_limit(Some(PATTERN_BYTES_MAX));
    let syntax = syntax::Config::new().unicode(false).utf8(false);
    let regex = Regex::builder().configure(config).syntax(syntax).build(&format!("^(?:{pattern})$"));
    regex.map_err(|error| match error.syntax_error() {
        Some(reason) => format!("the pattern {pattern:?} is invalid: {reason}"),
        None => format!("the pattern {pattern:?} is too complex"),
    })
}

/// The topics of a subscription that exist and that the client may read, with the numbers of their partitions.
fn search(context: &KafkaContext, meta: &Meta, subscription: &TopicSubscription) -> BTreeMap<TopicId, u16> {
    let named = subscription.names.iter().filter_map(|name| meta.topic(&name.parse().ok()?));
    let pattern = subscription.pattern.as_ref().and_then(|pattern| compile(pattern).ok());
    let matching = pattern.iter().flat_map(|pattern| {
        let names = meta.topics().filter(|topic| topic.name.as_str() != KAFKA_GROUPS);
        names.filter(|topic| pattern.is_match(topic.name.as_str()))
    });
    let may_read =
        |name| context.broker.caller.check(&meta.access, SUBSCRIBE, meta.target_topic(name)).is_ok();
    let topics = named.chain(matching).filter(|topic| may_read(&topic.name));
    topics.map(|topic| (topic.id, topic.partitions)).collect()
}

pub(super) async fn describe(
    context: KafkaContext,
    request: ConsumerGroupDescribeRequestData,
) -> ConsumerGroupDescribeResponseData {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    let meta = context.broker.handle.meta();
    for group in request.group_ids {
        let described = match find(&context, &group).await {
            Ok(found) => {
                let consumers = &mut found.group.lock().consumers;
                match consumers.current_epoch(Instant::now()) {
                    Some(_) => describe_group(consumers, &meta),
                    None => DescribedGroup::default()
                        .with_error_code(ErrorCode::GroupIdNotFound.into())
                        .with_error_message(Some(KafkaString::from_static(
                            "the group has no such consumers",
                        ))),
                }
            }
            Err(problem) => DescribedGroup::default()
                .with_error_code(code(&problem))
                .with_error_message(error::message(&problem)),
        };
        groups.push(described.with_group_id(group).with_authorized_operations(i32::MIN));
    }
    ConsumerGroupDescribeResponseData::default().with_groups(groups)
}

fn describe_group(consumers: &Consumers, meta: &Meta) -> DescribedGroup {
    let members = consumers.members.iter().map(|(id, member)| describe_member(id, member, meta));
    DescribedGroup::default()
        .with_group_state(KafkaString::from_static(consumers.phase().name()))
        .with_group_epoch(consumers.epoch)
        .with_assignment_epoch(consumers.epoch)
        .with_assignor_name(KafkaString::from_static(consumers.assignor.name()))
        .with_members(members.collect())
}

fn describe_member(id: &str, member: &ConsumerMember, meta: &Meta) -> Member {
    let assignment = |partitions: PartitionSet| {
        let topics = by_topic(partitions.into_iter()).into_iter().filter_map(|(topic, partitions)| {
            let name = meta.topic_by_id(topic)?.name.to_string().into();
            let topic = DescribedPartitions::default().with_topic_id(uuid(topic)).with_topic_name(name);
            Some(topic.with_partitions(partitions))
        });
        DescribedAssignment::default().with_topic_partitions(topics.collect())
    };
    Member::default()
        .with_member_id(id.to_owned().into())
        .with_instance_id(member.info.instance.clone().map(Into::into))
        .with_rack_id(member.info.rack.clone().map(Into::into))
        .with_member_epoch(member.epoch)
        .with_client_id(member.info.client.clone().into())
        .with_client_host(format!("/{}", member.info.host).into())
        .with_subscribed_topic_names(member.subscription.names.iter().cloned().map(Into::into).collect())
        .with_subscribed_topic_regex(member.subscription.pattern.clone().map(Into::into))
        .with_assignment(assignment(member.assigned.keys().copied().collect()))
        .with_target_assignment(assignment(member.target.clone()))
        .with_member_type(CONSUMER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let pattern = compile("orders-[a-z]+|audit").unwrap();
        let matches =
            ["orders-eu", "audit", "orders-", "audits", "my-orders-eu"].map(|name| pattern.is_match(name));
        assert_eq!(matches, [true, true, false, false, false]);
        assert!(compile("orders-(").unwrap_err().contains("invalid"));
        assert!(compile(r"(\w{1000}){1000}").unwrap_err().contains("too complex"));
    }
}
