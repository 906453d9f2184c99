//! Metrics of the consumer groups of Kafka clients that this peer coordinates.

use hcube_api::kafka_groups::KafkaGroupDescription;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KafkaGroupLabels {
    topic: String,
    group: String,
}

type KafkaGroupGauge = Family<KafkaGroupLabels, Gauge>;

#[derive(Debug)]
pub(crate) struct KafkaGroupMetrics {
    lag: KafkaGroupGauge,
    lag_seconds: KafkaGroupGauge,
    members: KafkaGroupGauge,
    position: KafkaGroupGauge,
    without_commit: KafkaGroupGauge,
    memory: Gauge,
}

impl KafkaGroupMetrics {
    #[rustfmt::skip] // One metric a line.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            lag: Family::default(),
            lag_seconds: Family::default(),
            members: Family::default(),
            position: Family::default(),
            without_commit: Family::default(),
            memory: Gauge::default(),
        };
        registry.register("lag_messages", "Messages after the committed offsets of a group of Kafka clients, for the groups that this peer coordinates", metrics.lag.clone());
        registry.register_with_unit("lag", "Age of the oldest message after the committed offsets of a group of Kafka clients", Unit::Seconds, metrics.lag_seconds.clone());
        registry.register("members", "Consumers in a group of Kafka clients", metrics.members.clone());
        registry.register("position", "Sum of the committed offsets of a group of Kafka clients; it rises while the group makes progress", metrics.position.clone());
        registry.register("messages_without_commit", "Messages in the partitions where a group of Kafka clients has no committed offset", metrics.without_commit.clone());
        registry.register_with_unit("memory", "Estimated memory of the groups of Kafka clients that this peer coordinates", Unit::Bytes, metrics.memory.clone());
        metrics
    }

    pub fn set_memory(&self, bytes: usize) {
        self.memory.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Replaces the values of all groups.
    pub fn update(&self, groups: Vec<KafkaGroupDescription>) {
        let all = [&self.lag, &self.lag_seconds, &self.members, &self.position, &self.without_commit];
        all.into_iter().for_each(KafkaGroupGauge::clear);
        for group in groups {
            let position = group
                .partitions
                .iter()
                .filter_map(|partition| partition.position)
                .fold(0, u64::saturating_add);
            let labels = KafkaGroupLabels { group: group.label().to_owned(), topic: group.topic.into() };
            let values = [group.lag, group.lag_seconds, group.members.into(), position, group.without_commit];
            for (gauge, value) in all.into_iter().zip(values) {
                gauge.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_group_stays_text() {
        let mut registry = Registry::default();
        let group =
            KafkaGroupDescription::named("t".parse().unwrap(), "a\"} 1\n\\".to_owned(), 2, Vec::new());
        KafkaGroupMetrics::register(&mut registry).update(vec![group]);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains(r#"members{topic="t",group="a\"} 1\n\\"} 2"#), "{text}");
    }
}
