//! Collects the state of a Hypercube from the watches, its peers and, if needed, the Kubernetes API.

pub(crate) mod deleted_claims;
mod objects;
pub(crate) mod pod_creation;
mod ready;
pub mod state;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use hcube_api::Code;
use hcube_api::cluster::{Cluster, SlotPlacement};
use hcube_api::health::ClusterHealth;
use hcube_core::ids::ClusterId;
use hcube_crd::Hypercube;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Api, ResourceExt};

use objects::observed_pod;
pub(crate) use ready::ready_peers;
pub use state::{
    IdentityReply, ObservedClaim, ObservedCluster, ObservedPod, ObservedState, ObservedStatefulSet,
    ObservedStorageClass, PodFailure, voters,
};

use crate::context::Context;
use crate::names::{ADOPT_DATA_ANNOTATION, DISCARD_DATA_ANNOTATION, ObjectNames};
use crate::peers::PeerEndpoint;
use crate::secrets::HypercubeSecrets;

/// Returns the observed state and the peers that responded. Ready members come first, then by ordinal.
pub(crate) async fn observe(
    context: &Context,
    hypercube: &Hypercube,
    names: &ObjectNames,
    secrets: &HypercubeSecrets,
) -> (ObservedState, Vec<PeerEndpoint>) {
    let annotation = |name: &str| hypercube.annotations().get(name).map_or("", |value| value.trim());
    let discard_requests = annotation(DISCARD_DATA_ANNOTATION).split(',').map(str::trim);
    let mut observed = ObservedState {
        discard_requests: discard_requests.filter(|entry| !entry.is_empty()).map(str::to_owned).collect(),
        adopt_request: annotation(ADOPT_DATA_ANNOTATION).parse().ok(),
        stateful_set: context
            .stores
            .stateful_set_of(names)
            .and_then(|set| objects::observed_stateful_set(&set)),
        secrets_version: secrets.version(),
        ..ObservedState::default()
    };
    let now = crate::context::now().0.as_second();
    for pod in context.stores.pods_of(names) {
        let Some(ordinal) = pod.metadata.name.as_deref().and_then(|name| names.ordinal(name)) else {
            continue;
        };
        let zone = match pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) {
            Some(node) => context.zone(node).await,
            None => String::new(),
        };
        observed.pods.insert(ordinal, observed_pod(&pod, zone, now));
    }
    let claims = context.stores.claims_of(names);
    let created = hypercube.metadata.creation_timestamp.as_ref();
    for claim in &claims {
        let ordinal = claim.metadata.name.as_deref().and_then(|name| names.ordinal(name));
        if let Some((ordinal, claim)) = ordinal.zip(objects::observed_claim(claim, created)) {
            observed.claims.insert(ordinal, claim);
        }
    }
    context.deleted_claims.complete(&hypercube.uid().unwrap_or_default(), &mut observed.claims, now);
    let (peers, members) = request_identities(context, names, &mut observed, secrets).await;
    let cluster = hypercube.status.as_ref().and_then(|status| status.cluster_id.as_deref());
    let cluster: Option<ClusterId> = cluster.and_then(|id| id.parse().ok());
    observed.view = match cluster {
        // A peer that has not joined a cluster would delay its response until it has.
        Some(cluster) => {
            cluster_view(
                context,
                cluster,
                hypercube.spec.replicas,
                &observed,
                peers.get(..members).unwrap_or_default(),
            )
            .await
        }
        None => None,
    };
    if needs_reports(&observed) {
        request_reports(context, names, &mut observed, secrets).await;
    }
    observed.storage_class = storage_class(context, hypercube, names, &observed, &claims).await;
    observed.pod_creation_error =
        pod_creation::error(&context.client, &context.missing_pods, hypercube, &observed, now).await;
    (observed, peers)
}

