//! Requests of clients to this peer's broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hcube_api::{Code, Problem};
use hcube_core::access::{ClientQuotaKey, Quota};
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::topic::Name;
use hcube_metadata::access::{AccessAction, Resource};
use hcube_metadata::rebalancer::lacks_majority;
use hcube_metadata::{Meta, Topic};
use hcube_protocol::request::{Ask, FromAnswer, SlotStatus, TopicRef, ask};
use hcube_protocol::{Answer, Error, Reply, Request};

use super::access::caller::Caller;
use super::cluster::cluster_view::ClusterView;
use super::error::{self, RequestKind};
use super::limits::memory::MemoryBudget;
use super::limits::response_memory::{ResponseDraft, ResponseMemory};
use crate::Handle;

/// How long a request to a certain node waits for it, in milliseconds.
const NODE_TIMEOUT_MS: u32 = 2_000;
/// Nodes that are asked at the same time.
const NODE_CONCURRENCY: usize = 32;
/// How long a change waits until this peer has applied it, so that its clients can read their own writes.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Milliseconds after which a client may check whether an administrator has recovered a slot.
const RECOVERY_RETRY_MS: u64 = 5_000;

/// A successful answer and the path that the request took.
#[derive(Debug)]
pub(crate) struct BrokerReply<A = Answer> {
    pub answer: A,
    pub path: Vec<Vertex>,
}

impl BrokerReply {
    fn typed<A: FromAnswer>(self) -> Result<BrokerReply<A>, Problem> {
        let answer =
            A::from_answer(self.answer).ok_or_else(|| unexpected_answer(std::any::type_name::<A>()))?;
        Ok(BrokerReply { answer, path: self.path })
    }
}

/// An answer of the wrong type, which is a bug.
fn unexpected_answer(expected: &str) -> Problem {
    let detail = "the broker's answer does not match the request";
    tracing::error!(expected, "{detail}");
    Problem::new(Code::Internal, detail)
}

/// The problem for the client, with the broker's error for those who handle it.
#[derive(Debug)]
pub(crate) struct FailedRequest {
    pub problem: Problem,
    cause: Option<Box<Error>>,
}

impl FailedRequest {
    pub fn cause(&self) -> Option<&Error> {
        self.cause.as_deref()
    }
}

impl From<Problem> for FailedRequest {
    fn from(problem: Problem) -> Self {
        Self { problem, cause: None }
    }
}

impl From<FailedRequest> for Problem {
    fn from(failed: FailedRequest) -> Self {
        failed.problem
    }
}

/// The broker of a peer that belongs to a hypercube, for the requests of one client. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct BrokerClient {
    pub handle: Handle,
    pub timeout_ms: u32,
    pub caller: Arc<Caller>,
    pub memory: ResponseMemory,
}

impl BrokerClient {
    pub fn new(handle: Handle, timeout_ms: u32, caller: Arc<Caller>) -> Self {
        Self { handle, timeout_ms, caller, memory: ResponseMemory::default() }
    }

    /// Counts what this client collects for a response, until the result is dropped.
    pub fn begin_response(&mut self, budget: &MemoryBudget) -> ResponseDraft {
        let draft = ResponseDraft::new(budget, self.caller.tenant());
        self.memory = draft.memory();
        draft
    }

    /// Sends a request whose answer is a list, which becomes a part of the response.
    ///
    /// # Errors
    /// Those of [`Self::request`] and [`ResponseMemory::add`].
    pub async fn request_list<R: Ask>(&self, request: R) -> Result<BrokerReply<R::Answer>, Problem> {
        self.memory.check()?;
        let reply = self.send(request.into_request(), RequestKind::Other, self.timeout_ms).await?;
        self.memory.add(2 * hcube_broker::lists::list_bytes(&reply.answer))?;
        reply.typed()
    }

    /// Shortens the timeout to that of a Kafka request. Clients send 0 or less if they have none.
    pub fn limit_timeout(&mut self, timeout_ms: i32) {
        if let Ok(timeout_ms @ 1..) = u32::try_from(timeout_ms) {
            self.timeout_ms = self.timeout_ms.min(timeout_ms);
        }
    }

