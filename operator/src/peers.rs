//! Requests to peers. Tests replace [`PeerClient`] by a fake.

pub(crate) mod any_peer;
mod http;

use futures_util::future::BoxFuture;
use hcube_api::accounts::PolicyDefinition;
use hcube_api::admin::{AddMember, Bootstrap, Members, PeerIdentity, PodDiagnosis};
use hcube_api::archive::{ArchiveOverview, PutArchive, RestoreReport, StartRestore};
use hcube_api::cluster::Cluster;
use hcube_api::groups::{GroupDescription, PutGroup};
use hcube_api::health::ClusterHealth;
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_api::load::Balancing;
use hcube_api::topics::{CreateTopic, MessageBytes, PatchTopic, TopicDetails, TopicSummary};
use hcube_api::usage::DiskList;
use hcube_client::{Error, Name};
use hcube_core::ids::{ClusterId, Incarnation, NodeId};

pub use http::HttpPeerClient;

use crate::names::ObjectNames;
use crate::secrets::HypercubeSecrets;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerEndpoint {
    pub ip: String,
    /// DNS name of the pod, which its certificate contains.
    pub host: String,
    /// CA certificates to trust, as PEM text.
    pub ca_certificates: String,
    /// Administration tokens, in the order to try them. During a rotation there are two.
    pub tokens: Vec<String>,
}

impl PeerEndpoint {
    pub fn new(names: &ObjectNames, ordinal: u16, ip: String, secrets: &HypercubeSecrets) -> Self {
        Self {
            ip,
            host: names.host(ordinal),
            ca_certificates: secrets.ca_certificates(),
            tokens: secrets.tokens.clone(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberChange {
    Bootstrap(Bootstrap),
    Add(AddMember),
    Drain(NodeId, ClusterId),
    CancelDrain(NodeId, ClusterId),
    /// Permanently removes a drained member.
    Remove(NodeId, ClusterId),
    SetReplication(ClusterId, u8),
    SetBalancing(ClusterId, bool),
    CheckArchive(PutArchive),
    EnableArchive(PutArchive),
    DisableArchive(ClusterId),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicChange {
    /// Creates the topic if it does not exist.
    Create(Name, CreateTopic),
    /// Changes the retention.
    Alter(Name, PatchTopic),
    /// Sets the size limit of messages.
    SetMessageBytes(Name, MessageBytes),
    /// Changes the compaction or the partitioner.
    SetKeys(Name, Box<hcube_api::topics::TopicPatch>),
    /// Deletes the topic and its messages.
    Delete(Name),
    SetReadReplicas(Name, ClusterId, u8),
    /// Creates a consumer group, or changes its settings.
    PutGroup(Name, Name, PutGroup),
}

/// Sends requests to peers. Each request completes or fails within seconds.
pub trait PeerClient: Send + Sync {
    fn identity<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<PeerIdentity, Error>>;
    fn report<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<PodDiagnosis, Error>>;
    /// Deletes the data of a peer, if its directory has this ID.
    fn discard<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        incarnation: Incarnation,
    ) -> BoxFuture<'a, Result<(), Error>>;
    fn members<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Members, Error>>;
    fn cluster<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Cluster, Error>>;
    fn health<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<ClusterHealth, Error>>;
    fn disks<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<DiskList, Error>>;
    fn balancing<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Balancing, Error>>;
    fn archive<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<ArchiveOverview, Error>>;
    fn restore<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        request: &'a StartRestore,
    ) -> BoxFuture<'a, Result<RestoreReport, Error>>;
    fn change_members<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        change: &'a MemberChange,
    ) -> BoxFuture<'a, Result<(), Error>>;
    fn topics<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<Vec<TopicSummary>, Error>>;
    /// Returns `None` if the topic does not exist.
    fn topic<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        name: &'a Name,
    ) -> BoxFuture<'a, Result<Option<TopicDetails>, Error>>;
    /// Returns the consumer groups of a topic.
    fn groups<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        topic: &'a Name,
    ) -> BoxFuture<'a, Result<Vec<GroupDescription>, Error>>;
    /// Returns the consumer groups of Kafka clients that read a topic.
    fn kafka_groups<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        topic: &'a Name,
    ) -> BoxFuture<'a, Result<Vec<KafkaGroupDescription>, Error>>;
    fn change_topic<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        change: &'a TopicChange,
    ) -> BoxFuture<'a, Result<(), Error>>;
    fn access_policy<'a>(&'a self, peer: &'a PeerEndpoint) -> BoxFuture<'a, Result<PolicyDefinition, Error>>;
    fn set_access_policy<'a>(
        &'a self,
        peer: &'a PeerEndpoint,
        policy: &'a PolicyDefinition,
    ) -> BoxFuture<'a, Result<(), Error>>;
}
