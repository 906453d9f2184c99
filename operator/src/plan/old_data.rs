//! Handles volumes with data that their pod cannot use.
//!
//! A new claim does not always bring an empty directory: minikube, local volumes and NFS may hand out an old one. So deleting the
//! claim is no remedy, and the peer empties its directory itself. Only the data of a removed node goes without the user's request.

use std::collections::{BTreeMap, BTreeSet};

use hcube_api::cluster::MemberState;
use hcube_core::ids::ClusterId;

use super::directories::{self, DirectoryState, PodDirectory, Relation};
use super::{PlanAction, PlanInput, ReconcilePlan, pod_count};
use crate::names::{ADOPT_DATA_ANNOTATION, DISCARD_DATA_ANNOTATION};

const MISMATCH: &str = "VolumeMismatch";
const REQUESTED: &str = "an annotation of the Hypercube requested its deletion";
/// Keeps a condition readable. The other volumes follow when these are fixed.
const DESCRIBED_MAX: usize = 8;

/// Plans for a Hypercube with a cluster ID.
pub(super) fn plan(input: PlanInput<'_>, cluster: ClusterId, plan: &mut ReconcilePlan) {
    let view = input.view(cluster);
    let mut problems: BTreeMap<&'static str, Vec<(PodDirectory<'_>, String)>> = BTreeMap::new();
    let mut to_replace = None;
    for directory in directories::all(input) {
        let ordinal = directory.ordinal;
        let relation = directory.relation(input, cluster);
        let is_added = view.is_some_and(|view| ordinal >= view.peers());
        let is_requested = is_requested(input, &directory, relation == Relation::OtherCluster);
        let problem = match (relation, directory.state) {
            // Scaling down deletes these pods.
            (Relation::Removed, _) if is_added && ordinal >= input.spec.replicas => continue,
            (Relation::Own | Relation::Removed, _) if ordinal >= plan.replicas => continue,
            _ if ordinal >= plan.replicas => None,
            (Relation::Removed, _) if is_added && pod_count::deletes_claims(input) => {
                discard(input, &directory, "the hypercube has removed that node", plan);
                continue;
            }
            (Relation::Removed, _) if is_added => {
                Some(("VolumeRetained", "which was removed and is kept by storage.whenScaled".into()))
            }
            (Relation::Removed, _) => Some((MISMATCH, "which was removed".into())),
            (Relation::Lost, _) => {
                Some((MISMATCH, "which is no member any more, but may have the only copy of messages".into()))
            }
            (Relation::OtherCluster, _) => Some((MISMATCH, format!("but this is hypercube {cluster}"))),
            (Relation::OtherMember(vertex), _)
                if view.is_some_and(|view| input.observed.runs_member(view, vertex)) =>
            {
                Some((MISMATCH, format!("which also runs in {}", input.pod(vertex))))
            }
            (Relation::OtherMember(vertex), _) => {
                plan.stall(MISMATCH, swapped(input, ordinal, vertex));
                None
            }
            (Relation::Own, DirectoryState::Damaged(damage)) => {
                Some(("VolumeDamaged", format!("but {damage}")))
            }
            (Relation::Own, _) => {
                to_replace = to_replace.or(is_requested.then_some(directory));
                continue;
            }
        };
        match problem {
            Some(_) if is_requested => {
                discard(input, &directory, REQUESTED, plan);
                continue;
            }
            Some((reason, cause)) => problems.entry(reason).or_default().push((directory, cause)),
            None => {}
        }
        if is_added {
            keep_claim(input, ordinal, plan);
        }
    }
    for (reason, directories) in problems {
        plan.stall(reason, describe(input, &directories));
    }
    if let Some(directory) = to_replace {
        replace_member(input, cluster, &directory, plan);
    }
}

