//! Consumers in the log. The next coordinator continues with them, and they keep their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use hcube_core::ids::TopicId;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Assignor, ConsumerInfo, ConsumerMember, Consumers, TopicSubscription};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::kafka) struct StoredConsumer {
    info: ConsumerInfo,
    epoch: i32,
    previous_epoch: i32,
    subscription: TopicSubscription,
    assignor: Option<String>,
    /// Partitions by topic, each with the epoch in which the consumer got it, or 0 if it has to give it back.
    partitions: Vec<(TopicId, Vec<(u16, i32)>)>,
    rebalance: Duration,
    is_away: bool,
}

impl Consumers {
    pub fn stored_member(&self, id: &str) -> Option<StoredConsumer> {
        let member = self.members.get(id)?;
        let mut partitions: BTreeMap<TopicId, Vec<_>> = BTreeMap::new();
        let revoking = member.revoking.iter().map(|partition| (partition, &0));
        for ((topic, partition), since) in member.assigned.iter().chain(revoking) {
            partitions.entry(*topic).or_default().push((*partition, *since));
        }
        Some(StoredConsumer {
            info: member.info.clone(),
            epoch: member.epoch,
            previous_epoch: member.previous_epoch,
            subscription: member.subscription.clone(),
            assignor: member.assignor.map(|assignor| assignor.name().to_owned()),
            partitions: partitions.into_iter().collect(),
            rebalance: member.rebalance,
            is_away: member.is_away,
        })
    }

    /// The sessions of all consumers begin again. The next heartbeat computes the targets from the current assignments.
    pub fn restore(now: Instant, epoch: i32, members: BTreeMap<String, StoredConsumer>) -> Self {
        let epoch = members.values().map(|member| member.epoch).fold(epoch, i32::max);
        let members = members.into_iter().map(|(id, member)| (id, member.restore(now))).collect();
        Self { epoch, members, is_outdated: true, ..Self::default() }
    }
}

impl StoredConsumer {
    fn restore(self, now: Instant) -> ConsumerMember {
        let mut member = ConsumerMember {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            subscription: self.subscription,
            assignor: self.assignor.as_deref().and_then(Assignor::from_name),
            rebalance: self.rebalance,
            is_away: self.is_away,
            ..ConsumerMember::new(now, self.info)
        };
        for (topic, partitions) in self.partitions {
            for (partition, since) in partitions {
                if since == 0 {
                    member.revoking.insert((topic, partition));
                } else {
                    member.assigned.insert((topic, partition), since);
                    member.target.insert((topic, partition));
                }
            }
        }
        member
    }
}
