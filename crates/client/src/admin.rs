//! Client of the administration port.

mod archive;

use hcube_api::access::{AccessPolicy, AccessRules, BlockIdentity, PutToken};
use hcube_api::accounts::{
    AccessDetails, BlockTarget, PolicyDefinition, RenewToken, SetPassword, TokenDefinition, TokenPatch,
    UserList,
};
use hcube_api::acls::AclList;
use hcube_api::admin::{
    AddMember, Bootstrap, Bootstrapped, ClusterRef, DiscardDirectory, MemberStatus, Members, PatchCluster,
    PeerIdentity, PodDiagnosis, ReadReplicas, Recovered, Removed, ScrubStatus, SetReadReplicas, SkipLost,
    StartScrub, UnsafeRecover,
};
use hcube_api::cluster::Rebalance;
use hcube_api::load::{Balancing, SetBalancing};
use hcube_api::paths;
use hcube_api::quotas::QuotasPatch;
use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use hcube_core::topic::Name;
use reqwest::{Method, StatusCode, Url};

use crate::builder::ClientBuilder;
use crate::client::Client;
use crate::error::Error;
use crate::request::ApiRequest;

pub use archive::advance_restore;

/// Result of [`Admin::add`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddedMember {
    /// The member.
    pub member: MemberStatus,
    /// Whether this request added the member. It is also false if an earlier attempt of the request did.
    pub is_new: bool,
}

/// A client of the administration port of one peer. Cheap to clone.
///
/// Every peer can execute every change. Changes are idempotent, so they are retried if their result is unknown. All of
/// them can fail with `unauthorized`, `wrong-cluster`, `not-ready`, `no-leader` and `timeout`. After `timeout` the change
/// may still be made.
#[derive(Debug, Clone)]
pub struct Admin {
    client: Client,
}

impl Admin {
    /// Creates a client of the administration port at `endpoint`, with the bearer token of the peer.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the endpoint is not an HTTP URL, if it is an `http` URL of a host that is not a
    /// loopback address, or if the token has invalid characters.
    pub fn new(endpoint: Url, token: &str) -> Result<Self, Error> {
        Self::from_builder(Client::builder([endpoint]), token)
    }

    /// Creates a client from a configured builder, which must have exactly one endpoint.
    ///
    /// # Errors
    /// See [`Admin::new`].
    pub fn from_builder(builder: ClientBuilder, token: &str) -> Result<Self, Error> {
        let builder = builder.discover_members(false).admin_token(token);
        Ok(Self { client: builder.build()? })
    }

    /// Creates a hypercube. Send the request to exactly one of the founders.
    ///
    /// # Errors
    /// `unauthorized`, `wrong-cluster`, `already-bootstrapped`; see [`Error`].
    pub async fn bootstrap(&self, bootstrap: &Bootstrap) -> Result<Bootstrapped, Error> {
        let request = ApiRequest::new(Method::POST, paths::BOOTSTRAP).json(bootstrap);
        self.client.execute(&request).await?.json()
    }

    /// Returns incarnation, cluster ID and node ID of the peer.
    ///
    /// # Errors
    /// `unauthorized`; see [`Error`].
    pub async fn identity(&self) -> Result<PeerIdentity, Error> {
        self.client.execute(&ApiRequest::get(paths::IDENTITY)).await?.json()
    }

    /// Returns what keeps the peer in a Kubernetes pod from working.
    ///
    /// # Errors
    /// `not-found` from other peers and from older versions; see [`Error`].
    pub async fn pod_report(&self) -> Result<PodDiagnosis, Error> {
        self.client.execute(&ApiRequest::get(paths::POD)).await?.json()
    }

    /// Deletes the data of the peer in a Kubernetes pod. The peer does not check whether other peers have that data.
    ///
    /// # Errors
    /// `invalid-argument` if its data directory has another ID or is empty; see [`Admin::pod_report`].
    pub async fn discard_pod_data(&self, incarnation: Incarnation) -> Result<(), Error> {
        let request =
            ApiRequest::new(Method::POST, paths::POD_DISCARD).json(&DiscardDirectory { incarnation });
        self.client.execute(&request).await.map(drop)
    }

