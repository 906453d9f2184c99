//! What `hcube top` knows about the hypercube: the latest samples, and the rates between them.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use hcube_api::cluster::{Cluster, SlotPlacement, SlotState};
use hcube_api::groups::{GroupDescription, GroupLag, GroupPartition, PutGroup};
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_api::label::Label;
use hcube_api::topics::{TopicCompaction, TopicSummary};
use hcube_core::ids::Vertex;
use hcube_core::topic::{Name, slot_of};

use super::rate::{CounterRate, RateHistory};

/// Number of lags from which the speed of a group is calculated.
const LAGS_MAX: usize = 10;
/// Messages that are younger than this number of seconds do not count as a delay.
const CURRENT_SECONDS: u64 = 2;

/// One response of the hypercube.
#[derive(Debug)]
pub enum Sample {
    Cluster(Box<Cluster>),
    /// All topics with their offsets, and the compaction of those that have one.
    Topics(Vec<TopicSummary>, BTreeMap<Name, TopicCompaction>),
    /// The consumer groups of a topic. `None` if they did not respond in time.
    Groups(Name, Option<Vec<GroupDescription>>),
    /// The groups of Kafka clients in all topics.
    KafkaGroups(Vec<KafkaGroupDescription>),
    /// No peer responded.
    Failure(String),
}

/// A topic with its rates.
#[derive(Debug)]
pub struct MeasuredTopic {
    pub summary: TopicSummary,
    pub compaction: Option<TopicCompaction>,
    /// Rates of the partitions, in their order.
    partitions: Vec<CounterRate>,
    pub history: RateHistory,
    pub groups: Vec<MeasuredGroup>,
    /// Time of the last sample of the groups.
    groups_measured_at: Option<Instant>,
}

/// A consumer group with its rates.
#[derive(Debug)]
pub struct MeasuredGroup {
    pub description: GroupDescription,
    /// The number of consumers in a group of Kafka clients. `None` for hcube's own groups.
    pub kafka_members: Option<u32>,
    /// The name of a group of Kafka clients, if the description has only its alias.
    pub kafka_name: Option<String>,
    finished: CounterRate,
    /// The latest lags with their times, from the oldest to the newest.
    lags: VecDeque<(Instant, u64)>,
    pub history: RateHistory,
}

impl MeasuredTopic {
    fn new(summary: TopicSummary) -> Self {
        let (partitions, groups) = (Vec::new(), Vec::new());
        Self {
            summary,
            compaction: None,
            partitions,
            history: RateHistory::default(),
            groups,
            groups_measured_at: None,
        }
    }

    fn record(&mut self, at: Instant) {
        self.partitions.resize_with(self.summary.offsets.len(), CounterRate::default);
        for (rate, range) in self.partitions.iter_mut().zip(&self.summary.offsets) {
            rate.record(at, range.high_watermark);
        }
        if let Some(rate) = self.per_second() {
            self.history.push(rate);
        }
        if self.summary.groups == 0 {
            self.groups.retain(|group| group.kafka_members.is_some());
        }
    }

    fn record_groups(&mut self, at: Instant, groups: Option<Vec<GroupDescription>>) {
        self.groups_measured_at = Some(at);
        match groups {
            Some(groups) => self.replace_groups(at, groups.into_iter().map(|group| (group, None)), false),
            None => {
                let own = self.groups.iter_mut().filter(|group| group.kafka_members.is_none());
                own.for_each(MeasuredGroup::forget_rates);
            }
        }
    }

    /// Replaces the groups of one kind.
    fn replace_groups<'g>(
        &mut self,
        at: Instant,
        groups: impl Iterator<Item = (GroupDescription, Option<&'g KafkaGroupDescription>)>,
        is_kafka: bool,
    ) {
        let before = std::mem::take(&mut self.groups).into_iter();
        let (mut before, others) = before.partition(|group| group.kafka_members.is_some() == is_kafka);
        self.groups = others;
        for (description, kafka) in groups {
            let known =
                before.iter().position(|group: &MeasuredGroup| group.description.group == description.group);
            let mut group = match known {
                Some(index) => before.swap_remove(index),
                None => MeasuredGroup::new(description.clone()),
            };
            group.kafka_members = kafka.map(|kafka| kafka.members);
            group.kafka_name = kafka.and_then(|kafka| kafka.name.clone());
            group.record(at, description);
            self.groups.push(group);
        }
        self.groups.sort_by_key(|group| group.kafka_members.is_some());
    }

