//! Requests for consumer groups. [`crate::GroupConsumer`] is the interface for processing messages.

use std::time::Duration;

use hcube_api::groups::{
    DeadMessages, GroupAcks, GroupAcksResponse, GroupDescription, GroupList, GroupPatch, LeaseId, PullGroup,
    PutGroup, ResetGroup, SelectDead,
};
use hcube_api::messages::Message;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::{Code, headers, media, paths};
use hcube_core::topic::Name;
use reqwest::{Method, StatusCode};

use super::Client;
use crate::error::Error;
use crate::request::{ApiRequest, ApiResponse};

/// Result of [`Client::put_group`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedGroup {
    /// The group.
    pub group: GroupDescription,
    /// Whether this request created the group. It is also false if an earlier attempt of the request did.
    pub is_new: bool,
}

/// Messages that [`Client::pull_group`] has leased. All are of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeasedBatch {
    /// The messages, in order of their offsets.
    pub messages: Vec<Message>,
    /// The lease of all messages. `None` if there are none.
    pub lease: Option<LeaseId>,
    /// How often the messages were delivered, including this time.
    pub attempt: u16,
    /// See [`GroupAcksResponse::lost`].
    pub lost: Vec<LeaseId>,
}

impl Client {
    /// Creates a consumer group, or replaces all of its settings.
    ///
    /// # Errors
    /// `unknown-topic`; `group-exists` if it exists with another order; see [`Error`].
    pub async fn put_group(
        &self,
        topic: &Name,
        group: &Name,
        settings: &PutGroup,
    ) -> Result<CreatedGroup, Error> {
        let response = self.execute(&request(Method::PUT, topic, group, "").json(settings)).await?;
        Ok(CreatedGroup { group: response.json()?, is_new: response.status == StatusCode::CREATED })
    }

    /// Creates a consumer group, or changes only the given settings of an existing one.
    ///
    /// # Errors
    /// Those of [`Self::put_group`].
    pub async fn declare_group(
        &self,
        topic: &Name,
        group: &Name,
        patch: &GroupPatch,
    ) -> Result<CreatedGroup, Error> {
        let response = self.execute(&request(Method::PUT, topic, group, "").json(patch)).await?;
        Ok(CreatedGroup { group: response.json()?, is_new: response.status == StatusCode::CREATED })
    }

    /// Changes the given settings of an existing consumer group.
    ///
    /// # Errors
    /// `unknown-group`; `method-not-allowed` from peers of earlier versions; those of [`Self::put_group`].
    pub async fn alter_group(
        &self,
        topic: &Name,
        group: &Name,
        patch: &GroupPatch,
    ) -> Result<GroupDescription, Error> {
        self.execute(&request(Method::PATCH, topic, group, "").json(patch)).await?.json()
    }

    /// Returns the settings of a consumer group, and how far it is behind.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`; see [`Error`].
    pub async fn describe_group(&self, topic: &Name, group: &Name) -> Result<GroupDescription, Error> {
        self.execute(&request(Method::GET, topic, group, "")).await?.json()
    }

