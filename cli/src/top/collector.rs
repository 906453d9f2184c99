//! Requests samples from the hypercube, with a limit on the load.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use hcube_api::topics::TopicSummary;
use hcube_client::Client;
use hcube_core::ids::TopicId;
use hcube_core::topic::Name;

use super::measurements::Sample;

/// Time that each partition adds to the interval between two lists of topics.
const LIST_INTERVAL_PER_PARTITION: Duration = Duration::from_micros(20);
/// Partitions that peers may read for the consumer groups, per second.
const READS_PER_SECOND: f64 = 1000.0;
/// Cost of the request for the groups of a topic, in partitions.
const REQUEST_COST: u32 = 10;
/// Timeout for the groups of a topic. A peer waits up to 2 s for a partition without a leader.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two requests for the groups of Kafka clients is this many times longer than a request.
const KAFKA_PAUSE_RATIO: u32 = 10;
/// Concurrent requests for groups.
const CONCURRENCY: usize = 8;
/// Time that each peer adds to the interval between two requests for the state of all peers.
const STATUS_INTERVAL_PER_PEER: Duration = Duration::from_millis(20);
/// How much sooner the groups of visible topics, and those without a rate, are measured again.
const URGENT_WEIGHT: f64 = 10.0;

/// Requests the state of the hypercube. Returns the sample, and how long to wait at least before the next one.
pub async fn status(client: &Client) -> (Sample, Duration) {
    match client.whole_cluster().await {
        Ok(cluster) => {
            let pause = STATUS_INTERVAL_PER_PEER * u32::from(cluster.peers);
            (Sample::Cluster(Box::new(cluster)), pause)
        }
        Err(error) => (Sample::Failure(format!("{error:#}")), Duration::ZERO),
    }
}

/// When the groups of a topic were measured.
#[derive(Debug, Clone, Copy)]
struct Visit {
    at: Instant,
    /// Whether the groups have no rate yet, which needs a second visit.
    is_first: bool,
}

/// Measures all topics, and the consumer groups of as many topics in turn as the limit allows.
#[derive(Debug)]
pub struct TopicCollector {
    client: Client,
    visits: HashMap<TopicId, Visit>,
    /// Reads that are left of the limit. Negative after a topic with more partitions than the limit.
    credit: f64,
    begin: Instant,
    last_round: Instant,
    /// When to measure the groups of Kafka clients again.
    next_kafka_groups: Instant,
}

impl TopicCollector {
    pub fn new(client: Client) -> Self {
        let now = Instant::now();
        let (visits, credit) = (HashMap::new(), READS_PER_SECOND);
        Self { client, visits, credit, begin: now, last_round: now, next_kafka_groups: now }
    }

    /// Passes each sample on as soon as it arrives. Returns how long to wait at least between two rounds.
    pub async fn round(&mut self, visible: &[Name], mut on_sample: impl FnMut(Instant, Sample)) -> Duration {
        // The request for the state of the hypercube reports that no peer responds.
        let Ok(overview) = self.client.topic_overview(true).await else { return Duration::ZERO };
        let topics = overview.list.topics;
        let partitions: u32 = topics.iter().map(|topic| u32::from(topic.partitions)).sum();
        let ids: HashSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
        self.visits.retain(|id, _| ids.contains(id));
        let now = Instant::now();
        let next = self.choose(&topics, visible, now);
        on_sample(now, Sample::Topics(topics, overview.compaction));
        let client = &self.client;
        let requests = next.into_iter().map(|(id, name)| async move {
            let groups = tokio::time::timeout(GROUPS_TIMEOUT, client.groups(&name)).await;
            (id, name, Instant::now(), groups.ok().and_then(Result::ok))
        });
        let mut responses = futures_util::stream::iter(requests).buffer_unordered(CONCURRENCY);
        while let Some((id, name, at, groups)) = responses.next().await {
            let is_first = !self.visits.contains_key(&id);
            self.visits.insert(id, Visit { at, is_first });
            on_sample(at, Sample::Groups(name, groups));
        }
        let begin = Instant::now();
        if begin >= self.next_kafka_groups {
            let groups = tokio::time::timeout(GROUPS_TIMEOUT, client.kafka_groups(None)).await;
            let end = Instant::now();
            self.next_kafka_groups = end + KAFKA_PAUSE_RATIO * (end - begin);
            if let Ok(Ok(groups)) = groups {
                on_sample(end, Sample::KafkaGroups(groups));
            }
        }
        LIST_INTERVAL_PER_PARTITION * partitions
    }

    /// Chooses the topics whose groups were not measured for the longest time.
    fn choose(&mut self, topics: &[TopicSummary], visible: &[Name], now: Instant) -> Vec<(TopicId, Name)> {
        let earned = (now - self.last_round).as_secs_f64() * READS_PER_SECOND;
        self.credit = (self.credit + earned).min(earned.max(READS_PER_SECOND));
        self.last_round = now;
        let visible: HashSet<&Name> = visible.iter().collect();
        let mut waiting: Vec<(f64, u32, &TopicSummary)> = topics
            .iter()
            .filter(|topic| topic.groups > 0)
            .map(|topic| {
                let visit = self.visits.get(&topic.id);
                let age = (now - visit.map_or(self.begin, |visit| visit.at)).as_secs_f64();
                let is_urgent = visible.contains(&topic.name) || visit.is_some_and(|visit| visit.is_first);
                let weight = if is_urgent { URGENT_WEIGHT } else { 1.0 };
                let reads = REQUEST_COST + u32::from(topic.partitions) * u32::from(topic.groups);
                (age * weight, reads, topic)
            })
            .collect();
        waiting.sort_by(|a, b| b.0.total_cmp(&a.0));
        let mut chosen = Vec::new();
        for (_, reads, topic) in waiting {
            if self.credit <= 0.0 {
                break;
            }
            self.credit -= f64::from(reads);
            chosen.push((topic.id, topic.name.clone()));
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use hcube_api::topics::RetentionPolicy;

    use super::*;

    #[test]
    fn the_groups_of_many_topics_are_measured_in_turn() {
        let topic = |number: u128| TopicSummary {
            name: format!("t{number}").parse().unwrap(),
            id: TopicId(number),
            partitions: 10,
            owner: String::new(),
            retention: RetentionPolicy::default(),
            groups: 1,
            offsets: Vec::new(),
        };
        let topics: Vec<TopicSummary> = (0..10_000).map(topic).collect();
        let client = Client::new(["http://127.0.0.1:1".parse().unwrap()]).unwrap();
        let mut collector = TopicCollector::new(client);
        let (begin, visible) = (collector.begin, [topics[9_000].name.clone()]);
        let mut visits: HashMap<Name, u32> = HashMap::new();
        for second in 0..420 {
            let now = begin + Duration::from_secs(second);
            let chosen = collector.choose(&topics, &visible, now);
            assert!(chosen.len() <= 50, "{} topics in a second", chosen.len());
            for (id, name) in chosen {
                let count = visits.entry(name).or_default();
                *count += 1;
                collector.visits.insert(id, Visit { at: now, is_first: *count == 1 });
            }
        }
        assert_eq!(visits.len(), topics.len(), "all have been measured");
        assert!(visits[&visible[0]] >= 10, "visible ones are measured more often");
    }
}