    /// The number of stored messages. `None` if a partition has no leader.
    pub fn messages(&self) -> Option<u64> {
        (0..self.summary.partitions).map(|partition| self.partition_messages(partition)).sum()
    }

    pub fn partition_messages(&self, partition: u16) -> Option<u64> {
        let index = usize::from(partition);
        match self.compaction.as_ref().and_then(|compaction| compaction.partitions.get(index)) {
            Some(compacted) => compacted.map(|compacted| compacted.messages),
            None => self.summary.offsets.get(index)?.messages(),
        }
    }

    /// Messages per second. `None` until it has been measured twice.
    pub fn per_second(&self) -> Option<f64> {
        self.partitions.iter().filter_map(CounterRate::per_second).reduce(|sum, rate| sum + rate)
    }

    pub fn partition_per_second(&self, partition: u16) -> Option<f64> {
        self.partitions.get(usize::from(partition))?.per_second()
    }

    /// The partitions with their slots.
    pub fn partitions<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = (u16, &'a SlotPlacement)> {
        let slots = u16::try_from(cluster.slots.len()).unwrap_or(u16::MAX).max(1);
        (0..self.summary.partitions).filter_map(move |partition| {
            let slot = slot_of(&self.summary.name, partition, slots);
            let index = cluster.slots.binary_search_by_key(&slot, |placement| placement.slot).ok()?;
            Some((partition, &cluster.slots[index]))
        })
    }
}

impl MeasuredGroup {
    fn new(description: GroupDescription) -> Self {
        let (finished, history) = (CounterRate::default(), RateHistory::default());
        Self { description, kafka_members: None, kafka_name: None, finished, lags: VecDeque::new(), history }
    }

    fn record(&mut self, at: Instant, description: GroupDescription) {
        let lag = description.lag.lag;
        // In a group without an order, finished messages are not only those before its position.
        let end: u64 = description.partitions.iter().map(|partition| partition.high_watermark).sum();
        self.finished.record(at, end.checked_sub(lag));
        if let Some(rate) = self.per_second() {
            self.history.push(rate);
        }
        if self.lags.len() == LAGS_MAX {
            self.lags.pop_front();
        }
        self.lags.push_back((at, lag));
        self.description = description;
    }

    fn forget_rates(&mut self) {
        self.finished = CounterRate::default();
        self.lags.clear();
    }

    /// Messages that the group finishes per second. `None` until it has been measured twice.
    pub fn per_second(&self) -> Option<f64> {
        self.finished.per_second()
    }

    /// When the group will have caught up at its current speed.
    pub fn catch_up(&self) -> CatchUp {
        let GroupLag { lag, lag_seconds, .. } = self.description.lag;
        if lag == 0 || lag_seconds < CURRENT_SECONDS {
            return CatchUp::Done;
        }
        let (Some((begin, first)), Some((end, last))) = (self.lags.front(), self.lags.back()) else {
            return CatchUp::Unknown;
        };
        let seconds = end.saturating_duration_since(*begin).as_secs_f64();
        match first.checked_sub(*last) {
            _ if seconds <= 0.0 => CatchUp::Unknown,
            None | Some(0) => CatchUp::Never,
            Some(less) => CatchUp::In((*last as f64 / (less as f64 / seconds)) as u64),
        }
    }
}

/// The progress of a group of Kafka clients, as if it was hcube's own. It has no settings.
fn progress(group: &KafkaGroupDescription) -> GroupDescription {
    let lag = |lag, lag_seconds| GroupLag { lag, lag_seconds, ..GroupLag::default() };
    let partitions = group.partitions.iter().filter_map(|partition| {
        Some(GroupPartition {
            partition: partition.partition,
            position: partition.position?,
            high_watermark: partition.high_watermark,
            lag: lag(partition.lag?, partition.lag_seconds.unwrap_or_default()),
        })
    });
    let PutGroup { order, lease_ms, attempts, backoff_ms, .. } = PutGroup::default();
    GroupDescription {
        topic: group.topic.clone(),
        group: group.group.clone(),
        order,
        lease_ms,
        attempts,
        backoff_ms,
        lag: lag(group.lag, group.lag_seconds),
        partitions: partitions.collect(),
    }
}

