//! Bootstraps the cluster exactly once, or adopts a cluster that exists on the volumes.

use hcube_api::admin::{BootstrapMember, PeerIdentity};
use hcube_core::ids::{ClusterId, Vertex};

use super::{PlanAction, PlanInput, ReconcilePlan};
use crate::observe::state::IdentityReply;

/// Adopts the cluster ID that the volumes hold. Assigns a new one if all volumes are empty. `old_data` has checked that they hold
/// at most one.
pub(super) fn assign_cluster_id(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    let joined = joined(input);
    if let Some(cluster) = joined.iter().find_map(|(_, identity)| identity.cluster_id) {
        // A single foreign volume must not determine the cluster ID, so at least half of the pods have to agree or all
        // pods have to respond.
        let is_minority = joined.len() * 2 <= usize::from(plan.replicas);
        let usable = (0..plan.replicas).filter(|ordinal| !input.observed.unusable.contains(ordinal));
        let unreachable = first_unreachable(input, usable).filter(|_| is_minority);
        match (misplaced_volume(input, &joined), unreachable) {
            (Some(message), _) => plan.stall("VolumeMismatch", message),
            (None, Some(message)) => plan.wait("WaitingForPeers", message),
            (None, None) => plan.act(PlanAction::Adopt { cluster }),
        }
        return;
    }
    // The volume of an unreachable pod may hold an existing cluster.
    match first_unreachable(input, 0..plan.replicas) {
        Some(message) => plan.wait("WaitingForPeers", message),
        None => plan.act(PlanAction::AssignClusterId { peers: input.spec.replicas }),
    }
}

/// Bootstraps the cluster, unless a peer reports that it exists.
pub(super) fn bootstrap(input: PlanInput<'_>, cluster: ClusterId, plan: &mut ReconcilePlan) {
    let joined = joined(input);
    if joined.iter().any(|(_, identity)| identity.cluster_id != Some(cluster)) {
        // `old_data` reports these volumes.
        return;
    }
    if !joined.is_empty() {
        return plan.act(PlanAction::MarkBootstrapped);
    }
    let peers = input.status.bootstrap_peers.unwrap_or(input.spec.replicas);
    if let Some(message) = first_unreachable(input, 0..peers) {
        return plan.wait("WaitingForPeers", message);
    }
    let member = |ordinal: u16| {
        let identity = input.observed.identity(ordinal)?;
        Some(BootstrapMember {
            incarnation: identity.incarnation,
            vertex: Vertex(ordinal),
            peer_address: input.names.peer_address(ordinal),
            client_address: input.names.client_address(ordinal),
            zone: input.zone(ordinal),
        })
    };
    let members = (0..peers).filter_map(member).collect();
    plan.act(match input.spec.restore {
        Some(_) => PlanAction::Restore { cluster, members },
        None => PlanAction::Bootstrap { cluster, members },
    });
}

/// Handles a bootstrapped cluster of which no peer returned a view.
pub(super) fn without_view(input: PlanInput<'_>, cluster: ClusterId, plan: &mut ReconcilePlan) {
    let joined = joined(input);
    if joined.iter().any(|(_, identity)| identity.cluster_id != Some(cluster)) {
        // `old_data` reports these volumes.
        return;
    }
    let replies = &input.observed.identities;
    let is_empty = |reply: &IdentityReply| match reply {
        IdentityReply::Received(identity) => identity.cluster_id.is_none(),
        IdentityReply::Failed(_) => false,
    };
    if replies.len() >= usize::from(plan.replicas) && replies.values().all(is_empty) {
        return plan.stall(
            "VolumesLost",
            format!(
                "all volumes are empty, so the messages of hypercube {cluster} are lost. Restore the volumes. To start \
                 again without them, or from an archive with spec.restore, run {} and apply the resource again",
                input.kubectl(&format!("delete hypercube {}", input.names.name))
            ),
        );
    }
    let message = first_unreachable(input, 0..plan.replicas)
        .unwrap_or_else(|| "waiting for a peer that has joined the hypercube".into());
    plan.wait("PeersUnreachable", message);
}

/// Returns the pods that belong to a cluster.
fn joined(input: PlanInput<'_>) -> Vec<(u16, &PeerIdentity)> {
    let joined = input.observed.identities.keys().filter_map(|&ordinal| {
        let identity = input.observed.identity(ordinal)?;
        identity.cluster_id.map(|_| (ordinal, identity))
    });
    joined.collect()
}

/// Describes the first of these pods whose identity is unknown.
fn first_unreachable(input: PlanInput<'_>, mut ordinals: impl Iterator<Item = u16>) -> Option<String> {
    ordinals.find_map(|ordinal| {
        let pod = input.pod(ordinal);
        match input.observed.identities.get(&ordinal) {
            Some(IdentityReply::Received(_)) => None,
            Some(IdentityReply::Failed(error)) => {
                let logs = input.kubectl(&format!("logs {pod}"));
                Some(format!("waiting for {pod}, which does not respond: {error}; see {logs}"))
            }
            None => Some(match input.observed.pods.get(&ordinal).and_then(|pod| pod.failure.as_ref()) {
                Some(failure) => format!("waiting for {pod}, which does not run: {}", failure.message),
                None => format!("waiting for {pod} to start"),
            }),
        }
    })
}

/// Describes the first pod whose volume belongs to another vertex.
fn misplaced_volume(input: PlanInput<'_>, joined: &[(u16, &PeerIdentity)]) -> Option<String> {
    let (ordinal, vertex) = joined.iter().find_map(|(ordinal, identity)| {
        identity.vertex.filter(|vertex| vertex.0 != *ordinal).map(|vertex| (*ordinal, vertex))
    })?;
    let (pod, claim) = (input.pod(ordinal), input.names.claim(ordinal));
    Some(format!(
        "the volume of {pod} belongs to vertex {vertex}, not {ordinal}; bind each claim to its own volume again, \
         starting with {claim}"
    ))
}
