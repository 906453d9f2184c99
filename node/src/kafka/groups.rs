//! Consumer groups: members join, share the partitions, and leave.

use std::sync::Arc;
use std::time::Duration;

use hcube_api::{Code, Problem};
use hcube_core::topic::Name;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kacrab_protocol::generated::{
    DeletableGroupResult, DeleteGroupsRequestData, DeleteGroupsResponseData, DescribeGroupsRequestData,
    DescribeGroupsResponseData, ErrorCode, HeartbeatRequestData, HeartbeatResponseData, JoinGroupRequestData,
    JoinGroupResponseData, JoinGroupResponseMember, LeaveGroupRequestData, LeaveGroupResponseData,
    ListGroupsRequestData, ListGroupsResponseData, ListedGroup, MemberResponse, SyncGroupRequestData,
    SyncGroupResponseData,
};
use tokio::time::{Instant, sleep_until};

use super::coordinator::{Coordinator, KafkaGroup};
use super::error;
use super::group_state::GroupState;
use super::membership::{CONSUMERS, GroupMembers, GroupPhase, JoiningMember, MEMBER_BYTES_MAX};
use super::request::KafkaContext;
use super::stored_group::GroupEntry;
use crate::service::broker::BrokerClient;

/// From this version on, a member gets its id before it joins. So a lost response leaves no member behind.
const ID_FIRST_VERSION: i16 = 4;
/// How long a request waits at most before it looks at its group again.
const WAIT: Duration = Duration::from_secs(1);

/// The name under which a group of this client is stored. Clients of different namespaces have different groups.
///
/// # Errors
/// `invalid-name`, `forbidden`.
fn stored_name(broker: &BrokerClient, group: &KafkaString) -> Result<Name, Problem> {
    broker.registered_name(&parse_group(group.as_str())?)
}

/// Like [`stored_name`], for a request that only reads offsets. It may name the group of others as `NAMESPACE/GROUP`.
fn watched_name(broker: &BrokerClient, group: &KafkaString) -> Result<Name, Problem> {
    match group.as_str().split_once('/') {
        Some((namespace, name)) => broker.caller.watched_name(namespace, &parse_group(name)?),
        None => stored_name(broker, group),
    }
}

fn parse_group(group: &str) -> Result<Name, Problem> {
    group
        .parse()
        .map_err(|error| Problem::new(Code::InvalidName, format!("consumer group {group:?}: {error}")))
}

/// A group that this peer coordinates.
pub(super) struct CoordinatedGroup {
    pub coordinator: Arc<Coordinator>,
    pub group: Arc<KafkaGroup>,
    pub name: Name,
}

impl CoordinatedGroup {
    /// Call this before a member learns of a change. A coordinator that was replaced fails here, and therefore assigns nothing.
    ///
    /// # Errors
    /// Those of [`Coordinator::change`].
    pub async fn save(&self, member: &str) -> Result<(), Problem> {
        if self.group.lock().is_saved(member) {
            return Ok(());
        }
        self.coordinator.save(&self.name).await
    }

    /// [`Coordinator::change`] with an error code.
    pub async fn change(
        &self,
        decide: impl FnOnce(&mut GroupState) -> Result<GroupEntry, ErrorCode> + Send + 'static,
    ) -> Result<(), i16> {
        let changed = self.coordinator.change(&self.name, decide).await;
        Ok(changed.map_err(|problem| code(&problem))??)
    }
}

/// # Errors
/// Those of [`Coordinators::of`](super::coordinator::Coordinators::of).
pub(super) async fn find(context: &KafkaContext, group: &KafkaString) -> Result<CoordinatedGroup, Problem> {
    find_stored(context, stored_name(&context.broker, group)?).await
}

/// Like [`find`], for a request that only reads offsets.
pub(super) async fn find_watched(
    context: &KafkaContext,
    group: &KafkaString,
) -> Result<CoordinatedGroup, Problem> {
    find_stored(context, watched_name(&context.broker, group)?).await
}

async fn find_stored(context: &KafkaContext, name: Name) -> Result<CoordinatedGroup, Problem> {
    let coordinator = context.coordinators.of(&context.broker, &name).await?;
    let group = coordinator.group(&name)?;
    Ok(CoordinatedGroup { coordinator, group, name })
}

/// The partition of the coordinator's topic that a group belongs to.
///
/// # Errors
/// Those of [`stored_name`].
pub(super) fn partition(broker: &BrokerClient, group: &KafkaString) -> Result<u16, Problem> {
    Ok(super::coordinator::partition_of(&watched_name(broker, group)?))
}