/// Plans for a Hypercube without a cluster ID. Returns whether old data prevents both a bootstrap and an adoption.
pub(super) fn blocks_start(input: PlanInput<'_>, plan: &mut ReconcilePlan) -> bool {
    let all = directories::all(input);
    let requested: Vec<_> = all.iter().filter(|directory| is_requested(input, directory, true)).collect();
    if !requested.is_empty() {
        requested.into_iter().for_each(|directory| discard(input, directory, REQUESTED, plan));
        return true;
    }
    let running = || all.iter().filter(|directory| directory.state == DirectoryState::Running);
    let clusters: BTreeSet<ClusterId> = running().filter_map(PodDirectory::cluster).collect();
    let is_unexpected = |directory: &PodDirectory<'_>| {
        input.observed.claims.get(&directory.ordinal).is_some_and(|claim| claim.should_be_empty)
    };
    // A pod that starts later may have the retained volume of a hypercube to resume.
    let have_all_responded = (0..plan.replicas).all(|ordinal| {
        input.observed.identity(ordinal).is_some() || input.observed.unusable.contains(&ordinal)
    });
    match clusters.first() {
        Some(_) if clusters.len() > 1 => plan.stall(MISMATCH, mixed_clusters(input, &all, &clusters)),
        Some(&cluster) if running().all(is_unexpected) && input.observed.adopt_request != Some(cluster) => {
            if have_all_responded {
                plan.stall("VolumeNotEmpty", earlier_hypercube(input, cluster));
            } else {
                plan.wait("WaitingForPeers", "a new volume is not empty; waiting for the other pods");
            }
        }
        None if !all.is_empty() && have_all_responded => {
            let cause = |directory: &PodDirectory<'_>| match directory.state {
                DirectoryState::Damaged(damage) => format!("but {damage}"),
                _ => "which was removed".to_owned(),
            };
            let unusable: Vec<_> = all.iter().map(|directory| (*directory, cause(directory))).collect();
            plan.stall("VolumeNotEmpty", describe(input, &unusable));
        }
        _ => return false,
    }
    true
}

/// Whether the user wants a directory to be emptied. A cluster ID never stands for the data of this hypercube.
fn is_requested(input: PlanInput<'_>, directory: &PodDirectory<'_>, is_foreign: bool) -> bool {
    let requests = &input.observed.discard_requests;
    let cluster = directory.cluster().filter(|_| is_foreign);
    requests.contains(&directory.name(input)) || cluster.is_some_and(|id| requests.contains(&id.to_string()))
}

fn discard(input: PlanInput<'_>, directory: &PodDirectory<'_>, cause: &str, plan: &mut ReconcilePlan) {
    let PodDirectory { ordinal, incarnation, .. } = *directory;
    if input.observed.reports.contains_key(&ordinal) {
        let why = format!("it had {}, and {cause}", content(directory));
        return plan.act(PlanAction::Discard { ordinal, incarnation, why });
    }
    let message = format!(
        "{} does not offer to empty its volume; if its image is older than the operator, update spec.image",
        input.pod(ordinal)
    );
    plan.wait("DiscardPending", message);
}

fn keep_claim(input: PlanInput<'_>, ordinal: u16, plan: &mut ReconcilePlan) {
    if input.observed.claims.get(&ordinal).is_some_and(|claim| !claim.joined && claim.retired.is_none()) {
        plan.act(PlanAction::KeepClaim { ordinal });
    }
}

/// Empties the volume of a running member, as soon as other peers have all of its data.
fn replace_member(
    input: PlanInput<'_>,
    cluster: ClusterId,
    directory: &PodDirectory<'_>,
    plan: &mut ReconcilePlan,
) {
    let pod = input.pod(directory.ordinal);
    let view = input.view(cluster);
    if input.spec.replication_factor == 1 {
        let message = format!(
            "{pod} has the only replica of its messages; raise spec.replicationFactor, or withdraw the request with {}",
            input.kubectl(&format!("annotate hypercube {} {DISCARD_DATA_ANNOTATION}-", input.names.name))
        );
        return plan.stall("DiscardRefused", message);
    }
    let is_safe = view.is_some_and(|view| {
        let rebalance = view.cluster.rebalance;
        let mut others = view.members.members.iter().filter(|member| member.vertex.0 != directory.ordinal);
        view.cluster.replication > 1
            && rebalance.under_replicated + rebalance.moving + rebalance.waiting == 0
            && view.members.lost.iter().all(|lost| lost.replicas == 0)
            && view.cluster.slots.iter().all(|slot| !slot.majority_down && !slot.majority_lost)
            && others.all(|member| {
                let vertex = member.vertex.0;
                member.state != MemberState::Joining
                    && input.observed.is_ready(vertex)
                    && input.observed.runs_member(view, vertex)
            })
    });
    if is_safe {
        return discard(input, directory, REQUESTED, plan);
    }
    let message = format!(
        "waiting to empty the volume of {pod} until all other peers are ready and have their replicas"
    );
    plan.wait("DiscardPending", message);
}

