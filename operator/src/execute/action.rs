//! Runs one action of a plan.

use std::time::Duration;

use hcube_api::admin::{AddMember, Bootstrap, BootstrapMember};
use hcube_core::ids::{ClusterId, NodeId, Vertex};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PropagationPolicy};
use serde_json::{Value, json};

use super::apply::{ignore_gone, with_uid};
use super::archive;
use crate::context::Context;
use crate::error::Error;
use crate::events::decisions::Decisions;
use crate::names::{FIELD_MANAGER, JOINED_ANNOTATION, ObjectNames, RETIRED_ANNOTATION};
use crate::peers::any_peer::send_to_any;
use crate::peers::{MemberChange, PeerEndpoint};
use crate::plan::{BootstrapPhase, PlanAction, PlanInput};
use crate::secrets::HypercubeSecrets;
use crate::status::BootstrapRecord;

/// Limit for a change of the members. It is short, because the status is only written after all actions.
const MEMBER_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Changes of `record` take effect when the status is written at the end of the reconcile.
pub(super) async fn run(
    context: &Context,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    secrets: &HypercubeSecrets,
    record: &mut BootstrapRecord,
    action: &PlanAction,
    decisions: &mut Decisions<'_>,
) -> Result<(), Error> {
    match action {
        PlanAction::AssignClusterId { peers } => {
            record.cluster_id = Some(ClusterId(rand::random()).to_string());
            record.bootstrap_peers = Some(*peers);
            Ok(())
        }
        PlanAction::Adopt { cluster } => {
            record.cluster_id = Some(cluster.to_string());
            record.bootstrapped = true;
            Ok(())
        }
        PlanAction::MarkBootstrapped => {
            record.bootstrapped = true;
            Ok(())
        }
        PlanAction::Restore { cluster, members } => {
            archive::restore(context, input, peers, bootstrap(input, *cluster, members), decisions).await?;
            record.bootstrapped = true;
            Ok(())
        }
        PlanAction::EnableArchive(settings) => {
            archive::send(context, peers, &MemberChange::EnableArchive(settings.clone())).await
        }
        PlanAction::Bootstrap { cluster, .. } => {
            archive::check_unused(context, input, peers, *cluster).await?;
            change_members(context, input, peers, action).await?;
            record.bootstrapped = true;
            Ok(())
        }
        PlanAction::SetReplication { .. }
        | PlanAction::SetBalancing { .. }
        | PlanAction::DisableArchive
        | PlanAction::Drain { .. }
        | PlanAction::CancelDrain { .. } => change_members(context, input, peers, action).await,
        PlanAction::Add { ordinal, .. } => {
            // Annotate the claim before the peer joins. The volume of a claim without the annotation never held data.
            if input.observed.claims.get(ordinal).is_some_and(|claim| !claim.joined) {
                keep_claim(context, input.names, *ordinal).await?;
            }
            change_members(context, input, peers, action).await
        }
        PlanAction::Remove { ordinal, node, claim } => {
            change_members(context, input, peers, action).await?;
            match claim {
                Some(uid) => retire_claim(context, input.names, *ordinal, uid, *node).await,
                None => Ok(()),
            }
        }
        PlanAction::KeepClaim { ordinal } => keep_claim(context, input.names, *ordinal).await,
        PlanAction::Discard { ordinal, incarnation, .. } => {
            let ip = input.observed.pods.get(ordinal).and_then(|pod| pod.ip.clone());
            let peer = PeerEndpoint::new(input.names, *ordinal, ip.ok_or(Error::NoResponse)?, secrets);
            Ok(context.peers.discard(&peer, *incarnation).await?)
        }
        PlanAction::Restart { ordinal, uid, .. } => {
            let pods: Api<Pod> = Api::namespaced(context.client.clone(), &input.names.namespace);
            context.metrics.count_write();
            ignore_gone(pods.delete(&input.names.pod(*ordinal), &with_uid(uid)).await.map(drop))
        }
        PlanAction::DeleteClaim { ordinal, uid, .. } => {
            let claims = claims(context, input.names);
            context.metrics.count_write();
            ignore_gone(claims.delete(&input.names.claim(*ordinal), &with_uid(uid)).await.map(drop))
        }
        PlanAction::Expand { ordinal, size } => {
            let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
            patch_claim(context, input.names, *ordinal, &patch).await
        }
        PlanAction::RecreateStatefulSet { uid } => {
            let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &input.names.namespace);
            let parameters =
                DeleteParams { propagation_policy: Some(PropagationPolicy::Orphan), ..with_uid(uid) };
            context.metrics.count_write();
            ignore_gone(sets.delete(input.names.stateful_set(), &parameters).await.map(drop))
        }
    }
}

