//! The metrics of static tokens.

use std::collections::BTreeMap;

use hcube_api::accounts::SecretStatus;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TokenLabel {
    token: String,
}

#[derive(Debug, Default)]
pub(crate) struct TokenMetrics {
    expiry_time: Family<TokenLabel, Gauge>,
    shown: Mutex<BTreeMap<String, u64>>,
}

impl TokenMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit("expiry_time", "When the first secret of a static token expires that is in use, in seconds since 1970", Unit::Seconds, metrics.expiry_time.clone());
        metrics
    }

    pub fn update(&self, secrets: &[SecretStatus]) {
        let mut shown = self.shown.lock();
        let before = std::mem::take(&mut *shown);
        for secret in secrets.iter().filter(|secret| secret.in_use) {
            let Some(end_ms) = secret.expires_at_ms else { continue };
            shown
                .entry(secret.token.clone())
                .and_modify(|first| *first = end_ms.min(*first))
                .or_insert(end_ms);
        }
        for (token, end_ms) in shown.iter() {
            self.expiry_time
                .get_or_create(&TokenLabel { token: token.clone() })
                .set((end_ms / 1000).cast_signed());
        }
        for token in before.into_keys().filter(|token| !shown.contains_key(token)) {
            self.expiry_time.remove(&TokenLabel { token });
        }
    }
}