fn content(directory: &PodDirectory<'_>) -> String {
    match directory.owner {
        Some((cluster, node)) => format!("the data of node {node} of hypercube {cluster}"),
        None => "the data of an unknown node".into(),
    }
}

fn annotate(input: PlanInput<'_>, annotation: &str, value: &str) -> String {
    input.kubectl(&format!("annotate --overwrite hypercube {} {annotation}={value}", input.names.name))
}

fn list_claims(input: PlanInput<'_>) -> String {
    input.kubectl(&format!("get pvc -l app.kubernetes.io/instance={}", input.names.name))
}

/// Describes directories, each with the reason why it is of no use, and the command that empties them.
fn describe(input: PlanInput<'_>, directories: &[(PodDirectory<'_>, String)]) -> String {
    let shown = || directories.iter().take(DESCRIBED_MAX);
    let volume = |(directory, cause): &(PodDirectory<'_>, String)| {
        format!("the volume of {} has {}, {cause}", input.pod(directory.ordinal), content(directory))
    };
    let command = if shown().all(|(directory, _)| input.observed.reports.contains_key(&directory.ordinal)) {
        let names: Vec<String> = shown().map(|(directory, _)| directory.name(input)).collect();
        annotate(input, DISCARD_DATA_ANNOTATION, &names.join(","))
    } else {
        // Older peers cannot empty their directory.
        let objects = |ordinal| format!("pvc/{} pod/{}", input.names.claim(ordinal), input.pod(ordinal));
        let objects: Vec<String> = shown().map(|(directory, _)| objects(directory.ordinal)).collect();
        input.kubectl(&format!("delete {}", objects.join(" ")))
    };
    format!(
        "{}. To keep that data, copy it or bind the claim to another volume. To delete it permanently and continue with an \
         empty peer, run {command}",
        shown().map(volume).collect::<Vec<_>>().join("; ")
    )
}

fn swapped(input: PlanInput<'_>, ordinal: u16, vertex: u16) -> String {
    format!(
        "{} has the volume of {}; bind that volume to the claim {} again ({} lists the claims)",
        input.pod(ordinal),
        input.pod(vertex),
        input.names.claim(vertex),
        list_claims(input)
    )
}

fn earlier_hypercube(input: PlanInput<'_>, cluster: ClusterId) -> String {
    format!(
        "the new volumes have the data of the earlier hypercube {cluster}, because their provisioner reuses directories. To \
         resume that hypercube, run {}. To delete its messages permanently and start empty, run {}",
        annotate(input, ADOPT_DATA_ANNOTATION, &cluster.to_string()),
        annotate(input, DISCARD_DATA_ANNOTATION, &cluster.to_string())
    )
}

fn mixed_clusters(input: PlanInput<'_>, all: &[PodDirectory<'_>], clusters: &BTreeSet<ClusterId>) -> String {
    let describe = |cluster: &ClusterId| {
        let directories = all.iter().filter(|directory| directory.cluster() == Some(*cluster));
        let pods: Vec<String> = directories.map(|directory| input.pod(directory.ordinal)).collect();
        format!(
            "that of {} with {}",
            pods.join(", "),
            annotate(input, DISCARD_DATA_ANNOTATION, &cluster.to_string())
        )
    };
    format!(
        "the volumes belong to different hypercubes. Bind each claim to its own volume again ({} lists the claims), or \
         permanently delete the data that you do not need: {}",
        list_claims(input),
        clusters.iter().take(DESCRIBED_MAX).map(describe).collect::<Vec<_>>().join(", or ")
    )
}
