//! Looks for records among the entries that an untrusted replica has behind a gap in its log.
//!
//! It cannot apply them before it has a snapshot, and the sender of that may need just those records.

use std::collections::VecDeque;
use std::ops::Range;

use hcube_core::ids::{NodeId, ShardId};
use hcube_core::record::Batch;
use hcube_protocol::PartitionId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::damage::LogWitness;
use hcube_protocol::request::{Answer, Error, Request, StoredBatch};

#[derive(Debug, Default)]
pub(super) struct SpareSearch {
    /// The nodes that are left, each with the next index to request.
    pub nodes: VecDeque<(NodeId, u64)>,
    pub is_running: bool,
}

impl SpareSearch {
    pub fn next_request(&mut self, shard: ShardId) -> Option<Request> {
        self.is_running = !self.nodes.is_empty();
        self.nodes.front().map(|&(node, from)| Request::WitnessLog { node, shard, epoch: u64::MAX, from })
    }

    /// Returns the committed batches from the first offset on.
    pub fn answered(
        &mut self,
        result: Result<Answer, Error>,
        id: PartitionId,
        offsets: Range<u64>,
    ) -> Vec<StoredBatch> {
        self.is_running = false;
        let (node, _) = self.nodes.pop_front().expect("a node was asked");
        let Ok(Answer::Witness(witness)) = result else { return Vec::new() };
        let LogWitness { entries, details, .. } = *witness;
        let mut from =
            entries.last().map(|last| last.index + 1).or_else(|| Some(details?.next_readable?.index));
        let mut next = offsets.start;
        let mut batches = Vec::new();
        for entry in entries.into_iter().filter(|entry| entry.link.is_committed) {
            // Only publishes have records.
            let Ok(SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, .. }) =
                SlotCommand::decode(entry.data)
            else {
                continue;
            };
            let end = Batch::parse(batch.clone())
                .map_or(u64::MAX, |parsed| base_offset + u64::from(parsed.records_count()));
            if partition == id && base_offset == next && end <= offsets.end {
                batches.push(StoredBatch { base_offset, timestamp_ms, batch });
                next = end;
            } else if partition == id && base_offset > next {
                from = None;
            }
        }
        from.into_iter().for_each(|from| self.nodes.push_front((node, from)));
        batches
    }
}
