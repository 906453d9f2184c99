//! A shard that the peer has captured for a round.

use std::collections::BTreeSet;
use std::ops::Range;

use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem};
use hcube_protocol::archive::{
    ArchiveOutput, CaptureOrder, CapturedRecords, CapturedState, PeerResult, RoundStep, ShardTip,
};
use hcube_protocol::{Error, PartitionId};

use crate::tasks::{Result, TaskIo};
use crate::work::step;

const CONFIRM_MS: u64 = 3_000;
const READ_MS: u64 = 5_000;
/// A read fails if a flush or a compaction moves its records.
const READ_RETRIES: u32 = 3;

/// The capture and its holds end when this is dropped.
pub(super) struct ShardCapture {
    io: TaskIo,
    round: u64,
    pub shard: ShardId,
    /// The partitions whose upload continues in the next round.
    pub growing: BTreeSet<PartitionId>,
}

impl ShardCapture {
    /// `None` if this peer may have had a successor during the barrier.
    pub async fn confirm(io: &TaskIo, node: NodeId, round: u64, shard: ShardId) -> Option<Self> {
        let capture = Self { io: io.clone(), round, shard, growing: BTreeSet::new() };
        step(io, node, RoundStep::Confirm { round, shard }, CONFIRM_MS).await.map(|_| capture)
    }

    fn output(&self, order: CaptureOrder) -> ArchiveOutput {
        ArchiveOutput::Capture { round: self.round, shard: self.shard, order }
    }

    pub fn send(&self, order: CaptureOrder) {
        self.io.mailbox().peer.push(self.output(order));
    }

    pub fn delete_before(&self, partition: PartitionId, before: u64) {
        self.io.mailbox().peer.push(ArchiveOutput::Deleted { shard: self.shard, partition, before });
    }

    pub async fn take(&self) -> Result<(ShardTip, CapturedState)> {
        match self.io.peer(|id| self.output(CaptureOrder::Take { id })).await {
            PeerResult::Taken(Some(taken)) => Ok(taken),
            _ => {
                Err(ArchiveCause::Incomplete
                    .with("a leader has changed during the upload; check `hcube doctor`"))
            }
        }
    }

    pub async fn read(&self, partition: PartitionId, offsets: Range<u64>) -> Result<CapturedRecords> {
        let mut retries = 0..READ_RETRIES;
        loop {
            let read = self
                .io
                .peer(|id| self.output(CaptureOrder::Read { id, partition, offsets: offsets.clone() }));
            let reason = match self.io.timeout(READ_MS, read).await {
                Some(PeerResult::Read(Ok(records))) => return Ok(records),
                Some(PeerResult::Read(Err(Error::Read(_)))) if retries.next().is_some() => continue,
                Some(PeerResult::Read(Err(error))) => error.to_string(),
                _ => "the disk does not respond".to_owned(),
            };
            return Err(self.gap(partition, &format!("cannot be read: {reason}; check `hcube doctor`")));
        }
    }

    pub fn gap(&self, (topic, partition): PartitionId, what: &str) -> ArchiveProblem {
        let name =
            self.io.meta().topic_by_id(topic).map_or(topic.to_string(), |topic| topic.name.to_string());
        ArchiveCause::Incomplete.with(format!("partition {partition} of topic {name} {what}"))
    }
}

impl Drop for ShardCapture {
    fn drop(&mut self) {
        let growing = std::mem::take(&mut self.growing);
        self.send(CaptureOrder::End { growing });
    }
}
