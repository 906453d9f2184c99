//! HTTP server for health checks and metrics. Leader and standby replicas are both healthy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::State;
use axum::routing::get;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use tokio::net::TcpListener;

use crate::metrics::OperatorMetrics;

#[derive(Clone)]
pub struct HealthServer {
    metrics: Arc<OperatorMetrics>,
    ready: Arc<AtomicBool>,
}

impl HealthServer {
    /// Creates a server that is not ready yet.
    pub fn new(metrics: Arc<OperatorMetrics>) -> Self {
        Self { metrics, ready: Arc::default() }
    }

    /// Call this after the first response from Kubernetes.
    pub fn set_ready(&self) {
        self.ready.store(true, Ordering::Relaxed);
    }

    /// Serves until the process exits.
    ///
    /// # Errors
    /// The listener fails.
    pub async fn serve(self, listener: TcpListener) -> std::io::Result<()> {
        axum::serve(listener, self.router()).await
    }

    fn router(self) -> Router {
        Router::new()
            .route("/healthz", get(|| async { "ok" }))
            .route("/readyz", get(ready))
            .route("/metrics", get(metrics))
            .with_state(self)
    }
}

async fn ready(State(health): State<HealthServer>) -> (StatusCode, &'static str) {
    if health.ready.load(Ordering::Relaxed) {
        (StatusCode::OK, "ok")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not connected to Kubernetes yet")
    }
}

async fn metrics(State(health): State<HealthServer>) -> ([(http::HeaderName, &'static str); 1], String) {
    let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(CONTENT_TYPE, content_type)], health.metrics.encode())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn readiness_and_metrics_are_served() {
        let health = HealthServer::new(Arc::new(OperatorMetrics::default()));
        assert_eq!(ready(State(health.clone())).await.0, StatusCode::SERVICE_UNAVAILABLE);
        health.set_ready();
        assert_eq!(ready(State(health.clone())).await.0, StatusCode::OK);
        health.metrics.set_hypercube("shop", "demo", Some(true), false, 3);
        let sample = "hcube_operator_hypercube_members{namespace=\"shop\",name=\"demo\"} 3";
        assert!(health.metrics.encode().contains(sample));
        health.metrics.remove_hypercube("shop", "demo");
        assert!(!health.metrics.encode().contains("demo"));
        let (_, text) = metrics(State(health)).await;
        assert!(text.ends_with("# EOF\n"));
    }
}
