//! Plans the next actions for a Hypercube from its spec, status and observed state. Pure.
//!
//! All actions of a plan can run now. Each reconcile plans from scratch, so a crash between two actions needs no
//! special handling.

mod action;
mod archive;
mod bootstrap;
mod data_loss;
mod directories;
mod drain_guard;
pub(crate) mod feature_level;
mod memory;
mod name_resolution;
mod old_data;
pub(crate) mod pod_count;
mod pod_failures;
mod replacement;
mod rolling_update;
pub(crate) mod rollout_progress;
mod scale_down;
mod scale_up;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod volumes;

use std::collections::BTreeSet;

use hcube_core::ids::ClusterId;
use hcube_crd::{Amount, HypercubeSpec, HypercubeStatus};

pub use action::{Notice, PlanAction, PlanWarning, Severity};
pub(crate) use name_resolution::NAME_RESOLUTION_FAILED;
pub(crate) use pod_failures::POD_CREATION_FAILED;

use crate::names::ObjectNames;
use crate::observe::state::{ObservedCluster, ObservedState};

#[derive(Debug, Clone, Copy)]
pub struct PlanInput<'i> {
    pub names: &'i ObjectNames,
    /// A valid spec.
    pub spec: &'i HypercubeSpec,
    pub status: &'i HypercubeStatus,
    pub observed: &'i ObservedState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootstrapPhase {
    /// The Hypercube has no cluster ID yet.
    New,
    /// The cluster ID is in the status. The bootstrap request may or may not have succeeded.
    InProgress(ClusterId),
    /// The cluster exists. Lost volumes are replaced, and the cluster is never bootstrapped again.
    Done(ClusterId),
}

#[derive(Debug, Clone, PartialEq)]
pub struct ReconcilePlan {
    /// Pods of the StatefulSet.
    pub replicas: u16,
    /// Volume size in the StatefulSet's claim template.
    pub storage: Amount,
    /// Storage class in the StatefulSet's claim template, or `None` for the default class.
    pub storage_class: Option<String>,
    /// The maximum feature level of the peers.
    pub feature_level: Option<u32>,
    /// Run in this order. A failed action does not stop the next one.
    pub actions: Vec<PlanAction>,
    pub notices: Vec<Notice>,
    pub warnings: Vec<PlanWarning>,
    /// Pods that cannot run until the user fixes something.
    pub failing: BTreeSet<u16>,
}

pub fn plan(input: PlanInput<'_>) -> ReconcilePlan {
    let mut plan = ReconcilePlan {
        replicas: pod_count::replicas(input),
        storage: volumes::template_size(input),
        storage_class: volumes::template_class(input),
        feature_level: feature_level::template(input),
        actions: Vec::new(),
        notices: Vec::new(),
        warnings: Vec::new(),
        failing: BTreeSet::new(),
    };
    if input.is_stopped() {
        // No member leaves, and no volume changes.
        return plan;
    }
    if let BootstrapPhase::InProgress(cluster) | BootstrapPhase::Done(cluster) = input.phase() {
        old_data::plan(input, cluster, &mut plan);
    }
    match input.phase() {
        BootstrapPhase::New if volumes::change_class(input, &mut plan) => {}
        BootstrapPhase::New if old_data::blocks_start(input, &mut plan) => {}
        BootstrapPhase::New => bootstrap::assign_cluster_id(input, &mut plan),
        BootstrapPhase::InProgress(cluster) => bootstrap::bootstrap(input, cluster, &mut plan),
        BootstrapPhase::Done(cluster) => match input.view(cluster) {
            Some(view) => {
                replacement::plan(input, view, &mut plan);
                data_loss::plan(input, view, &mut plan);
                scale_down::plan(input, cluster, view, &mut plan);
                scale_up::plan(input, view, &mut plan);
            }
            None => bootstrap::without_view(input, cluster, &mut plan),
        },
    }
    volumes::plan(input, &mut plan);
    feature_level::plan(input, &mut plan);
    rolling_update::plan(input, &mut plan);
    pod_count::report_manual_scaling(input, &mut plan);
    pod_failures::plan(input, &mut plan);
    memory::report_restarts(input, &mut plan);
    name_resolution::plan(input, &mut plan);
    rollout_progress::plan(input, &mut plan);
    archive::plan(input, &mut plan);
    plan
}

impl<'i> PlanInput<'i> {
    pub fn phase(self) -> BootstrapPhase {
        // The operator never writes an invalid cluster ID, so one that does not parse is ignored.
        match self.status.cluster_id.as_deref().and_then(|id| id.parse().ok()) {
            None => BootstrapPhase::New,
            Some(cluster) if self.status.bootstrapped => BootstrapPhase::Done(cluster),
            Some(cluster) => BootstrapPhase::InProgress(cluster),
        }
    }

    /// Whether the spec asks for no pod at all.
    pub(crate) fn is_stopped(self) -> bool {
        self.spec.replicas == 0
    }

    /// Returns the peers' view of `cluster`, unless they belong to another one.
    pub(crate) fn view(self, cluster: ClusterId) -> Option<&'i ObservedCluster> {
        self.observed.view.as_ref().filter(|view| view.members.cluster_id == cluster)
    }

    fn pod(self, ordinal: u16) -> String {
        self.names.pod(ordinal)
    }

    fn zone(self, ordinal: u16) -> String {
        self.observed.pods.get(&ordinal).map(|pod| pod.zone.clone()).unwrap_or_default()
    }

    /// Formats a kubectl command for the user to copy.
    pub(crate) fn kubectl(self, command: &str) -> String {
        format!("`kubectl -n {} {command}`", self.names.namespace)
    }

    /// Formats an hcube command for the user to copy.
    pub(crate) fn hcube(self, command: &str) -> String {
        format!("`hcube --namespace {} --hypercube {} {command}`", self.names.namespace, self.names.name)
    }
}

impl ReconcilePlan {
    /// Removes all actions. Keeps only notices about the state of the cluster, and puts `reason` before them.
    pub(crate) fn pause(&mut self, reason: Notice) {
        self.actions.clear();
        let is_state = |notice: &Notice| {
            notice.severity == Severity::Degraded || ["MajorityLost", "MetadataLost"].contains(&notice.reason)
        };
        self.notices.retain(is_state);
        self.notices.insert(0, reason);
    }

    /// Removes what was only true for pods with the previous template.
    pub(crate) fn forget_old_pods(&mut self) {
        pod_failures::forget(self);
        self.actions.retain(|action| !matches!(action, PlanAction::EnableArchive(_)));
    }

    fn act(&mut self, action: PlanAction) {
        self.actions.push(action);
    }

    fn notify(&mut self, severity: Severity, reason: &'static str, message: impl Into<String>) {
        self.notices.push(Notice { severity, reason, message: message.into() });
    }

    fn warn(&mut self, reason: &'static str, message: String) {
        self.warnings.push(PlanWarning { reason, message });
    }

    fn stall(&mut self, reason: &'static str, message: impl Into<String>) {
        self.notify(Severity::Stalled, reason, message);
    }

    fn wait(&mut self, reason: &'static str, message: impl Into<String>) {
        self.notify(Severity::Waiting, reason, message);
    }
}
