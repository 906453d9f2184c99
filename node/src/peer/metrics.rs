//! The metrics of the node process.

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hcube_api::cluster::{MemberState, Rebalance};
use hcube_broker::Status;
use hcube_protocol::{Answer, Error, Reply};
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

mod archive;
mod auth;
mod compaction;
mod disk;
mod groups;
mod health;
mod http;
mod kafka_groups;
mod series;
mod threads;
mod tokens;
mod topics;
mod transactions;
mod zones;

pub(crate) use self::auth::AuthMetrics;
use self::groups::GroupMetrics;
use self::http::HttpMetrics;
use self::kafka_groups::KafkaGroupMetrics;
pub(crate) use self::zones::CrossZoneBytes;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    /// The kind of request, such as `publish`.
    kind: &'static str,
    /// `ok`, or the reason of the error, such as `no-leader`.
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabel {
    /// The kind of request, such as `publish`.
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    /// `up`, `down`, `unknown`, `joining` or `leaving`.
    state: &'static str,
}

/// The node's metrics, shared by all its parts.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    pub(crate) http: HttpMetrics,
    pub(crate) auth: AuthMetrics,
    pub(crate) tokens: tokens::TokenMetrics,
    pub(crate) consumer_groups: GroupMetrics,
    pub(crate) kafka_groups: KafkaGroupMetrics,
    requests: Family<RequestLabels, Counter>,
    request_seconds: Family<KindLabel, Histogram, fn() -> Histogram>,
    /// Duration of `fdatasync` calls on the log.
    pub(crate) wal_fsync_seconds: Histogram,
    /// Writes per sync.
    pub(crate) wal_fsync_writes: Histogram,
    /// Payload written to the log, in bytes.
    pub(crate) wal_written_bytes: Counter,
    wal_segments: Gauge,
    wal_queue: Gauge,
    core_queue: Gauge,
    read_queue: Gauge,
    maintenance_queue: Gauge,
    shards: Gauge,
    shards_led: Gauge,
    shards_without_leader: Gauge,
    replicas_lagging: Gauge,
    snapshots_incoming: Gauge,
    state_bytes: Gauge,
    state_limit_bytes: Gauge,
    sorted_files: Gauge,
    live_bytes: Gauge,
    dead_bytes: Gauge,
    requests_in_flight: Gauge,
    polls_shared: Counter,
    compaction: compaction::CompactionMetrics,
    transactions: transactions::TransactionMetrics,
    pub(crate) threads: threads::ThreadMetrics,
    pub(crate) archive: archive::ArchiveMetrics,
    pub(crate) health: health::HealthMetrics,
    pub(crate) disk: disk::DiskMetrics,
    pub(crate) topics: topics::TopicMetrics,
    links_up: Gauge,
    members: Family<StateLabel, Gauge>,
    members_draining: Gauge,
    slots_moving: Gauge,
    slots_waiting: Gauge,
    slots_without_majority: Gauge,
    forced_recoveries: Gauge,
    rebalancing_paused: Gauge,
    pub(crate) link_sent_bytes: Counter,
    pub(crate) link_received_bytes: Counter,
    pub(crate) cross_zone_bytes: CrossZoneBytes,
    /// Raft frames dropped because the send queue was full.
    pub(crate) link_dropped_frames: Counter,
    /// Links refused or closed because of an error.
    pub(crate) links_refused: Counter,
    disk_full: Gauge,
    clock_offset: Gauge,
    slot_time_ahead: Gauge,
}

/// A queue whose length is a metric.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Queue {
    /// Events for the core.
    Core,
    /// Writes for the log thread.
    Log,
    /// Reads for the reader threads.
    Reads,
    /// Flushes, received records and file removals for the maintenance thread.
    Maintenance,
}