    /// Sends a request that is not a publish, with the default timeout.
    ///
    /// # Errors
    /// The broker's error as a problem; `not-ready` below the feature level of the request.
    pub async fn request<R: Ask>(&self, request: R) -> Result<BrokerReply<R::Answer>, Problem> {
        self.send(request.into_request(), RequestKind::Other, self.timeout_ms).await?.typed()
    }

    /// Like [`Self::request`], for any kind and timeout.
    pub async fn request_with<R: Ask>(
        &self,
        request: R,
        kind: RequestKind,
        timeout_ms: u32,
    ) -> Result<BrokerReply<R::Answer>, Problem> {
        self.send(request.into_request(), kind, timeout_ms).await?.typed()
    }

    /// Like [`Self::request_with`], for callers that handle some of the broker's errors.
    pub async fn try_request<R: Ask>(
        &self,
        request: R,
        kind: RequestKind,
        timeout_ms: u32,
    ) -> Result<BrokerReply<R::Answer>, FailedRequest> {
        Ok(self.send(request.into_request(), kind, timeout_ms).await?.typed()?)
    }

    async fn send(
        &self,
        request: Request,
        kind: RequestKind,
        timeout_ms: u32,
    ) -> Result<BrokerReply, FailedRequest> {
        self.require_level(request.properties().cluster_level(self.handle.node()))?;
        let shard = request.shard(&self.handle.meta());
        self.translate(self.handle.request(request, timeout_ms).await, kind, shard)
    }

    /// Translates the reply of a shard.
    pub fn translate<A: FromAnswer>(
        &self,
        reply: Reply,
        kind: RequestKind,
        shard: ShardId,
    ) -> Result<BrokerReply<A>, FailedRequest> {
        let answer = reply.result.map_err(|error| FailedRequest {
            problem: self.explain(error::from_broker(&error, kind), shard),
            cause: Some(Box::new(error)),
        })?;
        Ok(BrokerReply { answer, path: reply.path }.typed()?)
    }

    /// Sends a read request to each of these nodes. The response has `None` for those that do not respond in time, and
    /// below the request's feature level for all but this one.
    pub async fn request_each<R: Ask>(
        &self,
        nodes: BTreeSet<NodeId>,
        request: impl Fn(NodeId) -> R,
    ) -> BTreeMap<NodeId, Option<R::Answer>> {
        let send = async |node: NodeId| {
            let reply = self.request_with(request(node), RequestKind::Other, NODE_TIMEOUT_MS).await;
            (node, reply.ok().map(|reply| reply.answer))
        };
        stream::iter(nodes.into_iter().map(send)).buffer_unordered(NODE_CONCURRENCY).collect().await
    }

    /// Refuses what needs a higher feature level than the hypercube has.
    pub fn require_level(&self, needed: u32) -> Result<(), Problem> {
        let level = self.handle.meta().feature_level;
        if level >= needed {
            return Ok(());
        }
        let detail =
            format!("this needs feature level {needed}, but the hypercube has {level}; finish its upgrade");
        Err(Problem::new(Code::NotReady, detail))
    }

    /// The slots of each of these nodes, or `None` if it does not respond in time.
    pub async fn slot_statuses(&self, nodes: BTreeSet<NodeId>) -> BTreeMap<NodeId, Option<Vec<SlotStatus>>> {
        self.request_each(nodes, |node| ask::NodeStatus { node }).await
    }

    /// Adds the probable reason to a problem without an outcome.
    fn explain(&self, mut problem: Problem, shard: ShardId) -> Problem {
        let is_late = matches!(problem.code, Code::NoLeader | Code::Timeout | Code::PublishUnknown);
        if is_late && self.handle.status().disk_full {
            problem.detail = format!("{}; the disk of this peer is full", problem.detail).into();
        }
        if problem.code == Code::NoLeader {
            if let Some(lost) = self.majority_lost(shard) {
                return lost;
            }
            let (connected, all) = self.links();
            if connected < all {
                problem.detail = format!(
                    "{}; this peer reaches {connected} of {all} linked peers, so most replicas may be down or unreachable",
                    problem.detail
                )
                .into();
            }
        }
        problem
    }

