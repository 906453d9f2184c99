//! Reports pods that cannot run, with the command that shows the details.

use super::memory::{self, OUT_OF_MEMORY};
use super::{BootstrapPhase, PlanAction, PlanInput, ReconcilePlan, Severity};
use crate::observe::state::{OOM_KILLED, ObservedPod, PodFailure};

/// Reasons that need the user.
const PERMANENT: &[&str] = &[
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "ErrImageNeverPull",
    "CreateContainerConfigError",
    "CreateContainerError",
    "CrashLoopBackOff",
    "Unschedulable",
    OOM_KILLED,
];

const POD_FAILING: &str = "PodFailing";
const VOLUME_NOT_WRITABLE: &str = "VolumeNotWritable";
const POD_STARTING: &str = "PodStarting";
/// Kubernetes cannot create pods.
pub(crate) const POD_CREATION_FAILED: &str = "PodCreationFailed";
const READ_ONLY: &str = "Read-only file system";

pub(super) fn plan(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    if let Some(error) = &input.observed.pod_creation_error {
        let command = input.kubectl(&format!("describe statefulset {}", input.names.stateful_set()));
        plan.stall(POD_CREATION_FAILED, format!("{error}; see {command}"));
    }
    if !input.observed.unauthorized.is_empty() {
        let selector = format!("delete pods -l app.kubernetes.io/instance={}", input.names.name);
        plan.stall(
            "SecretMismatch",
            format!(
                "these pods run with other secrets than those in the Secret {}: {}. Restore the previous content of the \
                 Secret, or restart all pods at once with {}",
                input.names.secret(),
                pod_list(input, &input.observed.unauthorized),
                input.kubectl(&selector)
            ),
        );
    }
    // Pods that fail for the same cause share a notice.
    let mut failures: Vec<(&PodFailure, Vec<u16>)> = Vec::new();
    for (&ordinal, pod) in
        input.observed.pods.iter().filter(|(ordinal, pod)| is_current(input, plan, **ordinal, pod))
    {
        let Some(failure) = &pod.failure else { continue };
        match failures.iter_mut().find(|(known, _)| *known == failure) {
            Some((_, pods)) => pods.push(ordinal),
            None => failures.push((failure, vec![ordinal])),
        }
    }
    for (failure, pods) in failures {
        report(input, failure, &pods, plan);
    }
}

fn report(input: PlanInput<'_>, failure: &PodFailure, pods: &[u16], plan: &mut ReconcilePlan) {
    let message = format!("{}: {} ({})", pod_list(input, pods), failure.message, failure.reason);
    if failure.is_recent || !PERMANENT.contains(&failure.reason.as_str()) {
        return plan.wait(POD_STARTING, message);
    }
    let details = format!("describe pod {}", pod_list(input, pods.first()));
    let (reason, message) = match write_error(failure) {
        Some(error) => (VOLUME_NOT_WRITABLE, not_writable(input, pods, error)),
        None if failure.reason == OOM_KILLED => {
            (OUT_OF_MEMORY, memory::explain(input, &pod_list(input, pods)))
        }
        None => (POD_FAILING, format!("{message}; see {}", input.kubectl(&details))),
    };
    if pods.iter().any(|ordinal| is_member(input, *ordinal)) {
        plan.notify(Severity::Degraded, reason, message.clone());
    }
    plan.failing.extend(pods);
    plan.stall(reason, message);
}

/// The error of the system, if a peer has crashed because it may not write to its volume. All versions use these words.
fn write_error(failure: &PodFailure) -> Option<&'static str> {
    let contains = |words: &&str| failure.message.contains(*words);
    let is_about_volume = ["data directory", "identity file", "the log"].iter().any(contains);
    ["Permission denied", "Operation not permitted", READ_ONLY]
        .into_iter()
        .find(contains)
        .filter(|_| is_about_volume)
}

fn not_writable(input: PlanInput<'_>, pods: &[u16], error: &str) -> String {
    let is_minikube = |ordinal| input.observed.claims.get(ordinal).is_some_and(|claim| claim.is_minikube);
    let claims: Vec<String> = pods.iter().map(|ordinal| input.names.claim(*ordinal)).collect();
    let volumes = input.kubectl(&format!("get pvc {}", claims.join(" ")));
    let remedy = if error == READ_ONLY {
        format!("Check the disk and the mount options of the volumes that {volumes} lists")
    } else if pods.iter().all(is_minikube) {
        let command = |(ordinal, claim): (&u16, &String)| {
            let machine = input.observed.pods.get(ordinal).map_or("", |pod| pod.machine.as_str());
            let directory = format!("/tmp/hostpath-provisioner/{}/{claim}", input.names.namespace);
            format!("`minikube ssh --node {machine} -- sudo chown -R 65532:65532 {directory}`")
        };
        format!(
            "minikube's provisioner has not prepared the directory on this node; with several nodes, prefer the add-on \
             storage-provisioner-rancher. Run {}",
            pods.iter().zip(&claims).map(command).collect::<Vec<_>>().join(" and ")
        )
    } else {
        format!(
            "Kubernetes does not apply fsGroup to hostPath and NFS volumes. Make the pod's user, by default 65532, the owner of \
             the volumes that {volumes} lists"
        )
    };
    let names = pod_list(input, pods);
    let restart = input.kubectl(&format!("delete pod {}", names.replace(',', "")));
    format!("{names}: the peer cannot write to its volume ({error}). {remedy}. Then run {restart}")
}

/// Whether a pod has the current template and stays. The failure of another one says nothing about the spec.
fn is_current(input: PlanInput<'_>, plan: &ReconcilePlan, ordinal: u16, pod: &ObservedPod) -> bool {
    let Some(revision) = input.observed.stateful_set.as_ref().and_then(|set| set.revision.as_ref()) else {
        return false;
    };
    let restarts = |action: &PlanAction| match action {
        PlanAction::Restart { uid, .. } => *uid == pod.uid,
        PlanAction::RecreateStatefulSet { .. } => true,
        _ => false,
    };
    !pod.terminating
        && ordinal < plan.replicas
        && pod.revision.as_ref().is_none_or(|own| own == revision)
        && !plan.actions.iter().any(restarts)
}

/// Removes the notices about pods, because their template has just changed.
pub(super) fn forget(plan: &mut ReconcilePlan) {
    plan.failing.clear();
    plan.notices.retain(|notice| {
        ![POD_FAILING, OUT_OF_MEMORY, VOLUME_NOT_WRITABLE, POD_STARTING, POD_CREATION_FAILED]
            .contains(&notice.reason)
    });
}

fn pod_list<'o>(input: PlanInput<'_>, ordinals: impl IntoIterator<Item = &'o u16>) -> String {
    ordinals.into_iter().map(|ordinal| input.pod(*ordinal)).collect::<Vec<_>>().join(", ")
}

fn is_member(input: PlanInput<'_>, ordinal: u16) -> bool {
    match input.phase() {
        BootstrapPhase::New | BootstrapPhase::InProgress(_) => false,
        BootstrapPhase::Done(cluster) => input.view(cluster).is_some_and(|view| ordinal < view.peers()),
    }
}
