//! The operator's Prometheus metrics.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HypercubeLabels {
    namespace: String,
    name: String,
}

pub struct OperatorMetrics {
    registry: Registry,
    reconciles: Family<KindLabels, Counter>,
    failures: Family<KindLabels, Counter>,
    seconds: Family<KindLabels, Histogram, fn() -> Histogram>,
    writes: Counter,
    leading: Gauge,
    ready: Family<HypercubeLabels, Gauge>,
    members: Family<HypercubeLabels, Gauge>,
    stalled: Family<HypercubeLabels, Gauge>,
}

fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.005, 2.0, 12))
}

impl Default for OperatorMetrics {
    fn default() -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("hcube_operator"),
            reconciles: Family::default(),
            failures: Family::default(),
            seconds: Family::new_with_constructor(seconds),
            writes: Counter::default(),
            leading: Gauge::default(),
            ready: Family::default(),
            members: Family::default(),
            stalled: Family::default(),
        };
        let registry = &mut metrics.registry;
        registry.register("reconciles", "Reconciles by kind of resource", metrics.reconciles.clone());
        registry.register(
            "reconcile_failures",
            "Failed reconciles by kind of resource",
            metrics.failures.clone(),
        );
        registry.register(
            "reconcile_duration_seconds",
            "Duration of reconciles by kind of resource",
            metrics.seconds.clone(),
        );
        registry.register("writes", "Writes to the Kubernetes API", metrics.writes.clone());
        registry.register("leading", "1 if this replica is the leader", metrics.leading.clone());
        registry.register(
            "hypercube_ready",
            "1 if the condition Ready of the Hypercube is True; missing with 0 replicas",
            metrics.ready.clone(),
        );
        registry.register("hypercube_members", "Members of the Hypercube", metrics.members.clone());
        registry.register(
            "hypercube_stalled",
            "1 if the condition Stalled of the Hypercube is True",
            metrics.stalled.clone(),
        );
        metrics
    }
}

impl OperatorMetrics {
    pub fn record_reconcile(&self, kind: &'static str, duration: Duration, succeeded: bool) {
        let labels = KindLabels { kind };
        self.reconciles.get_or_create(&labels).inc();
        self.seconds.get_or_create(&labels).observe(duration.as_secs_f64());
        if !succeeded {
            self.failures.get_or_create(&labels).inc();
        }
    }

    pub fn count_write(&self) {
        self.writes.inc();
    }

    pub fn start_leading(&self) {
        self.leading.set(1);
    }

    /// The next leader reports the Hypercubes.
    pub fn stop_leading(&self) {
        self.leading.set(0);
        for hypercubes in [&self.ready, &self.members, &self.stalled] {
            hypercubes.clear();
        }
    }

    /// `ready` is `None` for a stopped Hypercube, which needs no alert.
    pub fn set_hypercube(
        &self,
        namespace: &str,
        name: &str,
        ready: Option<bool>,
        stalled: bool,
        members: i32,
    ) {
        let labels = HypercubeLabels { namespace: namespace.to_owned(), name: name.to_owned() };
        match ready {
            Some(ready) => _ = self.ready.get_or_create(&labels).set(i64::from(ready)),
            None => _ = self.ready.remove(&labels),
        }
        self.stalled.get_or_create(&labels).set(i64::from(stalled));
        self.members.get_or_create(&labels).set(members.into());
    }

    pub fn remove_hypercube(&self, namespace: &str, name: &str) {
        let labels = HypercubeLabels { namespace: namespace.to_owned(), name: name.to_owned() };
        self.ready.remove(&labels);
        self.stalled.remove(&labels);
        self.members.remove(&labels);
    }

    /// Returns all metrics in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _written = encode(&mut text, &self.registry);
        text
    }
}