impl Metrics {
    pub fn new() -> Self {
        // From 50 microseconds to 13 seconds.
        let seconds = || Histogram::new(exponential_buckets(50e-6, 2.0, 19));
        let mut registry = Registry::with_prefix("hcube");
        let http = HttpMetrics::register(registry.sub_registry_with_prefix("http"));
        let auth = AuthMetrics::register(registry.sub_registry_with_prefix("signing_keys"));
        let tokens = tokens::TokenMetrics::register(registry.sub_registry_with_prefix("token"));
        let consumer_groups = GroupMetrics::register(registry.sub_registry_with_prefix("group"));
        let kafka_groups = KafkaGroupMetrics::register(registry.sub_registry_with_prefix("kafka_group"));
        let mut metrics = Self {
            registry,
            http,
            auth,
            tokens,
            consumer_groups,
            kafka_groups,
            requests: Family::default(),
            request_seconds: Family::new_with_constructor(seconds),
            wal_fsync_seconds: seconds(),
            wal_fsync_writes: Histogram::new(exponential_buckets(1.0, 2.0, 11)),
            wal_written_bytes: Counter::default(),
            wal_segments: Gauge::default(),
            wal_queue: Gauge::default(),
            core_queue: Gauge::default(),
            read_queue: Gauge::default(),
            maintenance_queue: Gauge::default(),
            shards: Gauge::default(),
            shards_led: Gauge::default(),
            shards_without_leader: Gauge::default(),
            replicas_lagging: Gauge::default(),
            snapshots_incoming: Gauge::default(),
            state_bytes: Gauge::default(),
            state_limit_bytes: Gauge::default(),
            sorted_files: Gauge::default(),
            live_bytes: Gauge::default(),
            dead_bytes: Gauge::default(),
            requests_in_flight: Gauge::default(),
            polls_shared: Counter::default(),
            compaction: compaction::CompactionMetrics::default(),
            transactions: transactions::TransactionMetrics::default(),
            threads: threads::ThreadMetrics::default(),
            archive: archive::ArchiveMetrics::default(),
            health: health::HealthMetrics::default(),
            disk: disk::DiskMetrics::default(),
            topics: topics::TopicMetrics::default(),
            links_up: Gauge::default(),
            members: Family::default(),
            members_draining: Gauge::default(),
            slots_moving: Gauge::default(),
            slots_waiting: Gauge::default(),
            slots_without_majority: Gauge::default(),
            forced_recoveries: Gauge::default(),
            rebalancing_paused: Gauge::default(),
            link_sent_bytes: Counter::default(),
            link_received_bytes: Counter::default(),
            cross_zone_bytes: CrossZoneBytes::default(),
            link_dropped_frames: Counter::default(),
            links_refused: Counter::default(),
            disk_full: Gauge::default(),
            clock_offset: Gauge::default(),
            slot_time_ahead: Gauge::default(),
        };
        metrics.register();
        metrics
    }

    #[rustfmt::skip] // One metric a line.
    fn register(&mut self) {
        let r = &mut self.registry;
        r.register("requests", "Completed client requests of this peer, by kind and result", self.requests.clone());
        r.register_with_unit("request_duration", "Duration of client requests, by kind", Unit::Seconds, self.request_seconds.clone());
        r.register_with_unit("wal_fsync_duration", "Duration of fdatasync calls on the write-ahead log", Unit::Seconds, self.wal_fsync_seconds.clone());
        r.register("wal_fsync_writes", "Writes per sync of the write-ahead log", self.wal_fsync_writes.clone());
        r.register_with_unit("wal_written", "Payload written to the write-ahead log", Unit::Bytes, self.wal_written_bytes.clone());
        r.register("wal_segments", "Segments of the write-ahead log, including preallocated ones", self.wal_segments.clone());
        r.register("wal_queue", "Writes waiting for the log thread", self.wal_queue.clone());
        r.register("core_queue", "Events waiting for the core thread", self.core_queue.clone());
        self.threads.register(r);
        r.register("read_queue", "Disk reads waiting for a thread", self.read_queue.clone());
        r.register("maintenance_queue", "Flushes, received snapshots and file removals waiting for the maintenance thread", self.maintenance_queue.clone());
        r.register("groups", "Raft groups with a replica on this peer", self.shards.clone());
        r.register("groups_led", "Raft groups led by this peer", self.shards_led.clone());
        r.register("groups_without_leader", "Raft groups on this peer without a known leader", self.shards_without_leader.clone());
        r.register("replicas_lagging", "Replicas that are not in sync, in groups led by this peer", self.replicas_lagging.clone());
        r.register("snapshots_incoming", "Raft groups on this peer that are restoring a snapshot", self.snapshots_incoming.clone());
        r.register_with_unit("slot_state", "Size of the largest slot state on this peer: partitions, registrations and consumer groups", Unit::Bytes, self.state_bytes.clone());
        r.register_with_unit("slot_state_limit", "Size of a slot state from which on new partitions, registrations and deliveries to consumer groups are refused", Unit::Bytes, self.state_limit_bytes.clone());
        r.register("sorted_files", "Sorted files, which store records after they leave the write-ahead log", self.sorted_files.clone());
        r.register_with_unit("records", "Size of live records in sorted files", Unit::Bytes, self.live_bytes.clone());
        r.register_with_unit("deleted_records", "Size of deleted records in sorted files; their space is freed when the files are merged", Unit::Bytes, self.dead_bytes.clone());
        self.compaction.register(r);
        self.transactions.register(r);
        self.health.register(r);
        self.archive.register(r);
        self.disk.register(r);
        self.topics.register(r);
        r.register("requests_in_flight", "Requests in flight, including forwarded ones", self.requests_in_flight.clone());
        r.register("polls_shared", "Polls answered with the data of another poll, instead of a request to the leader", self.polls_shared.clone());
        r.register("links_up", "Peers with an established link", self.links_up.clone());
        r.register("members", "Members of the hypercube by state, as seen by this peer", self.members.clone());
        r.register("members_draining", "Members that are being drained", self.members_draining.clone());
        r.register("slots_moving", "Slots whose replicas are being moved", self.slots_moving.clone());
        r.register("slots_waiting", "Slots that wait to be moved", self.slots_waiting.clone());
        r.register("slots_without_majority", "Slots that accept no messages, because most of their voters have lost their disks or are down; of the latter, only those with a replica on this peer", self.slots_without_majority.clone());
        r.register("forced_recoveries", "Forced recoveries of slots and metadata without a majority, since the hypercube was created", self.forced_recoveries.clone());
        r.register("rebalancing_paused", "1 while rebalancing is paused", self.rebalancing_paused.clone());
        r.register_with_unit("link_sent", "Bytes sent to other peers", Unit::Bytes, self.link_sent_bytes.clone());
        r.register_with_unit("link_received", "Bytes received from other peers", Unit::Bytes, self.link_received_bytes.clone());
        self.cross_zone_bytes.register(r);
        r.register("link_dropped_frames", "Raft frames dropped because the send queue of a link was full", self.link_dropped_frames.clone());
        r.register("links_refused", "Links refused or closed because of an error", self.links_refused.clone());
        r.register("disk_full", "1 while publishes are refused because the disk is full", self.disk_full.clone());
        r.register_with_unit("clock_offset", "Offset of this peer's clock from the other peers' clocks; positive if it is ahead", Unit::Seconds, self.clock_offset.clone());
        r.register_with_unit("slot_time_ahead", "How far the newest message of a slot that this peer leads is ahead of most clocks", Unit::Seconds, self.slot_time_ahead.clone());
    }

