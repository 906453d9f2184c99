//! Reads a topic in the order of its leaders' times. A key may be in several partitions, and its newest message must come last.

use std::collections::{BTreeSet, VecDeque};

use hcube_input::ExactMessage;

use super::snapshot::{PULL_BYTES, SnapshotReader};

/// Bytes that are read ahead, divided among the partitions.
const BUFFER_BYTES: u32 = 16 << 20;

pub struct TimeOrderedReader<'r> {
    reader: &'r mut SnapshotReader,
    queues: Vec<VecDeque<ExactMessage>>,
    /// The time and the partition of the first message of each queue.
    heads: BTreeSet<(u64, u16)>,
}

impl<'r> TimeOrderedReader<'r> {
    /// Reads the first messages of each partition.
    pub async fn open(reader: &'r mut SnapshotReader) -> anyhow::Result<Self> {
        let partitions = reader.partitions();
        let mut ordered =
            Self { reader, queues: vec![VecDeque::new(); partitions.len()], heads: BTreeSet::new() };
        for read in partitions {
            ordered.add_head(read.partition).await?;
        }
        Ok(ordered)
    }

    pub async fn next(&mut self) -> anyhow::Result<Option<ExactMessage>> {
        let Some((_, partition)) = self.heads.pop_first() else {
            return self.reader.next_chunk().await.map(|_| None);
        };
        let message = self.queues[usize::from(partition)].pop_front();
        self.add_head(partition).await?;
        Ok(message)
    }

    async fn add_head(&mut self, partition: u16) -> anyhow::Result<()> {
        let bytes = PULL_BYTES.min(BUFFER_BYTES / u32::try_from(self.queues.len())?);
        let queue = &mut self.queues[usize::from(partition)];
        if queue.is_empty() {
            *queue = self.reader.next_chunk_of(partition, bytes).await?.into();
        }
        self.heads.extend(queue.front().map(|message| (message.leader_ms, partition)));
        Ok(())
    }
}
