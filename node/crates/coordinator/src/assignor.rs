//! Distributes partitions over the consumers of a group.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::TopicId;
use hcube_core::tree::CollectTree as _;
use serde::{Deserialize, Serialize};

/// Partitions of any topics.
pub type PartitionSet = BTreeSet<(TopicId, u16)>;

/// The partitions as Kafka's messages list them.
pub fn by_topic(partitions: &PartitionSet) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(*topic).or_default().push((*partition).into());
    }
    topics
}

/// A way to distribute partitions. The names are those of Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Assignor {
    /// All consumers get equally many, and keep what they have where possible.
    #[default]
    Uniform,
    /// Each consumer gets the same range of every topic. So topics with equally many partitions can be joined by key.
    Range,
}

impl Assignor {
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// The new partitions of each consumer. `counts` has the number of partitions of each topic.
    pub(crate) fn assign(
        self,
        consumers: &BTreeMap<&str, Subscriber<'_>>,
        counts: &BTreeMap<TopicId, u16>,
    ) -> BTreeMap<String, PartitionSet> {
        let assigned = match self {
            Self::Uniform => uniform(consumers, counts),
            Self::Range => range(consumers, counts),
        };
        assigned.into_iter().map(|(id, partitions)| (id.to_owned(), partitions)).collect_tree()
    }
}

/// A consumer before an assignment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subscriber<'c> {
    /// The topics that it reads, with their partitions.
    pub topics: &'c BTreeMap<TopicId, u16>,
    pub partitions: &'c PartitionSet,
}

fn range<'c>(
    consumers: &BTreeMap<&'c str, Subscriber<'_>>,
    counts: &BTreeMap<TopicId, u16>,
) -> BTreeMap<&'c str, PartitionSet> {
    let mut assigned: BTreeMap<&str, PartitionSet> =
        consumers.keys().map(|id| (*id, PartitionSet::new())).collect_tree();
    for (topic, count) in counts {
        let subscribers: Vec<&str> =
            consumers.iter().filter(|(_, one)| one.topics.contains_key(topic)).map(|(id, _)| *id).collect();
        for partition in 0..*count {
            let index = usize::from(partition) * subscribers.len() / usize::from(*count);
            if let Some(partitions) = subscribers.get(index).and_then(|id| assigned.get_mut(id)) {
                partitions.insert((*topic, partition));
            }
        }
    }
    assigned
}

fn uniform<'c>(
    consumers: &BTreeMap<&'c str, Subscriber<'_>>,
    counts: &BTreeMap<TopicId, u16>,
) -> BTreeMap<&'c str, PartitionSet> {
    let all = counts.iter().flat_map(|(topic, count)| (0..*count).map(|partition| (*topic, partition)));
    let mut unassigned: PartitionSet = all.collect();
    let mut balance = Balance { consumers, assigned: BTreeMap::new(), by_load: BTreeSet::new() };
    for (id, consumer) in consumers {
        let kept = consumer.partitions.iter().filter(|(topic, _)| consumer.topics.contains_key(topic));
        let kept: PartitionSet = kept.copied().filter(|partition| unassigned.remove(partition)).collect();
        balance.by_load.insert((kept.len(), id));
        balance.assigned.insert(id, kept);
    }
    for partition in unassigned {
        if let Some(id) = balance.least_loaded(partition.0, usize::MAX) {
            balance.change(id, |partitions| partitions.insert(partition));
        }
    }
    // Each move makes two consumers more equal, so this ends.
    while balance.moves_some() {}
    balance.assigned
}

