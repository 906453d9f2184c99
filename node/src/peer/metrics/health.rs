//! The health of the whole hypercube as metrics.

use std::collections::BTreeMap;

use hcube_api::health::ClusterHealth;
use hcube_api::label::Label;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::series::GaugeSeries;

/// Limit of the series with one cause. Links could have one for each pair of peers.
const SERIES_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct FindingLabels {
    cause: String,
    peer: String,
    other_peer: String,
}

#[derive(Debug, Clone, EncodeLabelSet)]
struct PeerLabel {
    peer: String,
}

#[derive(Debug, Default)]
pub(crate) struct HealthMetrics {
    findings: GaugeSeries<FindingLabels>,
    reports: GaugeSeries<PeerLabel>,
    without_leader: Gauge,
    under_replicated: Gauge,
}

impl HealthMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register("health_findings", "Problems of the whole hypercube, as in hcube doctor; at most 64 series for each cause", self.findings.clone());
        r.register("health_reports", "Members whose reports reach this peer, which the label names; the peer with most of them has the right findings", self.reports.clone());
        r.register("slots_without_leader", "Slots of the whole hypercube that no reporting member leads", self.without_leader.clone());
        r.register("slots_under_replicated", "Slots of the whole hypercube with fewer replicas than configured; a replica on a peer that is down does not count", self.under_replicated.clone());
    }

    pub fn update(&self, own: &Label, health: &ClusterHealth) {
        let mut causes = BTreeMap::<&str, BTreeMap<FindingLabels, u64>>::new();
        for finding in &health.findings {
            let [peer, other_peer] =
                [0, 1].map(|end| finding.peers.get(end).map(Label::to_string).unwrap_or_default());
            let labels = FindingLabels { cause: finding.cause.clone(), peer, other_peer };
            *causes.entry(&finding.cause).or_default().entry(labels).or_default() += 1;
        }
        self.findings.replace(causes.into_values().flat_map(|series| series.into_iter().take(SERIES_MAX)));
        self.reports.replace([(PeerLabel { peer: own.to_string() }, health.reporting.len() as u64)]);
        self.without_leader.set(health.slots_without_leader.into());
        self.under_replicated.set(health.slots_under_replicated.into());
    }
}
