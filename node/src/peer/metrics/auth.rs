//! The metrics of signing keys.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct IssuerLabel {
    /// `kubernetes`, or the URL of the issuer.
    issuer: String,
}

#[derive(Debug, Clone)]
pub(crate) struct AuthMetrics {
    fetch_time: Family<IssuerLabel, Gauge>,
    fetch_failures: Family<IssuerLabel, Counter>,
}

impl AuthMetrics {
    /// Registers the metrics. The registry adds the prefix.
    #[rustfmt::skip] // One metric a line.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self { fetch_time: Family::default(), fetch_failures: Family::default() };
        registry.register_with_unit("fetch_time", "When the signing keys of an issuer were fetched last, in seconds since 1970", Unit::Seconds, metrics.fetch_time.clone());
        registry.register("fetch_failures", "Failed fetches of the signing keys of an issuer", metrics.fetch_failures.clone());
        metrics
    }

    pub fn keys_fetched(&self, issuer: &str, time_ms: u64) {
        let seconds = i64::try_from(time_ms / 1000).unwrap_or(i64::MAX);
        self.fetch_time.get_or_create(&IssuerLabel { issuer: issuer.to_owned() }).set(seconds);
    }

    pub fn fetch_failed(&self, issuer: &str) {
        self.fetch_failures.get_or_create(&IssuerLabel { issuer: issuer.to_owned() }).inc();
    }
}
