//! Offsets have no gaps, and an offset always has the same record on all replicas.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_protocol::PartitionId;

use super::check;

/// The first observed record at each offset.
#[derive(Default)]
pub(crate) struct Offsets {
    seen: BTreeMap<(PartitionId, u64), Bytes>,
    pub reads: u64,
}

impl Offsets {
    /// A record was read or acknowledged.
    pub fn observe(&mut self, partition: PartitionId, offset: u64, value: &Bytes) {
        self.reads += 1;
        let first = self.seen.entry((partition, offset)).or_insert_with(|| value.clone());
        check!(
            "the record at an offset never changes",
            first == value,
            "offset {offset} of {partition:?} changed"
        );
    }

    /// Consecutive records were read.
    pub fn observe_run(&mut self, partition: PartitionId, from: u64, values: &[(u64, Bytes)]) {
        for (expected, (offset, value)) in (from..).zip(values) {
            check!(
                "offsets have no gaps",
                expected == *offset,
                "{partition:?} has offset {offset} instead of {expected}"
            );
            self.observe(partition, *offset, value);
        }
    }
}
