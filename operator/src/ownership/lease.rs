//! Reads the Lease of another operator to find out whether it still runs.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use kube::Api;

use crate::context::Context;

/// Whether a replica of `operator` holds the Lease. `operator` has the form `namespace/lease`, as in `status.operator`.
/// Returns `None` if the Lease cannot be read.
pub(super) async fn is_current(context: &Context, operator: &str) -> Option<bool> {
    let (namespace, name) = operator.split_once('/')?;
    match Api::<Lease>::namespaced(context.client.clone(), namespace).get_opt(name).await {
        Ok(lease) => Some(lease.is_some_and(|lease| is_active(&lease, Timestamp::now()))),
        Err(error) => {
            tracing::debug!(operator, %error, "cannot read the Lease of another operator");
            None
        }
    }
}

fn is_active(lease: &Lease, now: Timestamp) -> bool {
    let Some(spec) = &lease.spec else { return false };
    let has_holder = spec.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty());
    let renewed = spec.renew_time.as_ref().or(spec.acquire_time.as_ref());
    let age_seconds = renewed.map(|time| now.as_second() - time.0.as_second());
    has_holder && age_seconds.is_some_and(|age| age <= spec.lease_duration_seconds.unwrap_or_default().into())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn lease_is_active_until_released_or_expired() {
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let lease =
            |spec: Value| serde_json::from_value::<Lease>(json!({"metadata": {}, "spec": spec})).unwrap();
        let renewed = "2026-01-01T00:00:10.000000Z";
        let current = lease(json!({"holderIdentity": "a", "leaseDurationSeconds": 15, "renewTime": renewed}));
        assert!(is_active(&current, at("2026-01-01T00:00:20Z")));
        assert!(!is_active(&current, at("2026-01-01T00:00:26Z")));
        let released = lease(json!({"leaseDurationSeconds": 15, "renewTime": renewed}));
        assert!(!is_active(&released, at("2026-01-01T00:00:11Z")));
    }
}
