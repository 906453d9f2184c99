//! Acknowledged records are never lost or duplicated, and keep the order of their publisher.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_protocol::PartitionId;

use super::offsets::Offsets;
use super::{Invariants, check};
use crate::machine::AcknowledgedBatch;

const NAME: &str = "acknowledged records are never lost";

/// All acknowledged values and their offsets.
#[derive(Default)]
pub(crate) struct AcknowledgedRecords {
    values: BTreeMap<Bytes, (PartitionId, u64)>,
}

impl Invariants {
    /// A batch was acknowledged.
    pub fn acknowledge(&mut self, batch: &AcknowledgedBatch<'_>) {
        self.check_committed("acknowledged", batch.shard, batch.batch);
        for (offset, value) in (batch.base_offset..).zip(batch.values) {
            self.acknowledged.insert(batch.partition, offset, value);
            self.offsets.observe(batch.partition, offset, value);
        }
    }
}

impl AcknowledgedRecords {
    fn insert(&mut self, partition: PartitionId, offset: u64, value: &Bytes) {
        let before = self.values.insert(value.clone(), (partition, offset));
        let same = before.is_none_or(|before| before == (partition, offset));
        check!("retries get the original offset", same, "a record is at {before:?} and at offset {offset}");
    }

    pub fn count(&self) -> usize {
        self.values.len()
    }

    /// Compares the complete content of a partition with the acknowledged values.
    pub fn check(&self, offsets: &mut Offsets, partition: PartitionId, content: &[Bytes]) {
        for (offset, value) in (0..).zip(content) {
            offsets.observe(partition, offset, value);
        }
        for (value, (_, offset)) in self.values.iter().filter(|(_, (at, _))| *at == partition) {
            let here = usize::try_from(*offset).ok().and_then(|offset| content.get(offset));
            check!(NAME, here == Some(value), "a record is not at offset {offset} of {partition:?}");
        }
        let mut once: Vec<&Bytes> = content.iter().collect();
        once.sort_unstable();
        let twice = once.windows(2).any(|pair| pair[0] == pair[1]);
        check!("no duplicate records", !twice, "a record is duplicated in {partition:?}");
        // Values start with the client and the sequence number. Each client's records must be in order.
        let mut last: BTreeMap<&[u8], &[u8]> = BTreeMap::new();
        for value in content {
            let (client, sequence) = value.split_at(8);
            let sequence = &sequence[..8];
            let before = last.insert(client, sequence);
            let rises = before.is_none_or(|before| before < sequence);
            check!(
                "records keep their publisher's order",
                rises,
                "a client's records are out of order in {partition:?}"
            );
        }
    }
}