    /// All metrics in Prometheus' text format.
    pub fn text(&self) -> String {
        let mut out = String::new();
        // Writing to a string cannot fail.
        let fmt::Result::Ok(()) = text::encode(&mut out, &self.registry) else { return String::new() };
        prometheus_text(&out)
    }

    /// Counts a completed request.
    pub(crate) fn request_ended(&self, kind: &'static str, reply: &Reply, took: Duration) {
        let result = reply.result.as_ref().map_or_else(error_label, |_: &Answer| "ok");
        self.requests.get_or_create(&RequestLabels { kind, result }).inc();
        self.request_seconds.get_or_create(&KindLabel { kind }).observe(took.as_secs_f64());
    }

    /// Updates the gauges from the peer's status.
    pub(crate) fn update(&self, status: &Status) {
        let shards = status.shards.values();
        let gauge_value = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.shards.set(gauge_value(status.shards.len()));
        self.shards_led.set(gauge_value(shards.clone().filter(|g| g.leader == Some(status.node)).count()));
        self.shards_without_leader.set(gauge_value(shards.clone().filter(|g| g.leader.is_none()).count()));
        self.replicas_lagging.set(gauge_value(shards.map(|g| g.lagging).sum()));
        self.snapshots_incoming.set(gauge_value(status.restoring.len()));
        self.state_bytes.set(gauge_value(status.state_bytes_max));
        self.state_limit_bytes.set(gauge_value(hcube_broker::Config::default().slot_state_bytes_max));
        self.sorted_files.set(gauge_value(status.sorted_files));
        self.live_bytes.set(i64::try_from(status.live_bytes).unwrap_or(i64::MAX));
        self.dead_bytes.set(i64::try_from(status.dead_bytes).unwrap_or(i64::MAX));
        self.requests_in_flight.set(gauge_value(status.calls));
        self.compaction.update(status);
        self.transactions.update(status);
        self.polls_shared.inner().store(status.polls_shared, Ordering::Relaxed);
        self.links_up.set(gauge_value(status.links.len()));
        self.disk_full.set(status.disk_full.into());
        self.clock_offset.set(status.clock_offset_ms / 1000);
        self.slot_time_ahead.set(i64::try_from(status.slots_ahead_ms / 1000).unwrap_or(i64::MAX));
    }

