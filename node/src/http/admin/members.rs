//! Changes members, replication and read replicas. Each change is one command in the log of the metadata.

use hcube_api::admin::{
    AddMember, ClusterRef, Members, PatchCluster, ReadReplicas, Removed, SetReadReplicas, cluster_query,
};
use hcube_api::load::SetBalancing;
use hcube_api::{Code, Problem, json};
use hcube_core::ids::{ClusterId, NodeId};
use hcube_core::topic::Name;
use hcube_metadata::{Change, Changed, Member};
use hcube_protocol::request::ChangeMember;
use http::StatusCode;

use crate::http::body::Response;
use crate::http::{load, response};
use crate::service::broker::BrokerClient;
use crate::service::cluster::member_status::MemberStates;
use crate::service::cluster::plan_cache::PlanCache;
use crate::service::error::unknown_topic;

/// The operations of the administration port. Every peer serves them, not only the leader of the metadata.
#[derive(Debug)]
pub(super) struct AdminService<'s> {
    pub plan_cache: &'s PlanCache,
    pub broker: BrokerClient,
}

impl AdminService<'_> {
    /// `GET /v1/members`
    pub async fn list(&self) -> Result<Response, Problem> {
        let view = self.broker.view();
        let (states, plan) = (MemberStates::new(&view), self.plan_cache.plan(&view.meta).await?);
        let status = |member| states.status(member, &plan);
        let body = Members {
            cluster_id: view.meta.cluster,
            epoch: view.meta.epoch,
            paused: view.meta.paused,
            members: states.members().into_iter().map(status).collect(),
            lost: states.lost(),
        };
        Ok(response::json(StatusCode::OK, &body))
    }

    /// `POST /v1/members`
    pub async fn add(&self, body: &[u8]) -> Result<Response, Problem> {
        let add: AddMember = json::from_slice(body)?;
        add.check()?;
        self.check_cluster(add.cluster_id)?;
        let before = self.broker.handle.meta();
        let member = self.change_member(Change::AddMember(add.into())).await?;
        self.broker
            .wait_applied(|meta| {
                meta.members.contains_key(&member.node) || meta.retired.contains_key(&member.incarnation)
            })
            .await;
        let created = !before.members.contains_key(&member.node);
        self.member_response(if created { StatusCode::CREATED } else { StatusCode::OK }, &member).await
    }

    /// `POST /v1/members/{node_id}/drain`
    pub async fn drain(&self, node: NodeId, body: &[u8]) -> Result<Response, Problem> {
        let ClusterRef { cluster_id } = json::from_slice(body)?;
        self.check_cluster(cluster_id)?;
        let member = self.change_status(Change::Drain { node }).await?;
        self.member_response(StatusCode::ACCEPTED, &member).await
    }

    /// `POST /v1/members/{node_id}/cancel-drain`
    pub async fn cancel_drain(&self, node: NodeId, body: &[u8]) -> Result<Response, Problem> {
        let ClusterRef { cluster_id } = json::from_slice(body)?;
        self.check_cluster(cluster_id)?;
        let member = self.change_status(Change::CancelDrain { node }).await?;
        self.member_response(StatusCode::OK, &member).await
    }

    /// `DELETE /v1/members/{node_id}`
    pub async fn remove(&self, node: NodeId, query: Option<&str>) -> Result<Response, Problem> {
        self.check_cluster(cluster_query(query)?)?;
        self.change(Change::RemoveMember { node }).await?;
        self.broker.wait_applied(|meta| !meta.members.contains_key(&node)).await;
        Ok(response::json(StatusCode::OK, &Removed { removed: true, node_id: node }))
    }

    /// `PATCH /v1/cluster`
    pub async fn alter(&self, body: &[u8]) -> Result<Response, Problem> {
        let patch: PatchCluster = json::from_slice(body)?;
        patch.check()?;
        self.check_cluster(patch.cluster_id)?;
        // Pausing comes first and resuming last, so that no slot moves before the replication is changed.
        if patch.paused == Some(true) {
            self.set_paused(true).await?;
        }
        if let Some(replication) = patch.replication {
            self.change(Change::SetReplication { replication }).await?;
            self.broker.wait_applied(|meta| meta.replication == replication).await;
        }
        if patch.paused == Some(false) {
            self.set_paused(false).await?;
        }
        let plan = self.plan_cache.plan(&self.broker.handle.meta()).await?;
        Ok(response::json(StatusCode::OK, &plan.rebalance()))
    }

    async fn set_paused(&self, paused: bool) -> Result<(), Problem> {
        self.change(Change::SetPaused { paused }).await?;
        self.broker.wait_applied(|meta| meta.paused == paused).await;
        Ok(())
    }

    /// `GET /v1/balancing`
    pub fn balancing(&self) -> Response {
        response::json(StatusCode::OK, &load::balancing(&self.broker.view()))
    }

    /// `PUT /v1/balancing`
    pub async fn set_balancing(&self, body: &[u8]) -> Result<Response, Problem> {
        let SetBalancing { cluster_id, enabled } = json::from_slice(body)?;
        self.check_cluster(cluster_id)?;
        self.change(Change::SetBalancing { is_on: enabled }).await?;
        self.broker.wait_applied(|meta| meta.balancing.is_off != enabled).await;
        Ok(self.balancing())
    }

    /// `PUT /v1/topics/{topic}/read-replicas`
    pub async fn set_read_replicas(&self, topic: &Name, body: &[u8]) -> Result<Response, Problem> {
        let set: SetReadReplicas = json::from_slice(body)?;
        set.check()?;
        self.check_cluster(set.cluster_id)?;
        let count = set.count;
        let changed = self.change(Change::SetReadReplicas { topic: topic.clone(), count }).await;
        changed.map_err(|problem| match problem.code {
            Code::UnknownTopic => unknown_topic(topic),
            _ => problem,
        })?;
        self.broker
            .wait_applied(|meta| {
                meta.topic(topic).is_some_and(|topic| meta.read_replicas_of(topic.id) == count)
            })
            .await;
        Ok(response::json(StatusCode::OK, &ReadReplicas { topic: topic.clone(), count }))
    }

    /// Rejects requests that are meant for another hypercube.
    pub(super) fn check_cluster(&self, requested: ClusterId) -> Result<(), Problem> {
        let own = self.broker.handle.cluster();
        if own == requested {
            return Ok(());
        }
        let detail = format!("this peer belongs to hypercube {own}, not to {requested}");
        Err(Problem::new(Code::WrongCluster, detail))
    }

    pub(super) async fn change(&self, change: Change) -> Result<Changed, Problem> {
        Ok(self.broker.request(change).await?.answer)
    }

    async fn change_member(&self, change: Change) -> Result<Member, Problem> {
        Ok(self.broker.request(ChangeMember(change)).await?.answer)
    }

    /// Starts or cancels a drain, and waits until this peer has applied the change.
    async fn change_status(&self, change: Change) -> Result<Member, Problem> {
        let member = self.change_member(change).await?;
        self.broker
            .wait_applied(|meta| meta.members.get(&member.node).is_none_or(|m| m.status == member.status))
            .await;
        Ok(member)
    }

    async fn member_response(&self, status: StatusCode, member: &Member) -> Result<Response, Problem> {
        let view = self.broker.view();
        let (states, plan) = (MemberStates::new(&view), self.plan_cache.plan(&view.meta).await?);
        Ok(response::json(status, &states.status(member, &plan)))
    }
}
