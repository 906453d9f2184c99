//! The problems of peers, links, disks and slots.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::label::Label;

/// Response to `GET /v1/cluster/health`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// The peers whose reports have reached the responding peer. If two peers disagree, the one with more reports is right.
    pub reporting: Vec<Label>,
    /// The most severe first. Empty if all is well.
    pub findings: Vec<HealthFinding>,
    /// Slots that no reporting peer leads.
    pub slots_without_leader: u32,
    /// Slots with fewer complete replicas on reporting peers than desired.
    pub slots_under_replicated: u32,
    /// An estimate of the time until all moving slots are in place. Missing until the first of them is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_remaining_seconds: Option<u64>,
}

/// How urgent a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FindingLevel {
    /// Nothing is broken.
    Advice,
    /// The hypercube works, but needs attention.
    #[default]
    Warning,
    /// Requests of clients fail.
    Critical,
}

/// One problem with its cause.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HealthFinding {
    /// A stable name, such as `disk-stalled`. The runbooks list them. Later versions may add more.
    pub cause: String,
    /// `peers`, `links`, `disks`, `data`, `clocks`, `slots` or `archive`.
    pub check: String,
    /// How urgent it is.
    pub level: FindingLevel,
    /// The peer with the problem, or both ends of a link. Empty for a problem of the whole hypercube.
    pub peers: Vec<Label>,
    /// What was found, such as `peer 000 cannot reach peer 001`.
    pub detail: String,
    /// What it means for clients, in whole sentences.
    pub effect: String,
    /// What to do. It is a command if it begins with `hcube`.
    pub next_step: String,
    /// The anchor of its section in the runbooks.
    pub runbook: String,
}
