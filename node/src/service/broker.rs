//! Requests of clients to this peer's broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hcube_api::{Code, Problem};
use hcube_broker::request::{SlotStatus, TopicRef};
use hcube_broker::{Answer, Reply, Request};
use hcube_core::access::Quota;
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::meta::rebalancer::lacks_majority;
use hcube_core::meta::{Meta, Topic};
use hcube_core::topic::Name;

use super::caller::{Caller, TopicAccess};
use super::cluster_view::ClusterView;
use super::error::{self, RequestKind};
use super::memory::MemoryBudget;
use super::response_memory::{ResponseDraft, ResponseMemory};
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
pub(crate) struct BrokerReply {
    pub answer: Answer,
    pub path: Vec<Vertex>,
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
    pub async fn request_list(&self, request: Request) -> Result<BrokerReply, Problem> {
        self.memory.check()?;
        let reply = self.request(request).await?;
        self.memory.add(2 * hcube_broker::lists::list_bytes(&reply.answer))?;
        Ok(reply)
    }

    /// Sends a request that is not a publish, with the default timeout.
    ///
    /// # Errors
    /// The broker's error as a problem.
    pub async fn request(&self, request: Request) -> Result<BrokerReply, Problem> {
        self.request_with(request, RequestKind::Other, self.timeout_ms).await
    }

    /// Sends a request.
    ///
    /// # Errors
    /// The broker's error as a problem.
    pub async fn request_with(
        &self,
        request: Request,
        kind: RequestKind,
        timeout_ms: u32,
    ) -> Result<BrokerReply, Problem> {
        let shard = request.shard(&self.handle.meta());
        self.translate(self.handle.request(request, timeout_ms).await, kind, shard)
    }

    /// Translates the reply of a shard.
    ///
    /// # Errors
    /// The broker's error as a problem.
    pub fn translate(&self, reply: Reply, kind: RequestKind, shard: ShardId) -> Result<BrokerReply, Problem> {
        match reply.result {
            Ok(answer) => Ok(BrokerReply { answer, path: reply.path }),
            Err(error) => Err(self.explain(error::from_broker(&error, kind), shard)),
        }
    }

    /// Sends a read request to each of these nodes. The response has `None` for those that do not respond in time.
    pub async fn request_each<T>(
        &self,
        nodes: BTreeSet<NodeId>,
        request: impl Fn(NodeId) -> Request,
        select: impl Fn(Answer) -> Option<T>,
    ) -> BTreeMap<NodeId, Option<T>> {
        let send = async |node: NodeId| {
            let reply = self.request_with(request(node), RequestKind::Other, NODE_TIMEOUT_MS).await;
            (node, reply.ok().and_then(|BrokerReply { answer, .. }| select(answer)))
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
        let slots = |answer| if let Answer::NodeStatus(slots) = answer { Some(slots) } else { None };
        self.request_each(nodes, |node| Request::NodeStatus { node }, slots).await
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

    /// The name under which a consumer group of the client is stored, see [`Caller::group_name`].
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`.
    pub fn group_name(&self, topic: &Topic, name: &Name) -> Result<Name, Problem> {
        self.caller.group_name(&self.handle.meta().access, topic, name)
    }

    /// The name of a stored consumer group for the client, see [`Caller::own_group_name`].
    pub fn own_group_name(&self, topic: &Topic, stored: &Name) -> Option<Name> {
        self.caller.own_group_name(&self.handle.meta().access, topic, stored)
    }

    /// The name under which a publisher of the client is registered, see [`Caller::registered_name`].
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`.
    pub fn registered_name(&self, name: &Name) -> Result<Name, Problem> {
        self.caller.registered_name(&self.handle.meta().access, name)
    }

    /// The client's tenant and its limits. `None` without a tenant.
    pub fn quota(&self) -> Option<(&Arc<str>, Quota)> {
        let tenant = self.caller.tenant()?;
        Some((tenant, self.caller.quota(&self.handle.meta().access)))
    }

    /// Waits until the client may no longer use the topic, and returns the reason.
    pub async fn revoked(&self, access: TopicAccess, topic: &Topic) -> Problem {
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
