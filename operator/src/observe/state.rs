//! The observed state of one Hypercube: the planner's view of its Kubernetes objects and peers.

use std::collections::{BTreeMap, BTreeSet};

use hcube_api::admin::{MemberStatus, Members, PeerIdentity, PodDiagnosis};
use hcube_api::archive::ArchiveOverview;
use hcube_api::cluster::{Cluster, SlotPlacement};
use hcube_api::health::ClusterHealth;
use hcube_api::load::Balancing;
use hcube_api::usage::PeerDisk;
use hcube_core::ids::{ClusterId, NodeId};
use hcube_crd::Amount;

/// All maps and sets have the pod's ordinal as their key.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ObservedState {
    pub stateful_set: Option<ObservedStatefulSet>,
    pub pods: BTreeMap<u16, ObservedPod>,
    pub claims: BTreeMap<u16, ObservedClaim>,
    /// Replies of the peers to an identity request. Pods that terminate or have no address get no request.
    pub identities: BTreeMap<u16, IdentityReply>,
    /// Pods that have no identity, because their peer cannot start from its volume.
    pub unusable: BTreeSet<u16>,
    /// What keeps the peers from working. Empty while all is well. Older peers have no report.
    pub reports: BTreeMap<u16, PodDiagnosis>,
    /// The entries of [`crate::names::DISCARD_DATA_ANNOTATION`].
    pub discard_requests: BTreeSet<String>,
    /// See [`crate::names::ADOPT_DATA_ANNOTATION`].
    pub adopt_request: Option<ClusterId>,
    /// Pods that rejected all administration tokens.
    pub unauthorized: BTreeSet<u16>,
    /// The cluster as its peers report it, or `None` if no peer responded.
    pub view: Option<ObservedCluster>,
    pub storage_class: ObservedStorageClass,
    /// Why the StatefulSet controller cannot create pods that have been missing for a while.
    pub pod_creation_error: Option<String>,
    /// See [`crate::secrets::HypercubeSecrets::version`].
    pub secrets_version: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedStatefulSet {
    pub uid: String,
    pub replicas: u16,
    /// The number of pods that the operator has set last. `None` if an older operator has.
    pub applied_replicas: Option<u16>,
    /// Revision of the pod template, or `None` until Kubernetes has processed the last change.
    pub revision: Option<String>,
    /// Volume size in the claim template.
    pub storage: Amount,
    /// Storage class in the claim template, or `None` for the default class.
    pub storage_class: Option<String>,
    /// The secrets version in the pod template.
    pub secrets_version: String,
    /// The maximum feature level in the pod template.
    pub feature_level: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedPod {
    pub uid: String,
    pub ip: Option<String>,
    /// Name of the pod's Kubernetes node, or an empty string.
    pub machine: String,
    /// Zone of the pod's Kubernetes node, or an empty string if it is unknown.
    pub zone: String,
    pub ready: bool,
    pub terminating: bool,
    /// Revision of the template that the pod was created from.
    pub revision: Option<String>,
    pub failure: Option<PodFailure>,
    /// The restart count of its container, if the last restart followed a kill for memory.
    pub memory_restarts: Option<i32>,
}

/// The reason of a container that was killed for its memory.
pub const OOM_KILLED: &str = "OOMKilled";

/// Why a pod does not run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodFailure {
    /// For example `ImagePullBackOff`, `Unschedulable` or `CrashLoopBackOff`.
    pub reason: String,
    pub message: String,
    /// Whether the failure began so recently that it may solve itself.
    pub is_recent: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedClaim {
    pub uid: String,
    pub requested: Amount,
    /// Size of the volume, or `None` until the claim is bound.
    pub capacity: Option<Amount>,
    pub class: Option<String>,
    /// Whether the claim belongs to a member that joined after the bootstrap, or came with data.
    pub joined: bool,
    /// The removed node that used this claim.
    pub retired: Option<NodeId>,
    /// Whether a provisioner made the volume for this Hypercube, and was not requested to fill it.
    pub should_be_empty: bool,
    /// Whether the volume is a directory of minikube's default provisioner, which is named after the claim.
    pub is_minikube: bool,
    pub terminating: bool,
}

/// The result of an identity request to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdentityReply {
    Received(PeerIdentity),
    /// The request failed with this error.
    Failed(String),
}

/// The cluster as one of its peers reports it. It may be outdated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedCluster {
    pub members: Members,
    pub cluster: Cluster,
    /// `None` if it is unknown, and below the feature level that it needs.
    pub balancing: Option<Balancing>,
    /// Also `None` if it is unknown, and below the feature level that it needs.
    pub health: Option<ClusterHealth>,
    /// Likewise.
    pub archive: Option<ArchiveOverview>,
    /// Those that are known. Only read while there are surplus members.
    pub disks: Vec<PeerDisk>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ObservedStorageClass {
    /// The class was not read.
    #[default]
    Unknown,
    /// No class has this name.
    Missing(String),
    Exists {
        /// Whether the class allows volume expansion.
        expandable: bool,
    },
}

impl ObservedState {
    pub fn identity(&self, ordinal: u16) -> Option<&PeerIdentity> {
        match self.identities.get(&ordinal)? {
            IdentityReply::Received(identity) => Some(identity),
            IdentityReply::Failed(_) => None,
        }
    }

    /// Whether a pod responds, and has the volume of the member at its vertex.
    pub fn runs_member(&self, view: &ObservedCluster, ordinal: u16) -> bool {
        let both = self.identity(ordinal).zip(view.member_at(ordinal));
        both.is_some_and(|(identity, member)| identity.incarnation == member.incarnation)
    }

    /// Whether the view is from a ready pod. Any other peer may not have caught up since its disk returned from a snapshot.
    pub fn has_ready_reporter(&self, view: &ObservedCluster) -> bool {
        let ordinal = view.cluster.reported_by.vertex().0;
        self.is_ready(ordinal) && self.identity(ordinal).is_some_and(|identity| identity.ready != Some(false))
    }

    /// Whether a pod is ready and not terminating.
    pub fn is_ready(&self, ordinal: u16) -> bool {
        self.pods.get(&ordinal).is_some_and(|pod| pod.ready && !pod.terminating)
    }

    /// One more than the highest ordinal whose volume may hold data.
    pub fn claims_end(&self) -> u16 {
        let live = self.claims.iter().filter(|(_, claim)| claim.retired.is_none() && !claim.terminating);
        live.map(|(ordinal, _)| ordinal + 1).max().unwrap_or_default()
    }
}

impl ObservedCluster {
    /// The number of members.
    pub fn peers(&self) -> u16 {
        u16::try_from(self.members.members.len()).unwrap_or(u16::MAX)
    }

    pub fn member_at(&self, vertex: u16) -> Option<&MemberStatus> {
        self.members.members.iter().find(|member| member.vertex.0 == vertex)
    }
}

/// Returns the vertices of a slot's voting replicas. Replicas that still arrive do not vote, replicas that leave do.
pub fn voters(slot: &SlotPlacement) -> Vec<u16> {
    let arrived =
        slot.replicas.iter().filter(|label| !slot.readers.contains(label) && !slot.arriving.contains(label));
    arrived.chain(&slot.leaving).map(|label| label.vertex().0).collect()
}
