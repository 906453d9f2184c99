//! The actions and notices of a plan.

use hcube_api::admin::BootstrapMember;
use hcube_api::archive::PutArchive;
use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use hcube_crd::Amount;

/// All actions are idempotent. `ordinal` is the number of the pod, which equals its vertex.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlanAction {
    /// Generate a cluster ID and record it with the number of peers to bootstrap.
    AssignClusterId {
        peers: u16,
    },
    /// Resume the cluster that exists on the volumes.
    Adopt {
        cluster: ClusterId,
    },
    /// Create the cluster.
    Bootstrap {
        cluster: ClusterId,
        members: Vec<BootstrapMember>,
    },
    /// Create the cluster from an archive. It takes several reconciles.
    Restore {
        cluster: ClusterId,
        members: Vec<BootstrapMember>,
    },
    /// Record that the cluster exists.
    MarkBootstrapped,
    SetReplication {
        replication: u8,
    },
    SetBalancing {
        enabled: bool,
    },
    /// Enable the archive, or change its settings.
    EnableArchive(PutArchive),
    DisableArchive,
    /// Add a peer to the cluster.
    Add {
        ordinal: u16,
        incarnation: Incarnation,
        zone: String,
        /// The node whose volume was lost.
        replaces: Option<NodeId>,
    },
    Drain {
        ordinal: u16,
        node: NodeId,
    },
    /// Cancel the drain of this member and of all lower ones.
    CancelDrain {
        ordinal: u16,
        node: NodeId,
    },
    /// Permanently remove a member, and mark its volume claim as retired.
    Remove {
        ordinal: u16,
        node: NodeId,
        /// Uid of its volume claim.
        claim: Option<String>,
    },
    /// Empty the data directory of a pod, if it still has this ID.
    Discard {
        ordinal: u16,
        incarnation: Incarnation,
        why: String,
    },
    /// Mark the claim of a pod that is no member, so that scaling down does not delete the data on its volume.
    KeepClaim {
        ordinal: u16,
    },
    DeleteClaim {
        ordinal: u16,
        uid: String,
        why: &'static str,
    },
    /// Delete a pod, so that it is recreated from the current template.
    Restart {
        ordinal: u16,
        uid: String,
        why: String,
    },
    /// Request a larger volume.
    Expand {
        ordinal: u16,
        size: Amount,
    },
    /// Delete the StatefulSet but not its pods. The next reconcile creates it with new volume settings.
    RecreateStatefulSet {
        uid: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The operator waits for something and retries.
    Waiting,
    /// Pods are being replaced. This continues even if something else is stalled.
    Progressing,
    /// A peer is draining.
    Draining,
    /// The cluster works with reduced redundancy.
    Degraded,
    /// The user has to fix something.
    Stalled,
}

/// A problem that needs no condition, because the hypercube works. It becomes an Event of the type Warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanWarning {
    pub reason: &'static str,
    pub message: String,
}

/// A message for the conditions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub severity: Severity,
    /// A CamelCase reason, as in Kubernetes conditions.
    pub reason: &'static str,
    pub message: String,
}
