//! Endpoints of consumer groups: settings, lag, dead messages and resets. [`pull`] delivers messages to consumers.

pub(super) mod pull;

use std::collections::BTreeMap;
use std::sync::Arc;

use hcube_api::groups::{GroupList, GroupPatch, ResetGroup, SelectDead};
use hcube_api::messages::Start;
use hcube_api::{Code, Problem, json};
use hcube_core::topic::{KAFKA_GROUPS, Name};
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use hcube_protocol::command::GroupChange;
use hcube_protocol::request::ask;
use http::StatusCode;

use super::body::Response;
use super::response;
use crate::service::access::caller::{SUBSCRIBE, as_resource};
use crate::service::broker::BrokerClient;
use crate::service::error::{shutting_down, unknown_topic};
use crate::service::groups::{GroupClient, patch_settings};
use crate::service::reads::reader::partitions::{End, resolve_offsets};

/// `PUT /v1/topics/{topic}/groups/{group}`
pub(super) async fn put(broker: &BrokerClient, names: &[Name], body: &[u8]) -> Result<Response, Problem> {
    declare(broker, names, &json::from_slice_or_default(body)?, true).await
}

/// `PATCH /v1/topics/{topic}/groups/{group}`
pub(super) async fn alter(broker: &BrokerClient, names: &[Name], body: &[u8]) -> Result<Response, Problem> {
    let patch: GroupPatch = json::from_slice(body)?;
    if patch.from.is_some() {
        return Err(Problem::invalid("from is only for a new group; to move an existing one, reset it"));
    }
    declare(broker, names, &patch, false).await
}

async fn declare(
    broker: &BrokerClient,
    names: &[Name],
    patch: &GroupPatch,
    may_create: bool,
) -> Result<Response, Problem> {
    let name = &names[1];
    let topic = broker.fetch_topic(&names[0], SUBSCRIBE).await?;
    let stored = broker.group_name(&topic, name, AccessAction::Read)?;
    if topic.group(&stored).is_none() {
        if !may_create {
            return Err(Problem::new(
                Code::UnknownGroup,
                format!("topic {} has no consumer group {name}", topic.name),
            ));
        }
        let group = create(broker, topic, stored, name.clone(), patch).await?;
        return described(&group, StatusCode::CREATED).await;
    }
    let topic = patch_settings(broker, &topic, &stored, patch, may_create).await?;
    let group =
        GroupClient::new(broker, topic, &stored, name, false).ok_or_else(|| unknown_topic(&names[0]))?;
    described(&group, StatusCode::OK).await
}

/// Creates a group at its start position. A repeated request does not move the group, so the position is resolved first.
async fn create(
    broker: &BrokerClient,
    topic: Arc<Topic>,
    stored: Name,
    name: Name,
    patch: &GroupPatch,
) -> Result<Arc<GroupClient>, Problem> {
    let mut starts = BTreeMap::new();
    if let Some(from) = patch.from.as_ref().filter(|from| **from != Start::Earliest) {
        let offsets = resolve_offsets(broker, &topic, from, None, End::Visible).await?;
        starts
            .extend(offsets.into_iter().map(|(partition, at)| (partition, vec![GroupChange::Start { at }])));
    }
    let broker = broker.clone();
    let patch = patch.clone();
    // The task makes both steps, also if the client disconnects between them.
    let task = tokio::spawn(async move {
        let changed = patch_settings(&broker, &topic, &stored, &patch, true).await?;
        let group = GroupClient::new(&broker, changed, &stored, &name, true)
            .ok_or_else(|| unknown_topic(&topic.name))?;
        group.change(starts).await.map_err(|problem| {
            let detail = format!(
                "group {name} was created, but may begin with the earliest message in some partitions: {}; move it with `hcube group reset`",
                problem.detail
            );
            Problem::new(Code::GroupExists, detail)
        })?;
        Ok(group)
    });
    task.await.unwrap_or_else(|_| Err(shutting_down()))
}

/// `GET /v1/topics/{topic}/groups/{group}`
///
/// A client without a group of this name sees that of the topic's owner. Autoscalers need this, because they have a token
/// of their own.
pub(super) async fn describe(broker: &BrokerClient, names: &[Name]) -> Result<Response, Problem> {
    let (topic, name) = (&names[0], &names[1]);
    let describe = |group: Arc<GroupClient>| async move { described(&group, StatusCode::OK).await };
    match GroupClient::inspect(broker, topic, name, describe).await {
        Err(problem) if problem.code == Code::UnknownGroup => {
            let topic = broker.topic(topic, AccessAction::DescribeOffsets).await?;
            let Some(client) = GroupClient::new(broker, topic, name, name, false) else {
                return Err(problem);
            };
            described(&client, StatusCode::OK).await
        }
        result => result,
    }
}