/// The error code of a problem with a group.
pub(super) fn code(problem: &Problem) -> i16 {
    let code = match problem.code {
        _ if problem.extra.contains_key("not_coordinator") => ErrorCode::NotCoordinator,
        Code::InvalidName => ErrorCode::InvalidGroupId,
        Code::Forbidden | Code::Unauthorized => ErrorCode::GroupAuthorizationFailed,
        Code::LimitReached => ErrorCode::GroupMaxSizeReached,
        Code::InvalidArgument => ErrorCode::InvalidRequest,
        // Clients repeat the request.
        _ => ErrorCode::CoordinatorLoadInProgress,
    };
    code.into()
}

/// Waits until the outcome for a member is there and stored. `outcome` is called after each change of the group.
async fn wait<T>(
    found: &CoordinatedGroup,
    member: &str,
    mut outcome: impl FnMut(&mut GroupMembers) -> Result<Option<T>, ErrorCode>,
) -> Result<T, i16> {
    let mut changes = found.group.changed.subscribe();
    while found.coordinator.is_current() {
        let (result, deadline) = update(&found.group, |members| (outcome(members), members.deadline()));
        if let Some(outcome) = result? {
            found.save(member).await.map_err(|problem| code(&problem))?;
            return Ok(outcome);
        }
        let latest = Instant::now() + WAIT;
        tokio::select! {
            _changed = changes.changed() => {}
            () = sleep_until(deadline.map_or(latest, |deadline| deadline.min(latest))) => {}
        }
    }
    Err(ErrorCode::NotCoordinator.into())
}

/// Wakes the waiting requests if `change` leads to another phase.
fn update<T>(group: &KafkaGroup, change: impl FnOnce(&mut GroupMembers) -> T) -> T {
    let members = &mut group.lock().classic;
    let before = (members.generation, members.state);
    let result = change(members);
    if before != (members.generation, members.state) {
        group.changed.send_replace(());
    }
    result
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or_default())
}

pub(super) async fn join(
    context: KafkaContext,
    request: JoinGroupRequestData,
    version: i16,
) -> JoinGroupResponseData {
    let id = if request.member_id.is_empty() {
        format!("{}-{:032x}", context.client_id, rand::random::<u128>()).into()
    } else {
        request.member_id.clone()
    };
    // The field may only be null since version 7.
    let protocol_name = (version < 7).then(KafkaString::default);
    let refused = |code: i16| {
        JoinGroupResponseData::default()
            .with_error_code(code)
            .with_generation_id(-1)
            .with_protocol_name(protocol_name.clone())
            .with_member_id(request.member_id.clone())
    };
    let found = match find(&context, &request.group_id).await {
        Ok(found) => found,
        Err(problem) => return refused(code(&problem)),
    };
    if version >= ID_FIRST_VERSION && request.member_id.is_empty() && request.group_instance_id.is_none() {
        return refused(ErrorCode::MemberIdRequired.into()).with_member_id(id);
    }
    let protocols =
        request.protocols.into_iter().map(|protocol| (protocol.name.to_string(), protocol.metadata));
    let session = millis(request.session_timeout_ms);
    let instance = request.group_instance_id.as_ref().map(KafkaString::as_str);
    let info = JoiningMember {
        instance: instance.map(str::to_owned),
        session,
        // Clients of version 0 have one timeout for both.
        rebalance: if version == 0 { session } else { millis(request.rebalance_timeout_ms) },
        protocols: protocols.collect(),
        client: context.client_id.clone(),
        host: context.client.to_string(),
    };
    let joined = {
        let mut group = found.group.lock();
        // Both kinds of members cannot share partitions. The client waits, because the others may have stopped already.
        if group.consumers.current_epoch(Instant::now()).is_some() {
            Err(ErrorCode::CoordinatorLoadInProgress)
        } else {
            group.classic.check_instance(request.member_id.as_str(), instance).and_then(|()| {
                group.classic.join(Instant::now(), id.as_str(), request.protocol_type.as_str(), info)
            })
        }
    };
    found.group.changed.send_replace(());
    if let Err(error) = joined {
        return refused(error.into());
    }
    let response = wait(&found, id.as_str(), |membership| {
        membership.check_instance(id.as_str(), instance)?;
        let has_ended = membership.joined(Instant::now(), id.as_str())?;
        Ok(has_ended.then(|| joined_response(membership, &id)))
    });
    response.await.unwrap_or_else(refused)
}