    /// Returns the members from the view of the peer.
    ///
    /// # Errors
    /// `not-ready`; see [`Error`].
    pub async fn members(&self) -> Result<Members, Error> {
        self.client.execute(&ApiRequest::get(paths::MEMBERS)).await?.json()
    }

    /// Adds a peer at the next vertex, or replaces a member that lost its disk.
    ///
    /// # Errors
    /// `vertex-taken`, `not-next`, `too-many-peers`, `incarnation-used`, `not-replaced`, `still-alive`,
    /// `drain-in-progress`, `unknown-node`, `node-retired`; see [`Error`].
    pub async fn add(&self, new: &AddMember) -> Result<AddedMember, Error> {
        let response = self.client.execute(&ApiRequest::new(Method::POST, paths::MEMBERS).json(new)).await?;
        Ok(AddedMember { member: response.json()?, is_new: response.status == StatusCode::CREATED })
    }

    /// Starts to drain a member: its replicas move to other members. [`Admin::members`] reports the progress.
    ///
    /// # Errors
    /// `unknown-node`, `node-retired`, `not-highest`, `too-few-peers`, `drain-limit`; see [`Error`].
    pub async fn drain(&self, node: NodeId, cluster: ClusterId) -> Result<MemberStatus, Error> {
        let request =
            ApiRequest::new(Method::POST, paths::drain(node)).json(&ClusterRef { cluster_id: cluster });
        self.client.execute(&request).await?.json()
    }

    /// Cancels the drain of a member and of all members at lower vertices.
    ///
    /// # Errors
    /// `unknown-node`, `node-retired`; see [`Error`].
    pub async fn cancel_drain(&self, node: NodeId, cluster: ClusterId) -> Result<MemberStatus, Error> {
        let request = ApiRequest::new(Method::POST, paths::cancel_drain(node))
            .json(&ClusterRef { cluster_id: cluster });
        self.client.execute(&request).await?.json()
    }

    /// Removes a drained member permanently.
    ///
    /// # Errors
    /// `not-empty` while it has replicas; `not-draining`, `not-highest`, `unknown-node`; see [`Error`].
    pub async fn remove(&self, node: NodeId, cluster: ClusterId) -> Result<Removed, Error> {
        self.client.execute(&ApiRequest::new(Method::DELETE, paths::member(node, cluster))).await?.json()
    }

    /// Sets the replication factor.
    ///
    /// # Errors
    /// `invalid-argument`; `too-few-peers` if fewer peers remain after all drains; see [`Error`].
    pub async fn set_replication(&self, cluster: ClusterId, replication: u8) -> Result<Rebalance, Error> {
        self.patch(&PatchCluster { cluster_id: cluster, replication: Some(replication), paused: None }).await
    }