/// When a consumer group will have caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUp {
    Done,
    /// In this number of seconds.
    In(u64),
    /// The lag does not shrink.
    Never,
    Unknown,
}

/// The latest samples.
#[derive(Debug, Default)]
pub struct Measurements {
    pub cluster: Option<Cluster>,
    /// When a peer last responded.
    pub responded_at: Option<Instant>,
    /// Why no peer responds.
    pub failure: Option<String>,
    pub topics: BTreeMap<Name, MeasuredTopic>,
    /// Messages per second of the hypercube.
    pub history: RateHistory,
    /// Messages per second that each peer accepts as a leader.
    pub peers: BTreeMap<Vertex, (f64, RateHistory)>,
}

impl Measurements {
    /// Adds a sample.
    pub fn record(&mut self, at: Instant, sample: Sample) {
        if !matches!(sample, Sample::Failure(_)) {
            (self.responded_at, self.failure) = (Some(at), None);
        }
        match sample {
            Sample::Cluster(cluster) => {
                self.cluster = Some(*cluster);
                self.record_peers();
            }
            Sample::Topics(summaries, mut compactions) => {
                let mut before = std::mem::take(&mut self.topics);
                for summary in summaries {
                    // A topic that was deleted and created again has another ID.
                    let known = before.remove(&summary.name).filter(|topic| topic.summary.id == summary.id);
                    let mut topic = match known {
                        Some(topic) => MeasuredTopic { summary, ..topic },
                        None => MeasuredTopic::new(summary),
                    };
                    topic.compaction = compactions.remove(&topic.summary.name);
                    topic.record(at);
                    self.topics.insert(topic.summary.name.clone(), topic);
                }
            }
            Sample::Groups(name, groups) => {
                if let Some(topic) = self.topics.get_mut(&name) {
                    topic.record_groups(at, groups);
                }
            }
            Sample::KafkaGroups(groups) => {
                for (name, topic) in &mut self.topics {
                    let of_topic = groups.iter().filter(|group| group.topic == *name);
                    topic.replace_groups(at, of_topic.map(|group| (progress(group), Some(group))), true);
                }
            }
            Sample::Failure(reason) => self.failure = Some(reason),
        }
    }

    /// Updates the rates of the peers, which are those of the partitions that they lead.
    fn record_peers(&mut self) {
        let Some(cluster) = &self.cluster else { return };
        let mut rates: BTreeMap<Vertex, f64> =
            cluster.members.iter().map(|member| (member.vertex, 0.0)).collect();
        for topic in self.topics.values() {
            for (partition, slot) in topic.partitions(cluster) {
                if let Some(sum) = slot.leader.as_ref().and_then(|leader| rates.get_mut(&leader.vertex())) {
                    *sum += topic.partition_per_second(partition).unwrap_or(0.0);
                }
            }
        }
        self.history.push(rates.values().sum());
        self.peers.retain(|vertex, _| rates.contains_key(vertex));
        for (vertex, rate) in rates {
            let (current, history) = self.peers.entry(vertex).or_default();
            *current = rate;
            history.push(rate);
        }
    }

    /// Messages per second of the hypercube.
    pub fn per_second(&self) -> f64 {
        self.peers.values().map(|(rate, _)| rate).sum()
    }

    pub fn groups(&self) -> impl Iterator<Item = &MeasuredGroup> {
        self.topics.values().flat_map(|topic| &topic.groups)
    }

    /// Number of topics whose groups have not been measured yet, and the age of the oldest sample of all others.
    pub fn groups_coverage(&self, now: Instant) -> (usize, Duration) {
        let with_groups = self.topics.values().filter(|topic| topic.summary.groups > 0);
        let measured = with_groups.clone().filter_map(|topic| topic.groups_measured_at);
        let unmeasured = with_groups.count() - measured.clone().count();
        (unmeasured, measured.min().map_or(Duration::ZERO, |oldest| now.saturating_duration_since(oldest)))
    }
}

/// Number of replicas that a peer receives and gives away.
pub fn moving_replicas(cluster: &Cluster, label: &Label) -> (usize, usize) {
    let moving = cluster.slots.iter().filter(|slot| slot.state == SlotState::Moving);
    let count = |list: fn(&SlotPlacement) -> &Vec<Label>| {
        moving.clone().filter(|slot| list(slot).contains(label)).count()
    };
    (count(|slot| &slot.arriving), count(|slot| &slot.leaving))
}
