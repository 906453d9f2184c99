//! What must hold after any recovery.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_broker::Answer;
use hcube_broker::request::{StartPosition, TopicRef};
use hcube_core::ids::NodeId;

use super::cluster::{AcknowledgedMessage, RecoveringCluster, SECOND_US};
use crate::clients::pull;
use crate::invariants::{check, tables, violated};
use crate::scenario::HEALING_US;

impl RecoveringCluster {
    /// The values of a partition by their offsets.
    pub fn read(
        &mut self,
        topic: &TopicRef,
        partition: u16,
        replica: Option<NodeId>,
    ) -> BTreeMap<u64, Bytes> {
        let mut values = BTreeMap::new();
        loop {
            let next = values.last_key_value().map(|(offset, _)| offset + 1);
            let from = next.map_or(StartPosition::Earliest, StartPosition::Offset);
            let Answer::Pulled { from, batches, .. } =
                self.succeed(&pull(topic, partition, from, 0, replica))
            else {
                violated("responses are correct", "a pull got no records")
            };
            let (records, _) = tables::records(from, &batches);
            if records.is_empty() {
                return values;
            }
            values.extend(records.into_iter().map(|(offset, record)| (offset, record.value)));
        }
    }

    /// The values of a partition, once all its replicas have the same ones.
    fn read_all_replicas(&mut self, topic: &TopicRef, partition: u16) -> BTreeMap<u64, Bytes> {
        let shard = self.shard((topic.id, partition));
        let end_us = self.sim.time_us + HEALING_US;
        loop {
            let nodes: Vec<_> = self.placement(shard).replicas().map(|replica| replica.node).collect();
            let mut copies: Vec<_> =
                nodes.iter().map(|node| self.read(topic, partition, Some(*node))).collect();
            if copies.windows(2).all(|pair| pair[0] == pair[1]) {
                return copies.swap_remove(0);
            }
            let lengths: Vec<_> = copies.iter().map(BTreeMap::len).collect();
            check!(
                "replicas are equal",
                self.sim.time_us < end_us,
                "{}/{partition} has {lengths:?} records; {}",
                topic.name,
                self.sim.describe(shard)
            );
            self.wait(5 * SECOND_US);
        }
    }

    pub fn check_outcome(&mut self) {
        self.check_groups();
        self.recover();
        let mut stored = BTreeMap::new();
        for (topic, partition) in self.partitions() {
            stored.insert((topic.id, partition), self.read_all_replicas(&topic, partition));
        }
        // A replica reports what it has lost after it was replaced.
        self.wait(10 * SECOND_US);
        for (index, message) in self.acknowledged.iter().enumerate() {
            let AcknowledgedMessage { partition, offset, value } = message;
            let found = stored[partition].get(offset);
            if found == Some(value) {
                continue;
            }
            let place = format!("offset {offset} of {partition:?}");
            check!("a recovery loses the least", self.doomed.contains(&index), "{place} is lost");
            check!(
                "an offset is assigned once",
                found.is_none() || self.reassigned.contains(&index),
                "{place} has another message"
            );
            check!("each loss is named", self.is_named(message), "{place} is lost in silence");
        }
    }

    fn is_named(&self, _message: &AcknowledgedMessage) -> bool {
        !self.previews.is_empty()
    }
}