fn joined_response(membership: &GroupMembers, id: &KafkaString) -> JoinGroupResponseData {
    let is_leader = membership.leader == id.as_str();
    let members = membership.members.iter().filter(|_| is_leader).map(|(id, member)| {
        JoinGroupResponseMember::default()
            .with_member_id(id.clone().into())
            .with_group_instance_id(member.info.instance.clone().map(Into::into))
            .with_metadata(member.info.subscription(&membership.protocol).unwrap_or_default())
    });
    JoinGroupResponseData::default()
        .with_generation_id(membership.generation)
        .with_protocol_type(Some(membership.protocol_type.clone().into()))
        .with_protocol_name(Some(membership.protocol.clone().into()))
        .with_leader(membership.leader.clone().into())
        .with_member_id(id.clone())
        .with_members(members.collect())
}

pub(super) async fn sync(context: KafkaContext, request: SyncGroupRequestData) -> SyncGroupResponseData {
    let refused = |code: i16| SyncGroupResponseData::default().with_error_code(code);
    let found = match find(&context, &request.group_id).await {
        Ok(found) => found,
        Err(problem) => return refused(code(&problem)),
    };
    let (id, generation) = (request.member_id.as_str(), request.generation_id);
    if request.assignments.iter().any(|one| one.assignment.len() > MEMBER_BYTES_MAX) {
        return refused(ErrorCode::InvalidRequest.into());
    }
    let assignments = request.assignments.into_iter();
    let mut assignments = Some(assignments.map(|one| (one.member_id.to_string(), one.assignment)).collect());
    let assignment = wait(&found, id, |membership| {
        membership.check_instance(id, request.group_instance_id.as_ref().map(KafkaString::as_str))?;
        if let Some(assignments) = assignments.take() {
            membership.check(Instant::now(), id, generation)?;
            membership.assign(Instant::now(), id, assignments);
        }
        let assignment = membership.assignment(Instant::now(), id, generation)?;
        Ok(assignment
            .map(|assignment| (assignment, membership.protocol_type.clone(), membership.protocol.clone())))
    });
    match assignment.await {
        Ok((assignment, protocol_type, protocol)) => SyncGroupResponseData::default()
            .with_protocol_type(Some(protocol_type.into()))
            .with_protocol_name(Some(protocol.into()))
            .with_assignment(assignment),
        Err(code) => refused(code),
    }
}

pub(super) async fn heartbeat(context: KafkaContext, request: HeartbeatRequestData) -> HeartbeatResponseData {
    let code = match find(&context, &request.group_id).await {
        Ok(found) => {
            let id = request.member_id.as_str();
            let checked = update(&found.group, |membership| {
                membership.check_instance(id, request.group_instance_id.as_ref().map(KafkaString::as_str))?;
                membership.assignment(Instant::now(), id, request.generation_id)
            });
            checked.err().unwrap_or(ErrorCode::None).into()
        }
        Err(problem) => code(&problem),
    };
    HeartbeatResponseData::default().with_error_code(code)
}

pub(super) async fn leave(
    context: KafkaContext,
    request: LeaveGroupRequestData,
    version: i16,
) -> LeaveGroupResponseData {
    let found = match find(&context, &request.group_id).await {
        Ok(found) => found,
        Err(problem) => return LeaveGroupResponseData::default().with_error_code(code(&problem)),
    };
    let leave = |id: &KafkaString, instance: Option<&KafkaString>| {
        let left =
            found.group.lock().classic.leave(Instant::now(), id.as_str(), instance.map(KafkaString::as_str));
        found.group.changed.send_replace(());
        left.err().unwrap_or(ErrorCode::None).into()
    };
    // Since version 3, a request names several members.
    let only = if version < 3 { leave(&request.member_id, None) } else { error::NONE };
    let members = request.members.into_iter().map(|member| {
        let code = leave(&member.member_id, member.group_instance_id.as_ref());
        MemberResponse::default()
            .with_error_code(code)
            .with_member_id(member.member_id)
            .with_group_instance_id(member.group_instance_id)
    });
    let response = LeaveGroupResponseData::default().with_members(members.collect());
    let saved = found.coordinator.save(&found.name).await;
    response.with_error_code(saved.map_or_else(|problem| code(&problem), |()| only))
}

fn state_name(state: GroupPhase) -> KafkaString {
    KafkaString::from_static(match state {
        GroupPhase::Empty => "Empty",
        GroupPhase::Joining { .. } => "PreparingRebalance",
        GroupPhase::Syncing => "CompletingRebalance",
        GroupPhase::Stable => "Stable",
    })
}