    /// Returns the consumer groups of a topic.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn groups(&self, topic: &Name) -> Result<Vec<GroupDescription>, Error> {
        let list: GroupList = self.execute(&ApiRequest::get(paths::groups(topic))).await?.json()?;
        Ok(list.groups)
    }

    /// Deletes a consumer group and its progress. The messages remain.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`; see [`Error`].
    pub async fn delete_group(&self, topic: &Name, group: &Name) -> Result<(), Error> {
        self.delete(paths::group(topic, group, ""), Code::UnknownGroup).await
    }

    /// Leases messages of a consumer group, after the acknowledgements in the same request. If there are none, the peer
    /// waits for the first one. A group that does not exist is created with the default settings.
    ///
    /// If a response is lost, the request is repeated. The messages in that response are delivered again when their lease
    /// ends.
    ///
    /// # Errors
    /// `unknown-topic`, `group-full`; see [`Error`].
    pub async fn pull_group(
        &self,
        topic: &Name,
        group: &Name,
        pull: &PullGroup,
    ) -> Result<LeasedBatch, Error> {
        // The leader of the partition does not forward acknowledgements. A pull that only waits goes to any peer: a leader
        // whose machine has failed would hold it until the timeout.
        let (path, directory) = (paths::group(topic, group, ""), &self.inner.directory);
        let request =
            request(Method::POST, topic, group, "/pull").json(pull).accept(media::BATCH).accept_holes();
        let request = request.wait(Duration::from_millis(pull.wait.into()));
        let leader = directory.group_leader(&path).filter(|_| !pull.done.is_empty());
        let response = self.execute(&request.prefer(leader)).await?;
        let batch = decode(&response)?;
        if let Some(leader) = response.served_by().filter(|_| batch.lease.is_some()) {
            directory.set_group_leader(path, leader);
        }
        Ok(batch)
    }

    /// Reports what became of leased messages.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`; see [`Error`].
    pub async fn acknowledge(
        &self,
        topic: &Name,
        group: &Name,
        acks: &GroupAcks,
    ) -> Result<GroupAcksResponse, Error> {
        let leader = self.inner.directory.group_leader(&paths::group(topic, group, ""));
        self.execute(&request(Method::POST, topic, group, "/acks").json(acks).prefer(leader)).await?.json()
    }

    /// Returns the oldest messages that a consumer group has given up.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`; see [`Error`].
    pub async fn dead_messages(&self, topic: &Name, group: &Name) -> Result<DeadMessages, Error> {
        self.execute(&request(Method::GET, topic, group, "/dead")).await?.json()
    }

    /// Delivers dead messages again.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `unknown-partition`; see [`Error`].
    pub async fn retry_dead(
        &self,
        topic: &Name,
        group: &Name,
        selected: &SelectDead,
    ) -> Result<GroupDescription, Error> {
        self.execute(&request(Method::POST, topic, group, "/dead/retry").json(selected)).await?.json()
    }

    /// Removes messages from the list of dead messages. They remain in the topic.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `unknown-partition`; see [`Error`].
    pub async fn discard_dead(
        &self,
        topic: &Name,
        group: &Name,
        selected: &SelectDead,
    ) -> Result<GroupDescription, Error> {
        self.execute(&request(Method::POST, topic, group, "/dead/discard").json(selected)).await?.json()
    }

    /// Moves a consumer group to another position. Consumers lose the messages that they have leased.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `invalid-cursor`, `offset-out-of-range`; see [`Error`].
    pub async fn reset_group(
        &self,
        topic: &Name,
        group: &Name,
        reset: &ResetGroup,
    ) -> Result<GroupDescription, Error> {
        self.execute(&request(Method::POST, topic, group, "/reset").json(reset)).await?.json()
    }
}

fn request(method: Method, topic: &Name, group: &Name, action: &str) -> ApiRequest {
    ApiRequest::new(method, paths::group(topic, group, action))
}

/// Decodes the messages of the lease. Frames contain complete batches, which may have more.
fn decode(response: &ApiResponse) -> Result<LeasedBatch, Error> {
    let lost = match response.headers.get(headers::LOST).map(|value| value.to_str()) {
        Some(Ok(text)) => text.split(',').map(|lease| lease.trim().parse()).collect::<Result<_, _>>().ok(),
        Some(Err(_)) => None,
        None => Some(Vec::new()),
    };
    let lost = lost.ok_or_else(|| response.invalid(format!("the header {} is malformed", headers::LOST)))?;
    let Some(lease) = response.header::<LeaseId>(headers::LEASE)? else {
        return Ok(LeasedBatch { lost, ..LeasedBatch::default() });
    };
    let attempt = response.header(headers::ATTEMPT)?.unwrap_or(1);
    let frames =
        BatchFrame::all(response.body.clone()).map_err(|error| response.invalid(error.to_string()))?;
    let frames = frames.ok_or_else(|| response.invalid("the body ends inside a frame".into()))?;
    let (mut messages, offsets) = (Vec::new(), lease.first..lease.end);
    for frame in &frames {
        let decoded = frame.messages_within(&offsets).map_err(|error| response.invalid(error.to_string()))?;
        if messages.is_empty() {
            messages = decoded;
        } else {
            messages.extend(decoded);
        }
    }
    // Retention may have deleted the first messages of the lease meanwhile.
    let first = messages.first().map_or(lease.end, |message| message.offset);
    let is_complete =
        response.headers.contains_key(headers::HOLES) || messages.len() as u64 == lease.end - first;
    if !is_complete
        || !messages.is_sorted_by(|one, next| one.offset < next.offset)
        || messages.iter().any(|message| message.partition != lease.partition)
        || messages.last().is_some_and(|last| last.offset + 1 != lease.end)
    {
        return Err(response.invalid(format!("the messages do not match the lease {lease}")));
    }
    let lease = (!messages.is_empty()).then_some(LeaseId { first, ..lease });
    Ok(LeasedBatch { messages, lease, attempt, lost })
}
