//! Lists, describes and deletes groups.

use hcube_coordinator::assignor::{PartitionSet, by_topic};
use hcube_coordinator::error::GroupError;
use hcube_coordinator::request::{GroupRequest, GroupView, MemberRef, MemberView};
use hcube_metadata::Meta;
use hcube_metadata::access::AccessAction;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kacrab_protocol::generated::{
    ConsumerGroupDescribeRequestData, ConsumerGroupDescribeResponseData, DeletableGroupResult,
    DeleteGroupsRequestData, DeleteGroupsResponseData, DescribeGroupsRequestData, DescribeGroupsResponseData,
    ErrorCode, ListGroupsRequestData, ListGroupsResponseData, ListedGroup,
    consumer_group_describe_response as consumer,
};

use super::{call, code, outcome};
use crate::kafka::error::code_or;
use crate::kafka::names::uuid;
use crate::kafka::operations;
use crate::kafka::request::KafkaContext;
use crate::service::kafka_groups::CoordinatorError;

/// Tools send the request to each broker that they see, so a peer lists the groups that it coordinates. Behind one address, it lists all.
pub(in crate::kafka) async fn list(
    context: KafkaContext,
    request: ListGroupsRequestData,
) -> ListGroupsResponseData {
    let response = ListGroupsResponseData::default();
    let Ok(groups) = context.broker.list_kafka_groups(context.shared_address.is_none(), false).await else {
        let temporary = ErrorCode::CoordinatorLoadInProgress;
        let refusal = context.broker.memory.check().err();
        return response
            .with_error_code(refusal.map_or(temporary.into(), |problem| code_or(&problem, temporary)));
    };
    let is_wanted = |filter: &[KafkaString], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.as_str().eq_ignore_ascii_case(value))
    };
    let groups = groups.into_iter().filter_map(|(name, group)| {
        let kind = if group.is_consumer { "consumer" } else { "classic" };
        (is_wanted(&request.states_filter, &group.state) && is_wanted(&request.types_filter, kind)).then(
            || {
                ListedGroup::default()
                    .with_group_id(name.into())
                    .with_protocol_type(group.protocol_type.into())
                    .with_group_state(group.state.into())
                    .with_group_type(KafkaString::from_static(kind))
            },
        )
    });
    response.with_groups(groups.collect())
}

/// A group of the other kind does not exist.
async fn find(
    context: &KafkaContext,
    group: &KafkaString,
    is_consumer: bool,
) -> Result<GroupView, CoordinatorError> {
    let found = call(context, group, MemberRef::default(), GroupRequest::Describe).await?.into_groups().pop();
    Ok(found.filter(|group| group.is_consumer == is_consumer).ok_or(GroupError::UnknownGroup)?)
}

pub(in crate::kafka) async fn describe_classic(
    context: KafkaContext,
    request: DescribeGroupsRequestData,
    version: i16,
) -> DescribeGroupsResponseData {
    let describe_member = |member: MemberView| {
        let (metadata, assignment) = member.classic.unwrap_or_default();
        DescribedGroupMember::default()
            .with_member_id(member.id.into())
            .with_group_instance_id(member.info.instance.map(Into::into))
            .with_client_id(member.info.client.into())
            .with_client_host(format!("/{}", member.info.host).into())
            .with_member_metadata(metadata)
            .with_member_assignment(assignment)
    };
    let mut groups = Vec::with_capacity(request.groups.len());
    for name in request.groups {
        let operations = operations::of_group(&context, &name, request.include_authorized_operations);
        let described = DescribedGroup::default().with_authorized_operations(operations);
        let described = match find(&context, &name, false).await {
            Ok(group) => described
                .with_group_state(group.state.into())
                .with_protocol_type(group.protocol_type.into())
                .with_protocol_data(group.protocol.into())
                .with_members(group.members.into_iter().map(describe_member).collect()),
            // Since version 6, this is an error.
            Err(error @ CoordinatorError::Group(GroupError::UnknownGroup)) => described
                .with_group_state(KafkaString::from_static("Dead"))
                .with_error_code(if version < 6 { ErrorCode::None.into() } else { code(&error) }),
            Err(error) => described.with_error_code(code(&error)),
        };
        groups.push(described.with_group_id(name));
    }
    DescribeGroupsResponseData::default().with_groups(groups)
}

pub(in crate::kafka) async fn describe_consumer(
    context: KafkaContext,
    request: ConsumerGroupDescribeRequestData,
) -> ConsumerGroupDescribeResponseData {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    let meta = context.broker.handle.meta();
    for name in request.group_ids {
        let operations = operations::of_group(&context, &name, request.include_authorized_operations);
        let described = consumer::DescribedGroup::default().with_authorized_operations(operations);
        let described = match find(&context, &name, true).await {
            Ok(group) if has_hidden_topics(&context, &meta, &group) => {
                described.with_error_code(ErrorCode::TopicAuthorizationFailed.into())
            }
            Ok(group) => described
                .with_group_state(group.state.into())
                .with_group_epoch(group.generation)
                .with_assignment_epoch(group.generation)
                .with_assignor_name(group.protocol.into())
                .with_members(
                    group.members.into_iter().map(|member| consumer_member(&meta, member)).collect(),
                ),
            Err(error) => {
                described.with_error_code(code(&error)).with_error_message(Some(error.to_string().into()))
            }
        };
        groups.push(described.with_group_id(name));
    }
    ConsumerGroupDescribeResponseData::default().with_groups(groups)
}

/// Users share their groups, so a group may have topics that one of them must not see.
fn has_hidden_topics(context: &KafkaContext, meta: &Meta, group: &GroupView) -> bool {
    let caller = &context.broker.caller;
    let partitions = group.members.iter().flat_map(|member| member.assigned.iter().chain(&member.target));
    let mut topics = partitions.filter_map(|(topic, _)| meta.topic_by_id(*topic));
    caller.is_user() && topics.any(|topic| caller.check(meta, AccessAction::Describe, &topic.name).is_err())
}

fn consumer_member(meta: &Meta, member: MemberView) -> consumer::Member {
    let assignment = |partitions: &PartitionSet| {
        let topics = by_topic(partitions).into_iter().filter_map(|(topic, partitions)| {
            let name = meta.topic_by_id(topic)?.name.to_string().into();
            let topic = consumer::TopicPartitions::default().with_topic_id(uuid(topic)).with_topic_name(name);
            Some(topic.with_partitions(partitions))
        });
        consumer::Assignment::default().with_topic_partitions(topics.collect())
    };
    consumer::Member::default()
        .with_member_id(member.id.into())
        .with_instance_id(member.info.instance.map(Into::into))
        .with_rack_id(member.info.rack.map(Into::into))
        .with_member_epoch(member.epoch)
        .with_client_id(member.info.client.into())
        .with_client_host(format!("/{}", member.info.host).into())
        .with_subscribed_topic_names(member.subscription.names.into_iter().map(Into::into).collect())
        .with_subscribed_topic_regex(member.subscription.pattern.map(Into::into))
        .with_assignment(assignment(&member.assigned))
        .with_target_assignment(assignment(&member.target))
        .with_member_type(member.classic.is_none().into())
}

pub(in crate::kafka) async fn delete(
    context: KafkaContext,
    request: DeleteGroupsRequestData,
) -> DeleteGroupsResponseData {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group in request.groups_names {
        let deleted = call(&context, &group, MemberRef::default(), GroupRequest::Delete).await;
        results.push(DeletableGroupResult::default().with_group_id(group).with_error_code(outcome(&deleted)));
    }
    DeleteGroupsResponseData::default().with_results(results)
}