    /// Pauses or resumes replica moves.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_paused(&self, cluster: ClusterId, paused: bool) -> Result<Rebalance, Error> {
        self.patch(&PatchCluster { cluster_id: cluster, replication: None, paused: Some(paused) }).await
    }

    /// Returns the scrubs and repairs of all peers, and the lost messages.
    ///
    /// # Errors
    /// `not-ready` below feature level 4; see [`Error`].
    pub async fn scrub_status(&self) -> Result<ScrubStatus, Error> {
        self.client.execute(&ApiRequest::get(paths::SCRUB)).await?.json()
    }

    /// Starts a check of all files.
    ///
    /// # Errors
    /// As [`Self::scrub_status`].
    pub async fn start_scrub(&self, request: &StartScrub) -> Result<ScrubStatus, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::SCRUB).json(request)).await?.json()
    }

    /// Begins to skip the lost messages of a partition. It is done when the status no longer lists them.
    ///
    /// # Errors
    /// `unknown-topic`; `invalid-argument` if no message follows them; see [`Error`].
    pub async fn skip_lost(
        &self,
        topic: &Name,
        cluster: ClusterId,
        partition: u16,
    ) -> Result<ScrubStatus, Error> {
        let request = ApiRequest::new(Method::POST, paths::SKIP_LOST.replace("{topic}", topic.as_str()));
        self.client.execute(&request.json(&SkipLost { cluster_id: cluster, partition })).await?.json()
    }

    /// Returns whether balancing by load is on, and its last moves.
    ///
    /// # Errors
    /// `not-found` from older versions; see [`Error`].
    pub async fn balancing(&self) -> Result<Balancing, Error> {
        self.client.execute(&ApiRequest::get(paths::BALANCING)).await?.json()
    }

    /// Turns balancing by load on or off.
    ///
    /// # Errors
    /// `not-ready` below feature level 3; see [`Error`].
    pub async fn set_balancing(&self, cluster: ClusterId, enabled: bool) -> Result<Balancing, Error> {
        let body = SetBalancing { cluster_id: cluster, enabled };
        self.client.execute(&ApiRequest::new(Method::PUT, paths::BALANCING).json(&body)).await?.json()
    }

    async fn patch(&self, patch: &PatchCluster) -> Result<Rebalance, Error> {
        self.client.execute(&ApiRequest::new(Method::PATCH, paths::CLUSTER).json(patch)).await?.json()
    }

    /// Recovers the slots that permanently lost most of their voters with these nodes. Messages that only the lost disks
    /// had are gone, even if they were acknowledged.
    ///
    /// # Errors
    /// `not-lost` and `still-alive` for nodes that are still members; `unknown-node`; `survivor-unreachable` if a peer that may
    /// have the most recent copy does not respond; `stale`; see [`Error`].
    pub async fn unsafe_recover(&self, cluster: ClusterId, lost: &[NodeId]) -> Result<Recovered, Error> {
        self.recover(cluster, lost, false).await
    }

    /// Recovers the metadata after the permanent loss of most of its voters with these nodes. The most recent copy that is
    /// left is used.
    ///
    /// # Errors
    /// `metadata-not-lost` if it has a leader or can elect one; `still-alive`, `unknown-node`; `survivor-unreachable` if a peer
    /// that is not in `lost` does not respond; `stale`; see [`Error`].
    pub async fn unsafe_recover_metadata(
        &self,
        cluster: ClusterId,
        lost: &[NodeId],
    ) -> Result<Recovered, Error> {
        self.recover(cluster, lost, true).await
    }

    async fn recover(&self, cluster: ClusterId, lost: &[NodeId], metadata: bool) -> Result<Recovered, Error> {
        let body =
            UnsafeRecover { cluster_id: cluster, lost: lost.to_vec(), accept_data_loss: true, metadata };
        self.client.execute(&ApiRequest::new(Method::POST, paths::UNSAFE_RECOVER).json(&body)).await?.json()
    }

    /// Returns the access rules that the peer applies.
    ///
    /// # Errors
    /// `not-ready`; see [`Error`].
    pub async fn access_rules(&self) -> Result<AccessRules, Error> {
        self.client.execute(&ApiRequest::get(paths::ACCESS)).await?.json()
    }

    /// Like [`Self::access_rules`], with observers, secrets and blocked users.
    ///
    /// # Errors
    /// `not-ready`; see [`Error`].
    pub async fn access_details(&self) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::get(paths::ACCESS)).await?.json()
    }

    /// Like [`Self::set_access_policy`], with the right to observe.
    ///
    /// # Errors
    /// `limit-reached`; `invalid-argument` if that right is used below feature level 4; see [`Error`].
    pub async fn define_policy(&self, policy: &PolicyDefinition) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::new(Method::PUT, paths::ACCESS).json(policy)).await?.json()
    }

    /// Like [`Self::put_token`], with the right to observe.
    ///
    /// # Errors
    /// Those of [`Self::define_policy`].
    pub async fn define_token(&self, name: &Name, token: &TokenDefinition) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::new(Method::PUT, paths::token(name)).json(token)).await?.json()
    }

    /// Changes the rights of a static token. Its secrets stay.
    ///
    /// # Errors
    /// `not-found` without such a token; `invalid-argument`, also below feature level 5; see [`Error`].
    pub async fn alter_token(&self, name: &Name, patch: &TokenPatch) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::new(Method::PATCH, paths::token(name)).json(patch)).await?.json()
    }

    /// Changes single quotas.
    ///
    /// # Errors
    /// `invalid-argument` for a limit without an effect, on Kubernetes, and below feature level 5; see [`Error`].
    pub async fn alter_quotas(&self, patch: &QuotasPatch) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::new(Method::PATCH, paths::QUOTAS).json(patch)).await?.json()
    }

    /// Adds ACLs, and returns all of them. One that exists stays as it is.
    ///
    /// # Errors
    /// `invalid-argument` for an ACL without an effect; `limit-reached`; see [`Error`].
    pub async fn create_acls(&self, acls: &AclList) -> Result<UserList, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::ACLS).json(acls)).await?.json()
    }

    /// Removes those of these ACLs that exist, and returns all others.
    ///
    /// # Errors
    /// `invalid-argument`; see [`Error`].
    pub async fn delete_acls(&self, acls: &AclList) -> Result<UserList, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::DELETE_ACLS).json(acls)).await?.json()
    }

    /// Gives a static token a new secret. The previous ones work until they expire or are retired.
    ///
    /// # Errors
    /// `not-found` without such a token; `invalid-argument` below feature level 4; see [`Error`].
    pub async fn renew_token(&self, name: &Name, secret: &RenewToken) -> Result<AccessDetails, Error> {
        self.client
            .execute(&ApiRequest::new(Method::POST, paths::token(name) + "/renew").json(secret))
            .await?
            .json()
    }

    /// Ends all secrets of a static token except for the newest.
    ///
    /// # Errors
    /// Those of [`Self::renew_token`].
    pub async fn retire_secrets(&self, name: &Name) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::token(name) + "/retire")).await?.json()
    }

    /// Returns Kafka's users and their ACLs.
    ///
    /// # Errors
    /// `not-found` from older versions; see [`Error`].
    pub async fn users(&self) -> Result<UserList, Error> {
        self.client.execute(&ApiRequest::get(paths::USERS)).await?.json()
    }

    /// Creates, changes or deletes a user.
    ///
    /// # Errors
    /// `limit-reached`; `invalid-argument`, also below feature level 4; see [`Error`].
    pub async fn set_password(&self, change: &SetPassword) -> Result<AccessDetails, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::PASSWORD).json(change)).await?.json()
    }

    /// Like [`Self::block`] and [`Self::unblock`], also for users.
    ///
    /// # Errors
    /// `limit-reached` if there are too many blocks; see [`Error`].
    pub async fn set_blocked(&self, target: &BlockTarget, is_blocked: bool) -> Result<AccessDetails, Error> {
        let path = if is_blocked { paths::BLOCK } else { paths::UNBLOCK };
        self.client.execute(&ApiRequest::new(Method::POST, path).json(target)).await?.json()
    }

    /// Replaces the admitted namespaces and all grants.
    ///
    /// # Errors
    /// `limit-reached` if the rules are too large; see [`Error`].
    pub async fn set_access_policy(&self, policy: &AccessPolicy) -> Result<AccessRules, Error> {
        self.client.execute(&ApiRequest::new(Method::PUT, paths::ACCESS).json(policy)).await?.json()
    }

    /// Creates or replaces a static token.
    ///
    /// # Errors
    /// `limit-reached` if there are too many; see [`Error`].
    pub async fn put_token(&self, name: &Name, token: &PutToken) -> Result<AccessRules, Error> {
        self.client.execute(&ApiRequest::new(Method::PUT, paths::token(name)).json(token)).await?.json()
    }

    /// Revokes a static token. Succeeds if there is none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn remove_token(&self, name: &Name) -> Result<AccessRules, Error> {
        self.client.execute(&ApiRequest::new(Method::DELETE, paths::token(name))).await?.json()
    }

    /// Denies everything to an identity, on open connections as well.
    ///
    /// # Errors
    /// `limit-reached` if there are too many blocks; see [`Error`].
    pub async fn block(&self, identity: &BlockIdentity) -> Result<AccessRules, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::BLOCK).json(identity)).await?.json()
    }

    /// Removes the block of an identity.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn unblock(&self, identity: &BlockIdentity) -> Result<AccessRules, Error> {
        self.client.execute(&ApiRequest::new(Method::POST, paths::UNBLOCK).json(identity)).await?.json()
    }

    /// Sets the number of read replicas of a topic.
    ///
    /// # Errors
    /// `unknown-topic`, `invalid-argument`; see [`Error`].
    pub async fn set_read_replicas(
        &self,
        topic: &Name,
        cluster: ClusterId,
        count: u8,
    ) -> Result<ReadReplicas, Error> {
        let body = SetReadReplicas { cluster_id: cluster, count };
        let request = ApiRequest::new(Method::PUT, paths::read_replicas(topic)).json(&body);
        self.client.execute(&request).await?.json()
    }
}