struct Balance<'b, 'c> {
    consumers: &'b BTreeMap<&'c str, Subscriber<'b>>,
    assigned: BTreeMap<&'c str, PartitionSet>,
    /// The consumers, sorted by the number of their partitions.
    by_load: BTreeSet<(usize, &'c str)>,
}

impl<'c> Balance<'_, 'c> {
    /// The consumer of a topic with the fewest partitions, if it has fewer than `limit`.
    fn least_loaded(&self, topic: TopicId, limit: usize) -> Option<&'c str> {
        let below = self.by_load.iter().take_while(|(load, _)| *load < limit);
        let reads = |id: &str| self.consumers.get(id).is_some_and(|one| one.topics.contains_key(&topic));
        below.map(|(_, id)| *id).find(|id| reads(id))
    }

    fn change(&mut self, id: &'c str, change: impl FnOnce(&mut PartitionSet) -> bool) {
        let partitions = self.assigned.entry(id).or_default();
        self.by_load.remove(&(partitions.len(), id));
        change(partitions);
        self.by_load.insert((partitions.len(), id));
    }

    /// Moves partitions from consumers with many to those with at least two less. Returns whether there were any.
    fn moves_some(&mut self) -> bool {
        let mut has_moved = false;
        let ids: Vec<&str> = self.by_load.iter().rev().map(|(_, id)| *id).collect();
        for id in ids {
            for partition in self.assigned.get(id).cloned().unwrap_or_default() {
                let load = self.assigned.get(id).map_or(0, PartitionSet::len);
                // No subscriber of the topic has two partitions less.
                let Some(other) = self.least_loaded(partition.0, load.saturating_sub(1)) else { continue };
                self.change(id, |partitions| partitions.remove(&partition));
                self.change(other, |partitions| partitions.insert(partition));
                has_moved = true;
            }
        }
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const A: TopicId = TopicId(1);
    const B: TopicId = TopicId(2);

    fn assign(
        assignor: Assignor,
        consumers: &[(&str, &BTreeMap<TopicId, u16>, &PartitionSet)],
        counts: &BTreeMap<TopicId, u16>,
    ) -> BTreeMap<String, PartitionSet> {
        let consumers =
            consumers.iter().map(|(id, topics, partitions)| (*id, Subscriber { topics, partitions }));
        assignor.assign(&consumers.collect(), counts)
    }

    #[test]
    fn ranges_are_the_same_in_each_topic() {
        let counts = BTreeMap::from([(A, 5), (B, 5)]);
        let none = PartitionSet::new();
        let assigned = assign(Assignor::Range, &[("x", &counts, &none), ("y", &counts, &none)], &counts);
        assert_eq!(assigned["x"], PartitionSet::from([(A, 0), (A, 1), (A, 2), (B, 0), (B, 1), (B, 2)]));
        assert_eq!(assigned["y"].len(), 4);
    }

    #[test]
    fn a_new_consumer_takes_no_more_than_its_part() {
        let counts = BTreeMap::from([(A, 10)]);
        let (all, none) = ((0..10).map(|partition| (A, partition)).collect(), PartitionSet::new());
        let assigned = assign(Assignor::Uniform, &[("x", &counts, &all), ("y", &counts, &none)], &counts);
        assert_eq!((assigned["x"].len(), assigned["y"].len()), (5, 5));
    }

    proptest! {
        #[test]
        fn every_partition_with_a_subscriber_is_assigned_once(
            counts in prop::collection::btree_map((0..4u128).prop_map(TopicId), 1..20u16, 1..4),
            consumers in prop::collection::vec((0..16u8, prop::collection::btree_set(((0..5u128).prop_map(TopicId), 0..25u16), 0..20)), 1..8),
            range in any::<bool>(),
        ) {
            // Each bit stands for a topic.
            let reads = |bits: u8| counts.iter().filter(|(id, _)| bits >> id.0 & 1 == 1).map(|(id, count)| (*id, *count)).collect();
            let consumers: Vec<(String, BTreeMap<TopicId, u16>, PartitionSet)> =
                consumers.into_iter().zip(0..).map(|((bits, had), id)| (format!("c{id}"), reads(bits), had)).collect();
            let borrowed: Vec<_> = consumers.iter().map(|(id, topics, had)| (id.as_str(), topics, had)).collect();
            let assignor = if range { Assignor::Range } else { Assignor::Uniform };
            let assigned = assign(assignor, &borrowed, &counts);
            for (topic, count) in &counts {
                let subscribers: Vec<usize> = consumers
                    .iter()
                    .filter(|(_, topics, _)| topics.contains_key(topic))
                    .map(|(id, ..)| assigned[id].len())
                    .collect();
                for partition in 0..*count {
                    let owners = assigned.values().filter(|partitions| partitions.contains(&(*topic, partition))).count();
                    prop_assert_eq!(owners, usize::from(!subscribers.is_empty()));
                }
            }
            for (id, topics, _) in &consumers {
                prop_assert!(assigned[id].iter().all(|(topic, partition)| *partition < topics[topic]));
            }
            let same = consumers.iter().all(|(_, topics, _)| *topics == consumers[0].1);
            if same && !range {
                let loads: Vec<usize> = assigned.values().map(PartitionSet::len).collect();
                prop_assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
            }
        }
    }
}