    /// Updates the gauges of the hypercube, as seen by this peer.
    pub(crate) fn update_members(
        &self,
        members: impl Iterator<Item = MemberState>,
        rebalance: Rebalance,
        forced_recoveries: usize,
    ) {
        let states: Vec<MemberState> = members.collect();
        let count = |state: MemberState| {
            i64::try_from(states.iter().filter(|other| **other == state).count()).unwrap_or(i64::MAX)
        };
        for (state, text) in MEMBER_STATES {
            self.members.get_or_create(&StateLabel { state: text }).set(count(state));
        }
        self.members_draining.set(count(MemberState::Leaving));
        self.slots_moving.set(rebalance.moving.into());
        self.slots_waiting.set(rebalance.waiting.into());
        self.slots_without_majority.set(rebalance.without_majority.into());
        self.forced_recoveries.set(i64::try_from(forced_recoveries).unwrap_or(i64::MAX));
        self.rebalancing_paused.set(rebalance.paused.into());
    }

    pub(crate) fn update_log(&self, stats: &hcube_log::Stats) {
        self.wal_segments.set(i64::try_from(stats.segments).unwrap_or(i64::MAX));
    }

    pub(crate) fn enqueued(&self, queue: Queue) {
        self.queue(queue).inc();
    }

    pub(crate) fn dequeued(&self, queue: Queue) {
        self.queue(queue).dec();
    }

