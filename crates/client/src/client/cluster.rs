//! Requests for the state of the hypercube.

use std::time::Duration;

use hcube_api::access::{AccessDecision, AccessQuery};
use hcube_api::archive::ArchiveOverview;
use hcube_api::cluster::{Cluster, ClusterQuery, Health, MemberState, PartitionRoute, Plan, PlanQuery};
use hcube_api::health::ClusterHealth;
use hcube_api::paths;
use hcube_api::usage::DiskList;
use hcube_core::topic::Name;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Client;
use crate::error::Error;
use crate::request::ApiRequest;

/// How long another peer may take to return its view, if the first one sees most members as down.
const OTHER_VIEW_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// Returns members, slots and edges from the view of the responding peer.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        self.request_cluster(paths::CLUSTER.into()).await
    }

    /// Returns members, slots and edges as all members report them: with the state of each member, and the leader of each
    /// slot. Peers of feature level 1 return only what they know themselves, as [`Client::cluster`] does.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn whole_cluster(&self) -> Result<Cluster, Error> {
        let target = format!("{}?{}", paths::CLUSTER, ClusterQuery { whole: true }.to_query());
        let first = self.request_cluster(target.clone()).await?;
        let up = |cluster: &Cluster| {
            cluster.members.iter().filter(|member| member.state != MemberState::Down).count()
        };
        if 2 * up(&first) > first.members.len() {
            return Ok(first);
        }
        // The peer may be the one that has lost its connections, so ask the others too.
        let mut views = JoinSet::new();
        for other in first.members.iter().filter(|member| member.label != first.reported_by) {
            if let Ok(only) = self.only_member(&other.client_address) {
                let target = target.clone();
                views.spawn(async move { timeout(OTHER_VIEW_TIMEOUT, only.request_cluster(target)).await });
            }
        }
        let mut best = first;
        while let Some(view) = views.join_next().await {
            if let Ok(Ok(Ok(view))) = view
                && up(&view) > up(&best)
            {
                best = view;
            }
        }
        Ok(best)
    }

    async fn request_cluster(&self, target: String) -> Result<Cluster, Error> {
        let cluster: Cluster = self.execute(&ApiRequest::get(target)).await?.json()?;
        if self.inner.config.discover_members {
            self.inner.directory.set_members(&cluster);
        }
        Ok(cluster)
    }

    /// Returns the route of a publish from the responding peer to the leader of the partition.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-partition`; see [`Error`].
    pub async fn route(&self, topic: &Name, partition: u16) -> Result<PartitionRoute, Error> {
        self.execute(&ApiRequest::get(paths::route(topic, partition))).await?.json()
    }

    /// Returns the replica moves that another number of peers or replicas would cause. Nothing is changed.
    ///
    /// # Errors
    /// `invalid-argument`; `too-few-peers` if there would be fewer peers than replicas; see [`Error`].
    pub async fn plan(&self, query: &PlanQuery) -> Result<Plan, Error> {
        let query = query.to_query();
        let separator = if query.is_empty() { "" } else { "?" };
        self.execute(&ApiRequest::get(format!("{}{separator}{query}", paths::PLAN))).await?.json()
    }

    /// Returns the load of the peers and of the busiest partitions, and the last moves that it has caused.
    ///
    /// # Errors
    /// `not-found` from older versions; see [`Error`].
    pub async fn load(&self) -> Result<hcube_api::load::ClusterLoad, Error> {
        self.execute(&ApiRequest::get(paths::LOAD)).await?.json()
    }

    /// Returns whether this client may do something with a topic, and the rule that decides it. Administrators can also
    /// check the rights of other identities.
    ///
    /// # Errors
    /// `forbidden` for another identity without administrative rights; see [`Error`].
    pub async fn check_access(&self, query: &AccessQuery) -> Result<AccessDecision, Error> {
        self.execute(&ApiRequest::get(format!("{}?{}", paths::ACCESS, query.to_query()))).await?.json()
    }

    /// Checks the liveness of a peer. To check a specific one, use [`Client::only`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn health(&self) -> Result<Health, Error> {
        self.execute(&ApiRequest::get(paths::HEALTH)).await?.json()
    }

    /// Waits until a peer is ready, up to the retry timeout.
    ///
    /// # Errors
    /// `not-ready`, `damaged`; see [`Error`].
    pub async fn ready(&self) -> Result<Health, Error> {
        self.execute(&ApiRequest::get(paths::READY)).await?.json()
    }

    /// Returns the problems of peers, links, disks and slots, as far as the responding peer can find them.
    ///
    /// # Errors
    /// `not-found` from peers of earlier versions; see [`Error`].
    pub async fn cluster_health(&self) -> Result<ClusterHealth, Error> {
        self.execute(&ApiRequest::get(paths::CLUSTER_HEALTH)).await?.json()
    }

    /// Returns the restore points of the archive.
    ///
    /// # Errors
    /// `not-found` from peers of earlier versions; see [`Error`].
    pub async fn archive(&self) -> Result<ArchiveOverview, Error> {
        self.execute(&ApiRequest::get(paths::ARCHIVE)).await?.json()
    }

    /// Returns the disks of the peers. Below feature level 3, only that of the responding peer.
    ///
    /// # Errors
    /// `not-found` from peers of earlier versions; see [`Error`].
    pub async fn disks(&self) -> Result<DiskList, Error> {
        self.execute(&ApiRequest::get(paths::DISKS)).await?.json()
    }

    /// Returns the metrics of a peer in the Prometheus text format.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn metrics(&self) -> Result<String, Error> {
        let response = self.execute(&ApiRequest::get(paths::METRICS)).await?;
        String::from_utf8(response.body.to_vec()).map_err(|error| response.invalid(error.to_string()))
    }

    /// Returns the OpenAPI document of the client port.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn openapi(&self) -> Result<serde_json::Value, Error> {
        self.execute(&ApiRequest::get(paths::OPENAPI)).await?.json()
    }
}