pub(super) async fn describe(
    context: KafkaContext,
    request: DescribeGroupsRequestData,
    version: i16,
) -> DescribeGroupsResponseData {
    let mut groups = Vec::with_capacity(request.groups.len());
    for group in request.groups {
        let described = match find(&context, &group).await {
            Ok(found) => {
                let mut group = found.group.lock();
                group.members(Instant::now());
                if group.exists() && group.consumers.members.is_empty() {
                    describe_members(&group.classic)
                } else {
                    let unknown =
                        DescribedGroup::default().with_group_state(KafkaString::from_static("Dead"));
                    // Since version 6, this is an error.
                    if version < 6 {
                        unknown
                    } else {
                        unknown.with_error_code(ErrorCode::GroupIdNotFound.into())
                    }
                }
            }
            Err(problem) => DescribedGroup::default().with_error_code(code(&problem)),
        };
        groups.push(described.with_group_id(group).with_authorized_operations(i32::MIN));
    }
    DescribeGroupsResponseData::default().with_groups(groups)
}

fn describe_members(membership: &GroupMembers) -> DescribedGroup {
    let members = membership.members.iter().map(|(id, member)| {
        DescribedGroupMember::default()
            .with_member_id(id.clone().into())
            .with_group_instance_id(member.info.instance.clone().map(Into::into))
            .with_client_id(member.info.client.clone().into())
            .with_client_host(format!("/{}", member.info.host).into())
            .with_member_metadata(member.info.subscription(&membership.protocol).unwrap_or_default())
            .with_member_assignment(member.assignment.clone())
    });
    DescribedGroup::default()
        .with_group_state(state_name(membership.state))
        .with_protocol_type(membership.protocol_type.clone().into())
        .with_protocol_data(if membership.state == GroupPhase::Stable {
            membership.protocol.clone().into()
        } else {
            KafkaString::default()
        })
        .with_members(members.collect())
}

/// Lists the groups that this peer coordinates. Tools ask all peers.
pub(super) async fn list(context: KafkaContext, request: ListGroupsRequestData) -> ListGroupsResponseData {
    let mut groups = Vec::new();
    let rules = Arc::clone(&context.broker.handle.meta().access);
    for coordinator in context.coordinators.all(&context.broker).await {
        for (stored, group) in coordinator.groups().iter() {
            let Some(name) = context.broker.caller.own_registration(&rules, stored) else { continue };
            let mut group = group.lock();
            group.members(Instant::now());
            if !group.exists() {
                continue;
            }
            let (kind, protocol, state) = if group.consumers.members.is_empty() {
                ("classic", group.classic.protocol_type.clone().into(), state_name(group.classic.state))
            } else {
                let phase = group.consumers.phase();
                ("consumer", KafkaString::from_static(CONSUMERS), KafkaString::from_static(phase.name()))
            };
            let is_wanted = |filter: &[KafkaString], value: &str| {
                filter.is_empty() || filter.iter().any(|wanted| wanted.as_str().eq_ignore_ascii_case(value))
            };
            if !is_wanted(&request.states_filter, state.as_str()) || !is_wanted(&request.types_filter, kind) {
                continue;
            }
            groups.push(
                ListedGroup::default()
                    .with_group_id(name.to_string().into())
                    .with_protocol_type(protocol)
                    .with_group_state(state)
                    .with_group_type(KafkaString::from_static(kind)),
            );
        }
    }
    ListGroupsResponseData::default().with_groups(groups)
}

pub(super) async fn delete(
    context: KafkaContext,
    request: DeleteGroupsRequestData,
) -> DeleteGroupsResponseData {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group in request.groups_names {
        let code = match find(&context, &group).await {
            Ok(found) => found.change(deletion).await.err().unwrap_or(error::NONE),
            Err(problem) => code(&problem),
        };
        results.push(DeletableGroupResult::default().with_group_id(group).with_error_code(code));
    }
    DeleteGroupsResponseData::default().with_results(results)
}

fn deletion(group: &mut GroupState) -> Result<GroupEntry, ErrorCode> {
    if group.members(Instant::now()) > 0 {
        return Err(ErrorCode::NonEmptyGroup);
    }
    if !group.exists() {
        return Err(ErrorCode::GroupIdNotFound);
    }
    Ok(GroupEntry { deleted: true, ..GroupEntry::default() })
}
