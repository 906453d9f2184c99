//! Translates the requests for consumer groups into those of their coordinator.

pub(super) mod admin;
pub(super) mod classic;
pub(super) mod consumer;
pub(super) mod offsets;
pub(super) mod transactional;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use hcube_api::Code;
use hcube_api::keys::has_reason;
use hcube_coordinator::error::GroupError;
use hcube_coordinator::request::{GroupRequest, GroupResponse, MemberRef};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::ErrorCode;
use tokio::time::sleep;

use super::request::{ClientPresence, KafkaContext};
use crate::service::cluster::phase::closed;
use crate::service::kafka_groups::{CoordinatorError, action_of};
use crate::service::limits::response_memory::RESPONSE_TOO_LARGE;

/// How often a request is repeated while this peer is overloaded.
const RETRIES_MAX: u32 = 3;

/// Sends a request to the coordinator of a group, and repeats it until a rebalance has ended.
async fn call(
    context: &KafkaContext,
    group: &KafkaString,
    member: MemberRef,
    request: GroupRequest,
) -> Result<GroupResponse, CoordinatorError> {
    let mut call = context.broker.group_call(
        context.broker.kafka_group(group.as_str(), action_of(&request))?,
        member,
        request,
    );
    let ClientPresence { is_closed, has_given_up } = &*context.presence;
    let mut retries = 0..RETRIES_MAX;
    while !has_given_up.load(Ordering::Relaxed) {
        match context.broker.coordinate(&call).await {
            Ok((GroupResponse::Waiting, _))
                if closed(&mut context.service.phases.clone()).now_or_never().is_some() =>
            {
                break;
            }
            Ok((GroupResponse::Waiting, _)) => call = call.follow_up(),
            // Also right after a pause of this peer. KafkaJS would rebalance after an error.
            Err(CoordinatorError::Service(problem))
                if problem.code == Code::Overloaded && retries.next().is_some() =>
            {
                sleep(Duration::from_millis(problem.retry_after_ms.unwrap_or_default())).await;
                has_given_up.store(is_closed.load(Ordering::Relaxed), Ordering::Relaxed);
            }
            result => return result.map(|(response, _)| response),
        }
    }
    Err(GroupError::Unavailable.into())
}

/// A negative generation is none.
fn member(id: &KafkaString, instance: Option<&KafkaString>, generation: i32) -> MemberRef {
    let instance = instance.map(ToString::to_string);
    MemberRef { id: id.to_string(), instance, generation: (generation >= 0).then_some(generation) }
}

/// The error of a response that was not the expected one.
fn failure(result: Result<GroupResponse, CoordinatorError>) -> CoordinatorError {
    result.err().unwrap_or(GroupError::Unreadable.into())
}

/// All clients retry each request after `NotCoordinator`. The other temporary codes end some of them.
pub(super) fn code(error: &CoordinatorError) -> i16 {
    let code = match error {
        CoordinatorError::Service(problem) => match problem.code {
            _ if has_reason(problem, RESPONSE_TOO_LARGE) => ErrorCode::PolicyViolation,
            Code::InvalidName => ErrorCode::InvalidGroupId,
            Code::Forbidden | Code::Unauthorized => ErrorCode::GroupAuthorizationFailed,
            Code::InvalidArgument => ErrorCode::InvalidRequest,
            _ => ErrorCode::NotCoordinator,
        },
        CoordinatorError::Group(error) => match error {
            GroupError::Unavailable | GroupError::Unreadable | GroupError::DiskFull => {
                ErrorCode::NotCoordinator
            }
            GroupError::MemoryFull | GroupError::GroupFull => ErrorCode::GroupMaxSizeReached,
            GroupError::TooLarge => ErrorCode::InvalidRequest,
            GroupError::Forbidden => ErrorCode::GroupAuthorizationFailed,
            GroupError::UnknownGroup | GroupError::CustomAssignor => ErrorCode::GroupIdNotFound,
            GroupError::NotEmpty => ErrorCode::NonEmptyGroup,
            GroupError::UnknownMember => ErrorCode::UnknownMemberId,
            GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
            GroupError::Rebalancing => ErrorCode::RebalanceInProgress,
            GroupError::InconsistentProtocol => ErrorCode::InconsistentGroupProtocol,
            GroupError::FencedInstance => ErrorCode::FencedInstanceId,
            GroupError::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
            GroupError::FencedEpoch => ErrorCode::FencedMemberEpoch,
            GroupError::StaleEpoch => ErrorCode::StaleMemberEpoch,
        },
    };
    code.into()
}

/// The code of a request without a result.
fn outcome<T>(result: &Result<T, CoordinatorError>) -> i16 {
    result.as_ref().err().map_or(ErrorCode::None.into(), code)
}
