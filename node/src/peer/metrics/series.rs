//! Metrics whose series are replaced all at once. A scrape never sees half of the update by another one.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

pub(super) type GaugeSeries<L> = LabelledValues<L, false>;
pub(super) type OptionalGauge = GaugeSeries<[(&'static str, &'static str); 0]>;
pub(super) type CounterSeries<L> = LabelledValues<L, true>;

/// Without a series, the value is unknown.
#[derive(Debug, Clone)]
pub(super) struct LabelledValues<L, const IS_COUNTER: bool>(Arc<Mutex<Vec<(L, u64)>>>);

impl<L, const IS_COUNTER: bool> Default for LabelledValues<L, IS_COUNTER> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<L, const IS_COUNTER: bool> LabelledValues<L, IS_COUNTER> {
    /// The labels must differ.
    pub fn replace(&self, series: impl IntoIterator<Item = (L, u64)>) {
        *self.0.lock() = series.into_iter().collect();
    }
}

impl<L: EncodeLabelSet, const IS_COUNTER: bool> EncodeMetric for LabelledValues<L, IS_COUNTER> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, value) in self.0.lock().iter() {
            let encoder = encoder.encode_family(labels)?;
            if IS_COUNTER {
                ConstCounter::new(*value).encode(encoder)?;
            } else {
                ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX)).encode(encoder)?;
            }
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        if IS_COUNTER { MetricType::Counter } else { MetricType::Gauge }
    }
}