/// Requests the identities of all pods in parallel. Returns the peers that responded, members first, and the number of
/// members.
async fn request_identities(
    context: &Context,
    names: &ObjectNames,
    observed: &mut ObservedState,
    secrets: &HypercubeSecrets,
) -> (Vec<PeerEndpoint>, usize) {
    let running = observed.pods.iter().filter(|(_, pod)| !pod.terminating);
    let endpoints: Vec<(u16, PeerEndpoint)> = running
        .filter_map(|(&ordinal, pod)| {
            Some((ordinal, PeerEndpoint::new(names, ordinal, pod.ip.clone()?, secrets)))
        })
        .collect();
    let replies = join_all(endpoints.iter().map(|(_, peer)| context.peers.identity(peer))).await;
    let mut peers = Vec::new();
    for ((ordinal, peer), reply) in endpoints.into_iter().zip(replies) {
        let reply = match reply {
            Ok(identity) => {
                let rank = (identity.cluster_id.is_none(), !observed.is_ready(ordinal), ordinal);
                peers.push((rank, peer));
                IdentityReply::Received(identity)
            }
            Err(error) => {
                // Without a trusted certificate, the peer has the CA of another Secret.
                if error.code() == Some(Code::Unauthorized)
                    || matches!(error, hcube_client::Error::Tls { .. })
                {
                    observed.unauthorized.insert(ordinal);
                }
                if error.code() == Some(Code::IncarnationUsed) {
                    observed.unusable.insert(ordinal);
                }
                IdentityReply::Failed(error.to_string())
            }
        };
        observed.identities.insert(ordinal, reply);
    }
    peers.sort_by_key(|(rank, _)| *rank);
    let members = peers.partition_point(|((has_no_cluster, ..), _)| !has_no_cluster);
    (peers.into_iter().map(|(_, peer)| peer).collect(), members)
}

/// Reports are not needed while each pod is a ready member with its own volume, and each slot has a majority.
fn needs_reports(observed: &ObservedState) -> bool {
    let Some(view) = &observed.view else { return true };
    let is_well = |ordinal: &u16| observed.is_ready(*ordinal) && observed.runs_member(view, *ordinal);
    !observed.pods.keys().all(is_well)
        || !observed.discard_requests.is_empty()
        || view.cluster.slots.iter().any(|slot| slot.majority_down)
}

/// Requests the reports of all pods that have responded, in parallel.
async fn request_reports(
    context: &Context,
    names: &ObjectNames,
    observed: &mut ObservedState,
    secrets: &HypercubeSecrets,
) {
    let has_responded =
        |ordinal: u16| observed.identity(ordinal).is_some() || observed.unusable.contains(&ordinal);
    let pods = observed.pods.iter().filter(|(ordinal, _)| has_responded(**ordinal));
    let endpoints: Vec<(u16, PeerEndpoint)> = pods
        .filter_map(|(&ordinal, pod)| {
            Some((ordinal, PeerEndpoint::new(names, ordinal, pod.ip.clone()?, secrets)))
        })
        .collect();
    let replies = join_all(endpoints.iter().map(|(_, peer)| context.peers.report(peer))).await;
    let replies = endpoints.iter().zip(replies);
    observed.reports = replies.filter_map(|((ordinal, _), reply)| Some((*ordinal, reply.ok()?))).collect();
}

/// Returns the view of the first peer that responds and belongs to `cluster`.
async fn cluster_view(
    context: &Context,
    cluster: ClusterId,
    replicas: u16,
    observed: &ObservedState,
    peers: &[PeerEndpoint],
) -> Option<ObservedCluster> {
    for peer in peers {
        let Ok(members) = context.peers.members(peer).await else { continue };
        if members.cluster_id != cluster {
            continue;
        }
        if let Ok(mut placement) = context.peers.cluster(peer).await {
            confirm_majorities(context, &mut placement, observed, peers).await;
            let has_balancing = placement.feature_level >= hcube_core::feature::BALANCING;
            let balancing = if has_balancing { context.peers.balancing(peer).await.ok() } else { None };
            let health = request_health(context, &placement, observed, peers).await;
            let has_archive = placement.feature_level >= hcube_core::feature::ARCHIVE;
            let archive = if has_archive { context.peers.archive(peer).await.ok() } else { None };
            let has_surplus = members.members.len() > usize::from(replicas);
            let disks = if has_surplus {
                context.peers.disks(peer).await.unwrap_or_default().disks
            } else {
                Vec::new()
            };
            return Some(ObservedCluster { members, cluster: placement, balancing, health, archive, disks });
        }
    }
    None
}

