//! The metric of transactions that hold readers back.

use hcube_broker::Status;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TransactionLabels {
    transactional_id: String,
    topic: String,
}

#[derive(Debug, Default)]
pub(super) struct TransactionMetrics {
    oldest: Family<TransactionLabels, Gauge>,
}

impl TransactionMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(&self, r: &mut Registry) {
        r.register_with_unit("transaction_oldest_open", "Age of the oldest open transaction in the partitions that this peer leads, from 10 to 20 seconds on", Unit::Seconds, self.oldest.clone());
    }

    pub fn update(&self, status: &Status) {
        self.oldest.clear();
        let Some(oldest) = &status.oldest_transaction else { return };
        let topic = status
            .meta
            .topic_by_id(oldest.partition.0)
            .map(|topic| topic.name.to_string())
            .unwrap_or_default();
        // Metrics need no token, and the IDs of a tenant are private.
        let transactional_id =
            if oldest.id.scope.is_empty() { oldest.id.name.clone() } else { "(private)".to_owned() };
        let labels = TransactionLabels { transactional_id, topic };
        self.oldest.get_or_create(&labels).set((oldest.age_ms / 1000).cast_signed());
    }
}
