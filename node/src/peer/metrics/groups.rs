//! Metrics of the consumer groups in the partitions that this peer leads.

use hcube_api::groups::GroupLag;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabels {
    topic: String,
    group: String,
}

type GroupGauge = Family<GroupLabels, Gauge>;

#[derive(Debug)]
pub(crate) struct GroupMetrics {
    lag: GroupGauge,
    lag_seconds: GroupGauge,
    in_flight: GroupGauge,
    retrying: GroupGauge,
    dead: GroupGauge,
    expired: GroupGauge,
}

impl GroupMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            lag: Family::default(),
            lag_seconds: Family::default(),
            in_flight: Family::default(),
            retrying: Family::default(),
            dead: Family::default(),
            expired: Family::default(),
        };
        registry.register("lag_messages", "Messages that a consumer group has not finished, in the partitions led by this peer", metrics.lag.clone());
        registry.register_with_unit("lag", "Age of the oldest message that a consumer group has not finished", Unit::Seconds, metrics.lag_seconds.clone());
        registry.register("in_flight_messages", "Messages that the consumers of a group are processing", metrics.in_flight.clone());
        registry.register("retrying_messages", "Failed messages that wait for another attempt", metrics.retrying.clone());
        registry.register("dead_messages", "Messages that a consumer group has given up", metrics.dead.clone());
        registry.register("expired_messages", "Messages that retention deleted before a consumer group had finished them", metrics.expired.clone());
        metrics
    }

    /// Replaces the values of all groups.
    pub fn update(&self, groups: Vec<(String, String, GroupLag)>) {
        let all = [&self.lag, &self.lag_seconds, &self.in_flight, &self.retrying, &self.dead, &self.expired];
        all.into_iter().for_each(GroupGauge::clear);
        for (topic, group, lag) in groups {
            let labels = GroupLabels { topic, group };
            let GroupLag { lag, lag_seconds, in_flight, retrying, dead, expired } = lag;
            for (gauge, value) in all.into_iter().zip([lag, lag_seconds, in_flight, retrying, dead, expired])
            {
                gauge.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
            }
        }
    }
}
