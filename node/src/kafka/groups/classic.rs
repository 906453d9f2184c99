//! The requests of the group protocol `classic`: join, sync, heartbeat and leave.

use std::time::Duration;

use hcube_coordinator::classic::{ClassicMember, OpaqueBytes, SESSION_MAX, SESSION_MIN};
use hcube_coordinator::request::{GroupRequest, GroupResponse, MemberRef};
use hcube_metadata::access::AccessAction;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    ErrorCode, HeartbeatRequestData, HeartbeatResponseData, JoinGroupRequestData, JoinGroupResponseData,
    JoinGroupResponseMember, LeaveGroupRequestData, LeaveGroupResponseData, MemberResponse,
    SyncGroupRequestData, SyncGroupResponseData,
};

use super::{call, code, failure, member, outcome};
use crate::kafka::request::KafkaContext;

/// From this version on, a member gets its ID before it joins. So a lost response leaves no member behind.
const ID_FIRST_VERSION: i16 = 4;

pub(in crate::kafka) async fn join(
    context: KafkaContext,
    request: JoinGroupRequestData,
    version: i16,
) -> JoinGroupResponseData {
    let is_new = request.member_id.is_empty();
    let id = if is_new {
        format!("{}-{:032x}", context.client_id, rand::random::<u128>()).into()
    } else {
        request.member_id.clone()
    };
    // The name of the protocol may only be null since version 7.
    let refused = JoinGroupResponseData::default()
        .with_generation_id(-1)
        .with_protocol_name((version < 7).then(KafkaString::default))
        .with_member_id(request.member_id);
    let millis = |ms| Duration::from_millis(u64::try_from(ms).unwrap_or_default());
    if !(SESSION_MIN..=SESSION_MAX).contains(&millis(request.session_timeout_ms)) {
        let denied = context.broker.kafka_group(request.group_id.as_str(), AccessAction::Read).err();
        return refused.with_error_code(
            denied.map_or(ErrorCode::InvalidSessionTimeout.into(), |problem| code(&problem.into())),
        );
    }
    let sender = member(&id, request.group_instance_id.as_ref(), -1);
    if is_new && version >= ID_FIRST_VERSION && sender.instance.is_none() {
        return match call(&context, &request.group_id, sender, GroupRequest::ReserveId).await {
            Ok(_) => refused.with_error_code(ErrorCode::MemberIdRequired.into()).with_member_id(id),
            Err(error) => refused.with_error_code(code(&error)),
        };
    }
    let protocols = request.protocols.into_iter();
    let member = ClassicMember {
        instance: sender.instance.clone(),
        session: millis(request.session_timeout_ms),
        // Clients of version 0 have one timeout for both.
        rebalance: millis(if version == 0 {
            request.session_timeout_ms
        } else {
            request.rebalance_timeout_ms
        }),
        protocols: protocols
            .map(|protocol| (protocol.name.to_string(), OpaqueBytes(protocol.metadata)))
            .collect(),
        client: context.client_id.clone(),
        host: context.client.to_string(),
        ..ClassicMember::default()
    };
    let join = GroupRequest::Join { is_new, protocol_type: request.protocol_type.to_string(), member };
    let joined = match call(&context, &request.group_id, sender, join).await {
        Ok(GroupResponse::Joined(joined)) => joined,
        other => return refused.with_error_code(code(&failure(other))),
    };
    let members = joined.members.into_iter().map(|(id, instance, metadata)| {
        let member = JoinGroupResponseMember::default().with_member_id(id.into());
        member.with_group_instance_id(instance.map(Into::into)).with_metadata(metadata)
    });
    JoinGroupResponseData::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(Some(joined.protocol_type.into()))
        .with_protocol_name(Some(joined.protocol.into()))
        .with_leader(joined.leader.into())
        .with_member_id(id)
        .with_members(members.collect())
}

pub(in crate::kafka) async fn sync(
    context: KafkaContext,
    request: SyncGroupRequestData,
) -> SyncGroupResponseData {
    let sender = member(&request.member_id, request.group_instance_id.as_ref(), request.generation_id);
    let assignments = request.assignments.into_iter().map(|one| (one.member_id.to_string(), one.assignment));
    let response = SyncGroupResponseData::default();
    let differs =
        |sent: &Option<KafkaString>, actual: &str| sent.as_ref().is_some_and(|sent| sent.as_str() != actual);
    match call(&context, &request.group_id, sender, GroupRequest::Sync(assignments.collect())).await {
        Ok(GroupResponse::Synced(synced))
            if differs(&request.protocol_type, &synced.protocol_type)
                || differs(&request.protocol_name, &synced.protocol) =>
        {
            response.with_error_code(ErrorCode::InconsistentGroupProtocol.into())
        }
        Ok(GroupResponse::Synced(synced)) => response
            .with_protocol_type(Some(synced.protocol_type.into()))
            .with_protocol_name(Some(synced.protocol.into()))
            .with_assignment(synced.assignment),
        other => response.with_error_code(code(&failure(other))),
    }
}

pub(in crate::kafka) async fn heartbeat(
    context: KafkaContext,
    request: HeartbeatRequestData,
) -> HeartbeatResponseData {
    let sender = member(&request.member_id, request.group_instance_id.as_ref(), request.generation_id);
    let result = call(&context, &request.group_id, sender, GroupRequest::ClassicHeartbeat).await;
    HeartbeatResponseData::default().with_error_code(outcome(&result))
}

pub(in crate::kafka) async fn leave(
    context: KafkaContext,
    request: LeaveGroupRequestData,
    version: i16,
) -> LeaveGroupResponseData {
    // Since version 3, a request names several members.
    let only = (version < 3).then(|| member(&request.member_id, None, -1));
    let members =
        request.members.iter().map(|one| member(&one.member_id, one.group_instance_id.as_ref(), -1));
    let leave = GroupRequest::Leave(members.chain(only).collect());
    let response = LeaveGroupResponseData::default();
    let mut codes = match call(&context, &request.group_id, MemberRef::default(), leave).await {
        Ok(GroupResponse::Left(results)) => {
            results.into_iter().map(|result| outcome(&result.map_err(Into::into)))
        }
        other => return response.with_error_code(code(&failure(other))),
    };
    let members = request.members.into_iter().zip(&mut codes).map(|(member, code)| {
        let response = MemberResponse::default().with_error_code(code);
        response.with_member_id(member.member_id).with_group_instance_id(member.group_instance_id)
    });
    response.with_members(members.collect()).with_error_code(codes.next().unwrap_or_default())
}
