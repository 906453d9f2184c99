//! The settings that a peer reports as a broker. Health checks and administration tools decide by them.

use std::time::Duration;

use hcube_coordinator::entry::UNUSED_MS;
use hcube_coordinator::{classic, consumer};
use hcube_core::topic::KAFKA_GROUPS_PARTITIONS;

use super::fetch::RESPONSE_BYTES_MAX;
use super::frame::{IDLE_TIMEOUT, REQUEST_BYTES_MAX};
use super::request::KafkaContext;
use crate::service::kafka_groups::METADATA_BYTES_MAX;
use crate::service::topics::topic_settings::ValueKind::{Boolean, Int, List, Long, Text};
use crate::service::topics::topic_settings::{DescribedSetting, TopicSettings};

/// Settings of topics, and the settings of brokers that have their defaults.
const DEFAULTS: [(&str, &str); 22] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.type", "compression.type"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("preallocate", "log.preallocate"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.index.bytes", "log.index.size.max.bytes"),
    ("segment.jitter.ms", "log.roll.jitter.ms"),
    ("segment.ms", "log.roll.ms"),
    ("unclean.leader.election.enable", "unclean.leader.election.enable"),
];

/// The setting of brokers that has the default for a setting of topics.
pub(super) fn default_of(setting: &DescribedSetting) -> Option<DescribedSetting> {
    let (_, name) = DEFAULTS.iter().find(|(of_topic, _)| *of_topic == setting.name)?;
    let value = if setting.is_default { &setting.value } else { setting.default_value() };
    Some(DescribedSetting { name, kind: setting.kind, value: value.to_owned(), is_default: true })
}

/// The settings of each group.
pub(super) fn of_groups() -> Vec<DescribedSetting> {
    let times = [
        ("consumer.heartbeat.interval.ms", consumer::INTERVAL),
        ("consumer.session.timeout.ms", consumer::SESSION),
    ];
    let describe = |(name, time): (_, Duration)| DescribedSetting {
        name,
        kind: Int(0),
        value: time.as_millis().to_string(),
        is_default: true,
    };
    times.map(describe).into()
}

/// The settings of the broker with this id. An empty one stands for all brokers.
pub(super) fn describe(context: &KafkaContext, id: &str) -> Vec<DescribedSetting> {
    let meta = context.broker.handle.meta();
    // Programs compare these numbers with that of the brokers. Behind one address, they see a single one.
    let brokers = if context.shared_address.is_some() { 1 } else { meta.members.len() };
    let replicas = usize::from(meta.replication).min(brokers);
    let majority = replicas / 2 + 1;
    let (int, long, text) = (Int(0), Long(-1), Text);
    // Tools show and manage ACLs only if there is an authorizer.
    let has_acls = context.broker.caller.is_user() || context.broker.caller.is_administrator();
    let authorizer = if has_acls { "org.apache.kafka.metadata.authorizer.StandardAuthorizer" } else { "" };
    let own = [
        ("authorizer.class.name", text, authorizer.to_owned()),
        ("auto.create.topics.enable", Boolean, true.to_string()),
        ("auto.leader.rebalance.enable", Boolean, true.to_string()),
        ("broker.id", int, id.to_owned()),
        ("connections.max.idle.ms", long, IDLE_TIMEOUT.as_millis().to_string()),
        ("connections.max.reauth.ms", long, context.service.config.access.reauthentication_ms.to_string()),
        ("default.replication.factor", int, replicas.to_string()),
        ("delete.topic.enable", Boolean, true.to_string()),
        ("fetch.max.bytes", int, RESPONSE_BYTES_MAX.to_string()),
        ("group.consumer.assignors", List(&[]), "uniform,range".to_owned()),
        ("group.consumer.heartbeat.interval.ms", int, consumer::INTERVAL.as_millis().to_string()),
        ("group.consumer.session.timeout.ms", int, consumer::SESSION.as_millis().to_string()),
        ("group.coordinator.rebalance.protocols", List(&[]), "classic,consumer".to_owned()),
        ("group.initial.rebalance.delay.ms", int, classic::FIRST_DELAY.as_millis().to_string()),
        ("group.max.session.timeout.ms", int, classic::SESSION_MAX.as_millis().to_string()),
        ("group.max.size", int, classic::MEMBERS_MAX.to_string()),
        ("group.min.session.timeout.ms", int, classic::SESSION_MIN.as_millis().to_string()),
        ("log.retention.hours", Int(-1), "-1".to_owned()),
        ("log.roll.hours", int, "168".to_owned()),
        ("min.insync.replicas", int, majority.to_string()),
        ("node.id", int, id.to_owned()),
        ("num.partitions", int, context.service.config.kafka_partitions.to_string()),
        ("offset.metadata.max.bytes", int, METADATA_BYTES_MAX.to_string()),
        ("offsets.retention.minutes", int, (UNUSED_MS / 60_000).to_string()),
        ("offsets.topic.num.partitions", int, KAFKA_GROUPS_PARTITIONS.to_string()),
        ("offsets.topic.replication.factor", int, replicas.to_string()),
        ("process.roles", List(&[]), "broker,controller".to_owned()),
        ("socket.request.max.bytes", int, REQUEST_BYTES_MAX.to_string()),
        ("transaction.max.timeout.ms", int, context.service.config.transaction_timeout_ms_max.to_string()),
    ];
    let own =
        own.into_iter().map(|(name, kind, value)| DescribedSetting { name, kind, value, is_default: true });
    let of_topics = TopicSettings::default();
    let defaults = of_topics.describe().filter_map(|setting| default_of(&setting));
    let mut all: Vec<_> = own.chain(defaults).collect();
    all.retain(|setting| !(id.is_empty() && matches!(setting.name, "broker.id" | "node.id")));
    all.sort_by_key(|setting| setting.name);
    all
}