    fn queue(&self, queue: Queue) -> &Gauge {
        match queue {
            Queue::Core => &self.core_queue,
            Queue::Log => &self.wal_queue,
            Queue::Reads => &self.read_queue,
            Queue::Maintenance => &self.maintenance_queue,
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

const MEMBER_STATES: [(MemberState, &str); 5] = [
    (MemberState::Up, "up"),
    (MemberState::Down, "down"),
    (MemberState::Unknown, "unknown"),
    (MemberState::Joining, "joining"),
    (MemberState::Leaving, "leaving"),
];

fn error_label(error: &Error) -> &'static str {
    match error {
        Error::UnknownTopic => "unknown-topic",
        Error::TopicExists(_) => "topic-exists",
        Error::TooManyTopics => "too-many-topics",
        Error::StateFull => "state-full",
        Error::AccessTooLarge => "access-too-large",
        Error::Quota(_) => "quota-reached",
        Error::Invalid(_) => "invalid",
        Error::OutOfRange { .. } => "out-of-range",
        Error::SequenceGap { .. } => "sequence-gap",
        Error::SequenceTooOld => "sequence-too-old",
        Error::Fenced { .. } => "fenced",
        Error::UnknownProducer => "unknown-producer",
        Error::TooManyProducers => "too-many-producers",
        Error::NoLeader => "no-leader",
        Error::OutcomeUnknown => "outcome-unknown",
        Error::ReplicaNotFound => "replica-not-found",
        Error::Overloaded => "overloaded",
        Error::DiskFull => "disk-full",
        Error::Read(_) | Error::Damaged { .. } => "read-failed",
        Error::NotLeader(_) => "not-leader",
        Error::Change(_) => "change-refused",
        Error::Removed => "removed",
        Error::UnknownGroup => "unknown-group",
        Error::GroupOrder => "group-order",
        Error::TooManyGroups => "too-many-groups",
        Error::GroupFull => "group-full",
        Error::OutOfOrder { .. } => "out-of-order",
        Error::Transaction(_) => "transaction",
        Error::Conflict => "conflict",
        Error::OldLeader => "old-leader",
        Error::Store(_) => "store",
    }
}

/// Converts OpenMetrics text to Prometheus' text format 0.0.4, which every version of Prometheus and `promtool` reads.
/// There a counter's metadata has the name of its samples, which ends in `_total`, and there are no units.
fn prometheus_text(open_metrics: &str) -> String {
    let mut out = String::with_capacity(open_metrics.len());
    let type_of = |line: &str| Some(line.strip_prefix("# TYPE ")?.split_once(' ')?.1.to_owned());
    let mut lines = open_metrics.lines().peekable();
    while let Some(line) = lines.next() {
        // The help text comes before the type.
        let kind = type_of(line).or_else(|| type_of(lines.peek()?));
        let is_counter = kind.is_some_and(|kind| kind == "counter");
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "EOF"] | ["#", "UNIT", ..] => continue,
            ["#", keyword, name, rest] if is_counter => {
                out.extend(["# ", keyword, " ", name, "_total ", rest]);
            }
            [name, value] if name.ends_with("{}") => out.extend([name.trim_end_matches("{}"), " ", value]),
            _ => out.push_str(line),
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_kind_and_result() {
        let metrics = Metrics::new();
        let reply = Reply { result: Err(Error::NoLeader), path: Vec::new() };
        metrics.request_ended("publish", &reply, Duration::from_millis(3));
        let text = metrics.text();
        assert!(text.contains("hcube_requests_total{kind=\"publish\",result=\"no-leader\"} 1"), "{text}");
        assert!(text.contains("hcube_request_duration_seconds_count{kind=\"publish\"} 1"), "{text}");
    }

    #[test]
    fn members_are_counted_by_state() {
        let metrics = Metrics::new();
        let states = [MemberState::Up, MemberState::Up, MemberState::Leaving];
        let rebalance = Rebalance {
            moving: 3,
            waiting: 7,
            under_replicated: 1,
            without_majority: 2,
            paused: true,
            epoch: 9,
        };
        metrics.update_members(states.into_iter(), rebalance, 5);
        let text = metrics.text();
        for line in [
            "hcube_members{state=\"up\"} 2",
            "hcube_members{state=\"down\"} 0",
            "hcube_members_draining 1",
            "hcube_slots_moving 3",
            "hcube_slots_waiting 7",
            "hcube_slots_without_majority 2",
            "hcube_forced_recoveries 5",
            "hcube_rebalancing_paused 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in {text}");
        }
    }

    #[test]
    fn http_metrics_are_included() {
        let metrics = Metrics::new();
        metrics.http.request_ended("publish", 200, Duration::from_millis(1));
        let connection = metrics.http.connection("client");
        let text = metrics.text();
        assert!(text.contains("hcube_http_requests_total{operation=\"publish\",status=\"200\"} 1"), "{text}");
        assert!(text.contains("hcube_http_connections{port=\"client\"} 1"), "{text}");
        drop(connection);
        assert!(metrics.text().contains("hcube_http_connections{port=\"client\"} 0"));
    }

    #[test]
    fn queues_show_their_length() {
        let metrics = Metrics::new();
        metrics.enqueued(Queue::Log);
        metrics.enqueued(Queue::Log);
        metrics.dequeued(Queue::Log);
        assert!(metrics.text().contains("hcube_wal_queue 1\n"));
    }

    /// The rules of `promtool check metrics`.
    #[test]
    fn metrics_follow_the_naming_rules_of_prometheus() {
        const UNITS: [&str; 18] = [
            "milliseconds",
            "microseconds",
            "nanoseconds",
            "minutes",
            "hours",
            "days",
            "kilobytes",
            "megabytes",
            "gigabytes",
            "bits",
            "percent",
            "ms",
            "us",
            "ns",
            "sec",
            "kb",
            "mb",
            "gb",
        ];
        let metrics = Metrics::new();
        let http = &metrics.http;
        http.request_ended("publish", 200, Duration::from_millis(1));
        http.refused("client");
        http.aborted("client");
        let _connection = http.connection("client");
        let reply = Reply { result: Err(Error::NoLeader), path: Vec::new() };
        metrics.request_ended("publish", &reply, Duration::from_millis(1));
        let text = metrics.text();
        let mut kinds = std::collections::BTreeMap::new();
        let mut helps = std::collections::BTreeSet::new();
        for line in text.lines() {
            match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
                ["#", "HELP", name, help] => assert!(help.len() > 5 && helps.insert(name), "{line}"),
                ["#", "TYPE", name, kind] => assert!(kinds.insert(name, kind).is_none(), "{line}"),
                _ => {
                    let name = line.split(['{', ' ']).next().unwrap();
                    let family = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
                    let known =
                        kinds.contains_key(name) || family.is_some_and(|name| kinds[name] == "histogram");
                    assert!(known, "{line}");
                }
            }
        }
        assert!(kinds.len() > 30 && kinds.keys().all(|name| helps.contains(name)));
        for (name, kind) in kinds {
            assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
            let words: Vec<&str> = name.split('_').collect();
            assert!(!words.iter().any(|word| UNITS.contains(word)), "{name} has no base unit");
            let kinds = ["counter", "gauge", "histogram", "summary"];
            assert!(!words.iter().any(|word| kinds.contains(word)), "{name} names its type");
            assert!(name.chars().all(|char| char.is_ascii_lowercase() || char == '_'), "{name}");
        }
    }
}