/// `GET /v1/topics/{topic}/groups`
pub(super) async fn list(broker: &BrokerClient, topic: &Name) -> Result<Response, Problem> {
    // Commands list the groups of all topics that they see, and they see the topic of Kafka's groups.
    let access =
        if topic.as_str() == KAFKA_GROUPS { AccessAction::Describe } else { AccessAction::DescribeOffsets };
    // A group may have been created through another peer a moment ago.
    let topic = broker.fetch_topic(topic, access).await?;
    let mut groups = Vec::new();
    let mut path = vec![broker.view().status.vertex];
    for group in &topic.groups {
        let Some(name) = broker.own_group_name(&topic, &group.name) else { continue };
        let client = GroupClient::new(broker, Arc::clone(&topic), &group.name, &name, false);
        let Some(client) = client else { continue };
        let (description, taken) = client.describe().await?;
        groups.push(description);
        path = taken;
    }
    let mut response = response::json(StatusCode::OK, &GroupList { groups });
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}

/// `DELETE /v1/topics/{topic}/groups/{group}`
pub(super) async fn delete(broker: &BrokerClient, names: &[Name]) -> Result<Response, Problem> {
    let delete = |client: Arc<GroupClient>| async move {
        let GroupClient { topic, group, .. } = &*client;
        let request = ask::DeleteGroup { topic: topic.name.clone(), id: topic.id, group: group.id };
        let path = broker.request(request).await?.path;
        broker
            .wait_applied(|meta| {
                meta.topic(&topic.name).is_none_or(|topic| topic.group(&group.name).is_none())
            })
            .await;
        let mut response = response::empty(StatusCode::NO_CONTENT);
        response::set_path(&mut response, &path, broker.view().dimension);
        Ok(response)
    };
    GroupClient::with(broker, &names[0], &names[1], false, delete).await
}

/// `POST /v1/topics/{topic}/groups/{group}/reset`
pub(super) async fn reset(broker: &BrokerClient, names: &[Name], body: &[u8]) -> Result<Response, Problem> {
    let request: &ResetGroup = &json::from_slice(body)?;
    let reset = |group: Arc<GroupClient>| async move {
        let offsets =
            resolve_offsets(broker, &group.topic, &request.to, request.partition, End::Stored).await?;
        let seek = |(partition, to)| (partition, vec![GroupChange::Seek { to }]);
        group.change(offsets.into_iter().map(seek).collect()).await?;
        described(&group, StatusCode::OK).await
    };
    GroupClient::with(broker, &names[0], &names[1], false, reset).await
}

/// `GET /v1/topics/{topic}/groups/{group}/dead`
pub(super) async fn list_dead(broker: &BrokerClient, names: &[Name]) -> Result<Response, Problem> {
    broker.topic(&names[0], SUBSCRIBE).await?;
    let list = |group: Arc<GroupClient>| async move {
        // The topic may have been created again.
        broker.authorize(SUBSCRIBE, as_resource(&group.topic))?;
        let (dead, path) = group.dead_messages().await?;
        let mut response = response::json(StatusCode::OK, &dead);
        response::set_path(&mut response, &path, group.broker.view().dimension);
        Ok(response)
    };
    GroupClient::inspect(broker, &names[0], &names[1], list).await
}

/// `POST …/dead/retry` and `POST …/dead/discard`. `change` is the change of a run of dead messages.
pub(super) async fn change_dead(
    broker: &BrokerClient,
    names: &[Name],
    body: &[u8],
    change: fn(u64, u64) -> GroupChange,
) -> Result<Response, Problem> {
    let selected: &SelectDead = &json::from_slice(body)?;
    selected.check()?;
    let apply = |group: Arc<GroupClient>| async move {
        group.change_dead(selected, change).await?;
        described(&group, StatusCode::OK).await
    };
    GroupClient::with(broker, &names[0], &names[1], false, apply).await
}

async fn described(group: &GroupClient, status: StatusCode) -> Result<Response, Problem> {
    let (description, path) = group.describe().await?;
    let mut response = response::json(status, &description);
    response::set_path(&mut response, &path, group.broker.view().dimension);
    Ok(response)
}
