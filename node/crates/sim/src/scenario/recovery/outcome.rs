//! What must hold after any recovery.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::ids::NodeId;
use hcube_core::meta::LossCause;
use hcube_metadata::{LossRecord, LostRange};
use hcube_protocol::Answer;
use hcube_protocol::request::{StartPosition, TopicRef};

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
            check!(
                "each loss is named",
                self.is_named(message, self.reassigned.contains(&index)),
                "{place} is lost in silence"
            );
        }
    }

    /// Whether the metadata has a record with this offset. An administrator has seen it before accepting damage. If all replicas went
    /// back unnoticed, only that can be known later.
    fn is_named(&self, message: &AcknowledgedMessage, was_unnoticed: bool) -> bool {
        let has_offset = |range: &LostRange| {
            range.partition == message.partition && (range.first..range.end).contains(&message.offset)
        };
        let lists = |record: &LossRecord| record.ranges.iter().any(has_offset);
        let meta = self.sim.machines.iter().find_map(|machine| machine.peer()).expect("peers run").meta();
        let mut previews = self.previews.iter().flat_map(|report| &report.recovery.previews);
        let placement = self.placement(self.shard(message.partition));
        let is_forgotten = was_unnoticed
            && placement.replicas().all(|replica| self.sim.machines[self.machine(replica.node)].was_restored);
        meta.loss_records.iter().any(|record| match record.cause {
            LossCause::Damage => lists(record) && previews.any(lists),
            LossCause::OldDisks => lists(record) || is_forgotten,
            _ => lists(record),
        })
    }
}
