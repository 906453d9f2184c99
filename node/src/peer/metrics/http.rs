//! The metrics of the HTTP servers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HttpRequestLabels {
    /// The label of the operation, or `none` for a request without an operation.
    operation: &'static str,
    status: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabel {
    operation: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PortLabel {
    /// `client` or `admin`.
    port: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CertificateLabel {
    /// `peer` for the one that the peer made itself, `custom` for the one of the user.
    certificate: &'static str,
}

#[derive(Debug)]
pub(crate) struct HttpMetrics {
    requests: Family<HttpRequestLabels, Counter>,
    request_seconds: Family<OperationLabel, Histogram, fn() -> Histogram>,
    connections: Family<PortLabel, Gauge>,
    connections_refused: Family<PortLabel, Counter>,
    connections_aborted: Family<PortLabel, Counter>,
    subscriptions: Gauge,
    certificate_expiry: Family<CertificateLabel, Gauge>,
}

impl HttpMetrics {
    /// Registers the metrics. The registry adds the prefix.
    pub fn register(registry: &mut Registry) -> Self {
        // 50 microseconds to 52 seconds, which includes the longest poll.
        let seconds = || Histogram::new(exponential_buckets(50e-6, 2.0, 21));
        let metrics = Self {
            requests: Family::default(),
            request_seconds: Family::new_with_constructor(seconds),
            connections: Family::default(),
            connections_refused: Family::default(),
            connections_aborted: Family::default(),
            subscriptions: Gauge::default(),
            certificate_expiry: Family::default(),
        };
        metrics.register_all(registry);
        metrics
    }

    #[rustfmt::skip] // One metric a line.
    fn register_all(&self, r: &mut Registry) {
        r.register("requests", "Requests of HTTP and Kafka clients by operation and status", self.requests.clone());
        r.register_with_unit("request_duration", "Time from the headers of a request to the headers of its response, by operation", Unit::Seconds, self.request_seconds.clone());
        r.register("connections", "Open connections, by port", self.connections.clone());
        r.register("connections_refused", "Connections rejected at the connection limit, by port", self.connections_refused.clone());
        r.register("connections_aborted", "Connections closed because their client was too slow, or idle at the connection limit, by port", self.connections_aborted.clone());
        r.register_with_unit("certificate_expiry", "When the TLS certificates in use expire, in seconds since 1970", Unit::Seconds, self.certificate_expiry.clone());
        r.register("subscriptions", "Open subscriptions", self.subscriptions.clone());
    }

    pub fn request_ended(&self, operation: &'static str, status: u16, took: Duration) {
        self.requests.get_or_create(&HttpRequestLabels { operation, status }).inc();
        self.request_seconds.get_or_create(&OperationLabel { operation }).observe(took.as_secs_f64());
    }

    /// Counts a connection until the guard is dropped.
    pub fn connection(&self, port: &'static str) -> GaugeGuard {
        GaugeGuard::new(self.connections.get_or_create(&PortLabel { port }).clone())
    }

    pub fn refused(&self, port: &'static str) {
        self.connections_refused.get_or_create(&PortLabel { port }).inc();
    }

    pub fn aborted(&self, port: &'static str) {
        self.connections_aborted.get_or_create(&PortLabel { port }).inc();
    }

    /// Sets the end of a certificate that this peer serves.
    pub fn certificate_expires(&self, certificate: &'static str, at: SystemTime) {
        let seconds = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let gauge = self.certificate_expiry.get_or_create(&CertificateLabel { certificate }).clone();
        gauge.set(i64::try_from(seconds).unwrap_or(i64::MAX));
    }

    /// Counts a subscription until the guard is dropped.
    pub fn subscription(&self) -> GaugeGuard {
        GaugeGuard::new(self.subscriptions.clone())
    }
}

/// Counts in a gauge until it is dropped.
#[derive(Debug)]
pub(crate) struct GaugeGuard(Gauge);

impl GaugeGuard {
    fn new(gauge: Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
