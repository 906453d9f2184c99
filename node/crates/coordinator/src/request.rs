//! Requests to a coordinator and their responses. Peers encode both with postcard, so new variants go to the end.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hcube_core::ids::TopicId;
use hcube_protocol::coordinator::CoordinatorOutput;
use hcube_protocol::request::TopicRef;
use hcube_protocol::{Answer, Request};
use serde::{Deserialize, Serialize};

use crate::assignor::PartitionSet;
use crate::classic::{ClassicMember, Joined, Synced};
use crate::consumer::{ConsumerInfo, Heartbeat, HeartbeatResult};
use crate::entry::Commit;
use crate::error::GroupError;
use crate::id::GroupId;
use crate::topics::{GroupCaller, TopicSubscription};

/// How long a request waits for the end of a rebalance before it gets [`GroupResponse::Waiting`].
pub(crate) const WAIT: Duration = Duration::from_millis(800);

/// A request with its group and its sender.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupCall {
    pub group: GroupId,
    pub client: GroupCaller,
    pub member: MemberRef,
    pub request: GroupRequest,
}

/// A member as it names itself. The default is a client that is no member.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MemberRef {
    pub id: String,
    /// Its `group.instance.id`.
    pub instance: Option<String>,
    /// Its generation or epoch.
    pub generation: Option<i32>,
}

/// Unless a variant names another response, it is [`GroupResponse::Done`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum GroupRequest {
    /// Lets a new member join with this ID.
    ReserveId,
    /// `is_new` is set if the ID was just chosen. Responds `Joined` or `Waiting`.
    Join {
        is_new: bool,
        protocol_type: String,
        member: ClassicMember,
    },
    AwaitJoin,
    /// With the assignments, if the leader sends it. Responds `Synced` or `Waiting`.
    Sync(Vec<(String, Bytes)>),
    ClassicHeartbeat,
    /// Removes classic members. Responds `Left`.
    Leave(Vec<MemberRef>),
    /// All requests of the protocol `consumer`. Responds `Heartbeat`.
    ConsumerHeartbeat(Heartbeat),
    Commit(Vec<(TopicId, u16, Commit)>),
    /// Deletes offsets, except in the topics of the response `Subscribed`.
    DeleteOffsets(PartitionSet),
    /// Deletes the offsets of a group without members in a topic.
    DeleteTopic(TopicId),
    Delete,
    /// Responds `Offsets`, of these topics or of all.
    Offsets(Option<BTreeSet<TopicId>>),
    /// Responds `Groups`, with this group if it exists.
    Describe,
    /// Responds `Groups`, with those of the partition that have the same scope. Without a scope, with all.
    List {
        has_partitions: bool,
    },
    /// Checks that a transaction of the sender may commit these offsets. It changes nothing.
    CheckCommit(Vec<(TopicId, u16, Commit)>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupResponse {
    Done,
    /// The rebalance continues. Send [`GroupCall::follow_up`].
    Waiting,
    Joined(Joined),
    Synced(Synced),
    Left(Vec<Result<(), GroupError>>),
    Heartbeat(HeartbeatResult),
    Subscribed(BTreeSet<TopicId>),
    /// `None` if the group does not exist.
    Offsets(Option<Vec<(TopicId, u16, Commit)>>),
    Groups(Vec<GroupView>),
}

impl GroupResponse {
    /// The groups of [`Self::Groups`].
    pub fn into_groups(self) -> Vec<GroupView> {
        if let Self::Groups(groups) = self { groups } else { Vec::new() }
    }
}

pub type GroupResult = Result<GroupResponse, GroupError>;

/// A group as tools see it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupView {
    pub id: GroupId,
    /// Whether the coordinator assigns the partitions.
    pub is_consumer: bool,
    /// Kafka's name of the state.
    pub state: String,
    pub generation: i32,
    pub protocol_type: String,
    /// The assignor.
    pub protocol: String,
    pub members: Vec<MemberView>,
    pub offsets: Vec<(TopicId, u16, i64)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemberView {
    pub id: String,
    pub info: ConsumerInfo,
    pub epoch: i32,
    pub subscription: TopicSubscription,
    pub assigned: PartitionSet,
    pub target: PartitionSet,
    /// Subscription and assignment of a classic member, as it has encoded them. Empty in lists.
    pub classic: Option<(Bytes, Bytes)>,
}

impl GroupCall {
    /// The request to a peer, for this partition of the groups' topic.
    pub fn encode(&self, topic: TopicRef, partition: u16) -> Request {
        let is_read = matches!(
            self.request,
            GroupRequest::Offsets(_)
                | GroupRequest::Describe
                | GroupRequest::List { .. }
                | GroupRequest::CheckCommit(_)
        );
        Request::Coordinate { topic, partition, is_read, body: encode(self) }
    }

    /// The call that continues this one after [`GroupResponse::Waiting`].
    pub fn follow_up(&self) -> Self {
        let is_sync = matches!(self.request, GroupRequest::Sync(_));
        let request = if is_sync { GroupRequest::Sync(Vec::new()) } else { GroupRequest::AwaitJoin };
        Self { group: self.group.clone(), client: self.client.clone(), member: self.member.clone(), request }
    }
}

/// Decodes the answer of a peer to [`GroupCall::encode`].
///
/// # Errors
/// Those of the coordinator.
pub fn decode(answer: &Answer) -> GroupResult {
    let Answer::Coordinated(body) = answer else { return Err(GroupError::Unreadable) };
    postcard::from_bytes(body).unwrap_or(Err(GroupError::Unreadable))
}

pub(crate) fn respond(call: u64, result: &GroupResult) -> CoordinatorOutput {
    CoordinatorOutput::Respond { call, body: encode(result) }
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, Vec::with_capacity(128)).expect("calls and results can be encoded").into()
}