    /// How many of the peers that this one should have links to are connected, and how many there are.
    fn links(&self) -> (usize, usize) {
        let status = self.handle.status();
        let wanted = crate::linked_peers(&self.handle.meta(), status.node);
        (wanted.keys().filter(|node| status.links.contains(node)).count(), wanted.len())
    }

    /// Whether this peer has lost its links to most peers. Another one may then serve what fails here, unless there are only
    /// two.
    pub fn is_isolated(&self) -> bool {
        let (connected, all) = self.links();
        all > 1 && 2 * connected < all
    }

    /// The problem of a slot that can only get a leader through `unsafe-recover`.
    fn majority_lost(&self, shard: ShardId) -> Option<Problem> {
        let (slot, meta) = (shard.slot()?, self.handle.meta());
        let placement = meta.placement_of(shard).filter(|placement| lacks_majority(&meta, placement))?;
        let lost = placement.all().map(|replica| replica.node).filter(|node| meta.is_lost(*node));
        let nodes: Vec<String> = lost.map(|node| node.to_string()).collect();
        let detail = format!(
            "slot {slot} lost most of its voters with the disks of nodes {}; an administrator has to recover it with \
             `hcube cluster unsafe-recover`",
            nodes.join(", ")
        );
        Some(Problem::new(Code::MajorityLost, detail).with("slot", slot.0).retry_after_ms(RECOVERY_RETRY_MS))
    }

    /// See [`Caller::authorize`].
    pub fn authorize(&self, action: AccessAction, resource: Resource<'_>) -> Result<(), Problem> {
        self.caller.authorize(&self.handle.meta(), action, resource).map(drop)
    }

    /// The name under which a consumer group of the client is stored, see [`Caller::group_name`].
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`.
    pub fn group_name(&self, topic: &Topic, name: &Name, action: AccessAction) -> Result<Name, Problem> {
        self.caller.group_name(&self.handle.meta(), topic, name, action)
    }

    /// The name of a stored consumer group for the client, see [`Caller::own_group_name`].
    pub fn own_group_name(&self, topic: &Topic, stored: &Name) -> Option<Name> {
        self.caller.own_group_name(&self.handle.meta(), topic, stored)
    }

    /// The name under which a publisher of the client is registered, see [`Caller::registered_name`].
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`.
    pub fn registered_name(&self, name: &Name) -> Result<Name, Problem> {
        self.caller.registered_name(&self.handle.meta(), name)
    }

    /// The client's tenant and its limits. `None` without a tenant.
    pub fn quota(&self) -> Option<(&Arc<str>, Quota)> {
        let tenant = self.caller.tenant()?;
        let meta = self.handle.meta();
        let mut quota = self.caller.quota(&meta.access);
        let of_kafka = self.caller.client_quota(&meta, ClientQuotaKey::ProducerBytes, 1.0);
        quota.publish_bytes_per_second = quota.publish_bytes_per_second.into_iter().chain(of_kafka).min();
        Some((tenant, quota))
    }

    /// Waits until the client may no longer use the topic, and returns the reason.
    pub async fn revoked(&self, access: AccessAction, topic: &Topic) -> Problem {
        self.caller.revoked(&self.handle, access, topic).await
    }

    /// Waits until this peer has applied a committed change. Gives up after [`APPLY_TIMEOUT`].
    pub async fn wait_applied(&self, is_applied: impl Fn(&Meta) -> bool) {
        let _elapsed = tokio::time::timeout(APPLY_TIMEOUT, self.handle.wait_for_meta(is_applied)).await;
    }

    /// The current metadata and status.
    pub fn view(&self) -> ClusterView {
        ClusterView::new(self.handle.status(), self.handle.meta())
    }
}

/// A topic as requests name it.
pub(crate) fn topic_ref(topic: &Topic) -> TopicRef {
    TopicRef { name: topic.name.clone(), id: topic.id, version: topic.version }
}
