//! The reason and note of the Event for each action.

use crate::count::counted;
use crate::names::ObjectNames;
use crate::plan::PlanAction;

pub(crate) fn action(action: &PlanAction, names: &ObjectNames) -> (&'static str, String) {
    let pod = |ordinal: &u16| names.pod(*ordinal);
    match action {
        PlanAction::AssignClusterId { peers } => {
            let peers = counted(*peers, "peer", "peers");
            ("ClusterIdAssigned", format!("assigned a cluster ID to a new hypercube of {peers}"))
        }
        PlanAction::Adopt { cluster } => {
            ("Adopted", format!("found hypercube {cluster} on the existing volumes and resumed it"))
        }
        PlanAction::Bootstrap { cluster, members } => {
            let peers = counted(members.len(), "peer", "peers");
            ("Bootstrapped", format!("bootstrapped hypercube {cluster} with {peers}"))
        }
        PlanAction::Restore { cluster, members } => {
            let peers = counted(members.len(), "peer", "peers");
            (
                "Restored",
                format!("restored the archive as hypercube {cluster} with {peers}; restart all clients"),
            )
        }
        PlanAction::EnableArchive(archive) => {
            ("ArchiveSet", format!("set the archive to {}", archive.store.url))
        }
        PlanAction::DisableArchive => ("ArchiveDisabled", "disabled the archive; its objects stay".into()),
        PlanAction::MarkBootstrapped => {
            ("Bootstrapped", "the peers report that the hypercube is already bootstrapped".into())
        }
        PlanAction::SetReplication { replication } => {
            ("ReplicationSet", format!("set the replication factor to {replication}"))
        }
        PlanAction::SetBalancing { enabled } => {
            ("BalancingSet", format!("turned balancing by load {}", if *enabled { "on" } else { "off" }))
        }
        PlanAction::Add { ordinal, replaces: Some(node), .. } => {
            ("Replaced", format!("{} replaces node {node}, whose volume was lost", pod(ordinal)))
        }
        PlanAction::Add { ordinal, .. } => ("Joined", format!("{} joined as vertex {ordinal}", pod(ordinal))),
        PlanAction::Drain { ordinal, node } => (
            "Draining",
            format!("draining {} (node {node}): other peers take over its replicas", pod(ordinal)),
        ),
        PlanAction::CancelDrain { ordinal, node } => (
            "DrainCancelled",
            format!("cancelled the drain of {} (node {node}) and of all lower pods", pod(ordinal)),
        ),
        PlanAction::Remove { ordinal, node, .. } => {
            ("Removed", format!("removed {} (node {node}) from the hypercube", pod(ordinal)))
        }
        PlanAction::Discard { ordinal, why, .. } => {
            ("DataDiscarded", format!("emptied the volume of {}: {why}", pod(ordinal)))
        }
        PlanAction::KeepClaim { ordinal } => (
            "VolumeKept",
            format!("the volume of {} came with data, so scaling down keeps its claim", pod(ordinal)),
        ),
        PlanAction::DeleteClaim { ordinal, why, .. } => {
            ("VolumeDeleted", format!("deleted the volume of {}: {why}", pod(ordinal)))
        }
        PlanAction::Restart { ordinal, why, .. } => {
            ("Restarting", format!("restarting {}: {why}", pod(ordinal)))
        }
        PlanAction::Expand { ordinal, size } => {
            ("VolumeExpanding", format!("expanding the volume of {} to {size}", pod(ordinal)))
        }
        PlanAction::RecreateStatefulSet { .. } => (
            "StatefulSetRecreated",
            "recreating the StatefulSet with new volume settings; its pods keep running".into(),
        ),
    }
}