/// Asks ready members until one has the reports of a majority. Usually that is the first one.
async fn request_health(
    context: &Context,
    cluster: &Cluster,
    observed: &ObservedState,
    peers: &[PeerEndpoint],
) -> Option<ClusterHealth> {
    if cluster.feature_level < hcube_core::feature::HEALTH_REPORTS {
        return None;
    }
    let ready = cluster.members.iter().filter_map(|member| {
        let vertex = member.vertex.0;
        let identity = observed.identity(vertex).filter(|_| observed.is_ready(vertex))?;
        let ip = observed.pods.get(&vertex)?.ip.as_ref()?;
        let is_member =
            identity.cluster_id == Some(cluster.cluster_id) && identity.node_id == Some(member.node_id);
        Some((member.label.clone(), peers.iter().find(|peer| is_member && peer.ip == *ip)?))
    });
    let (running, endpoints): (Vec<_>, Vec<_>) = ready.unzip();
    let mut results = Vec::<ClusterHealth>::new();
    for (label, peer) in running.iter().zip(endpoints) {
        let suffices = |health: &ClusterHealth| {
            health.reporting.contains(label) || 2 * health.reporting.len() > cluster.members.len()
        };
        if !results.iter().any(suffices) {
            // More attempts would delay the reconcile.
            results.push(context.peers.health(peer).await.ok()?);
        }
    }
    hcube_health::seen_from_outside(results, &running)
}

/// Sets `majority_down` of each slot that no replica confirms to have a majority. Requests the views of more peers
/// until each slot is confirmed or no replica is left. In a healthy cluster, the views of a third of the peers suffice.
async fn confirm_majorities(
    context: &Context,
    cluster: &mut Cluster,
    observed: &ObservedState,
    peers: &[PeerEndpoint],
) {
    let peer_at = |vertex: u16| {
        let ip = observed.pods.get(&vertex)?.ip.as_ref()?;
        peers.iter().find(|peer| peer.ip == *ip)
    };
    let mut requested = BTreeSet::from([cluster.reported_by.vertex().0]);
    let mut views = vec![cluster.clone()];
    let is_unconfirmed = |views: &[Cluster], slot: &SlotPlacement| {
        !slot.majority_lost && views.iter().all(|view| view.has_majority(slot.slot) != Some(true))
    };
    loop {
        let unconfirmed = cluster.slots.iter().filter(|slot| is_unconfirmed(&views, slot));
        let next = unconfirmed.filter_map(|slot| {
            let mut replicas = slot.replicas.iter().chain(&slot.leaving).map(|label| label.vertex().0);
            replicas.find(|vertex| !requested.contains(vertex) && peer_at(*vertex).is_some())
        });
        let next: BTreeSet<u16> = next.collect();
        if next.is_empty() {
            break;
        }
        let requests = next.iter().filter_map(|vertex| peer_at(*vertex));
        let responses = join_all(requests.map(|peer| context.peers.cluster(peer))).await;
        let responses = responses.into_iter().flatten();
        views.extend(responses.filter(|view| view.cluster_id == cluster.cluster_id));
        requested.extend(next);
    }
    for slot in &mut cluster.slots {
        slot.majority_down = is_unconfirmed(&views, slot);
    }
}

/// Reads the storage class, only if a volume is not bound or has to grow.
async fn storage_class(
    context: &Context,
    hypercube: &Hypercube,
    names: &ObjectNames,
    observed: &ObservedState,
    claims: &[Arc<PersistentVolumeClaim>],
) -> ObservedStorageClass {
    let size = &hypercube.spec.storage.size;
    let has_to_grow = |claim: &ObservedClaim| claim.requested.compare(size) == Some(std::cmp::Ordering::Less);
    let pod_failed = |ordinal: &u16| observed.pods.get(ordinal).is_some_and(|pod| pod.failure.is_some());
    let affected = observed.claims.iter().find(|(ordinal, claim)| {
        claim.retired.is_none() && (has_to_grow(claim) || (claim.capacity.is_none() && pod_failed(ordinal)))
    });
    let Some((ordinal, _)) = affected else { return ObservedStorageClass::Unknown };
    let claim = claims.iter().find(|claim| claim.metadata.name.as_ref() == Some(&names.claim(*ordinal)));
    let name = claim.and_then(|claim| claim.spec.as_ref()).and_then(|spec| spec.storage_class_name.clone());
    let Some(name) = name.filter(|name| !name.is_empty()) else { return ObservedStorageClass::Unknown };
    match Api::<StorageClass>::all(context.client.clone()).get_opt(&name).await {
        Ok(Some(class)) => {
            ObservedStorageClass::Exists { expandable: class.allow_volume_expansion.unwrap_or_default() }
        }
        Ok(None) => ObservedStorageClass::Missing(name),
        Err(error) => {
            tracing::debug!(name, %error, "cannot read the storage class");
            ObservedStorageClass::Unknown
        }
    }
}