async fn change_members(
    context: &Context,
    input: PlanInput<'_>,
    peers: &[PeerEndpoint],
    action: &PlanAction,
) -> Result<(), Error> {
    let Some(change) = member_change(input, action) else { return Ok(()) };
    if matches!(change, MemberChange::Bootstrap(_)) {
        // Always bootstrap through the same peer. Two peers that cannot reach each other would create two clusters.
        let peer = peers.first().ok_or(Error::NoResponse)?;
        return Ok(context.peers.change_members(peer, &change).await?);
    }
    let sent = send_to_any(peers, |peer| context.peers.change_members(peer, &change));
    tokio::time::timeout(MEMBER_CHANGE_TIMEOUT, sent).await.unwrap_or(Err(Error::NoResponse))
}

fn member_change(input: PlanInput<'_>, action: &PlanAction) -> Option<MemberChange> {
    let cluster = match input.phase() {
        BootstrapPhase::New => return None,
        BootstrapPhase::InProgress(cluster) | BootstrapPhase::Done(cluster) => cluster,
    };
    Some(match action {
        PlanAction::Bootstrap { cluster, members } => {
            MemberChange::Bootstrap(bootstrap(input, *cluster, members))
        }
        PlanAction::DisableArchive => MemberChange::DisableArchive(cluster),
        PlanAction::SetBalancing { enabled } => MemberChange::SetBalancing(cluster, *enabled),
        PlanAction::SetReplication { replication } => MemberChange::SetReplication(cluster, *replication),
        PlanAction::Add { ordinal, incarnation, zone, replaces } => MemberChange::Add(AddMember {
            cluster_id: cluster,
            vertex: Vertex(*ordinal),
            incarnation: *incarnation,
            peer_address: input.names.peer_address(*ordinal),
            client_address: input.names.client_address(*ordinal),
            zone: zone.clone(),
            replaces: *replaces,
        }),
        PlanAction::Drain { node, .. } => MemberChange::Drain(*node, cluster),
        PlanAction::CancelDrain { node, .. } => MemberChange::CancelDrain(*node, cluster),
        PlanAction::Remove { node, .. } => MemberChange::Remove(*node, cluster),
        _ => return None,
    })
}

fn bootstrap(input: PlanInput<'_>, cluster_id: ClusterId, members: &[BootstrapMember]) -> Bootstrap {
    Bootstrap {
        cluster_id,
        slots: input.spec.slots,
        replication: input.spec.replication_factor,
        founders: members.to_vec(),
    }
}

async fn keep_claim(context: &Context, names: &ObjectNames, ordinal: u16) -> Result<(), Error> {
    let patch = json!({ "metadata": { "annotations": { JOINED_ANNOTATION: "true" } } });
    patch_claim(context, names, ordinal, &patch).await
}

/// Annotates the claim of a removed node with its id.
async fn retire_claim(
    context: &Context,
    names: &ObjectNames,
    ordinal: u16,
    uid: &str,
    node: NodeId,
) -> Result<(), Error> {
    // With the uid, the patch fails if the claim was replaced in the meantime.
    let patch =
        json!({ "metadata": { "uid": uid, "annotations": { RETIRED_ANNOTATION: node.to_string() } } });
    ignore_gone(patch_claim(context, names, ordinal, &patch).await)
}

async fn patch_claim(
    context: &Context,
    names: &ObjectNames,
    ordinal: u16,
    patch: &Value,
) -> Result<(), Error> {
    let parameters = PatchParams { field_manager: Some(FIELD_MANAGER.into()), ..PatchParams::default() };
    claims(context, names).patch(&names.claim(ordinal), &parameters, &Patch::Merge(patch)).await?;
    context.metrics.count_write();
    Ok(())
}

fn claims(context: &Context, names: &ObjectNames) -> Api<PersistentVolumeClaim> {
    Api::namespaced(context.client.clone(), &names.namespace)
}
