//! Where the local replica has the records of some offsets.

use hcube_core::ids::ShardId;
use hcube_core::record::Batch;
use hcube_protocol::command::batch_of;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::{Chunk, ChunkLocation};
use hcube_protocol::{BatchSource, PartitionId, ReadFilter, ReadPlan};

use super::Replicas;

impl Replicas {
    /// Where to read the first records in some offsets; `None` if this replica does not have them. They end before the next
    /// unreadable ones.
    pub fn sources(
        &self,
        shard: ShardId,
        partition: PartitionId,
        std::ops::Range { start: from, end }: std::ops::Range<u64>,
        max_bytes: u64,
        max_records: u64,
    ) -> Option<Vec<BatchSource>> {
        let state = self.slots.get(&shard)?.slot.partition(partition)?;
        let unreadable = self.slots[&shard].unreadable.next(partition, from).filter(|run| run.first > from);
        let readable_end = unreadable.map_or(u64::MAX, |run| run.first);
        let first_ms = state.chunk_timestamp_ms(from);
        let (mut bytes, mut sources) = (0, Vec::new());
        if state.chunks_from(from).next().is_none_or(|chunk| chunk.first > from) {
            return None;
        }
        // Any chunk in a file may have only holes from this offset on, and any among aborted batches may be one of them.
        let spans = state.aborted().map(|list| list.spans(from)).unwrap_or_default();
        let may_be_aborted = |chunk: &Chunk| {
            spans
                .get(spans.partition_point(|span| span.end <= chunk.first))
                .is_some_and(|span| span.start < chunk.end)
        };
        let mut has_record = false;
        for chunk in state.chunks_from(from).take_while(|chunk| chunk.first < end.min(readable_end)) {
            // The parts of a chunk that was split all have its time, so a search by time needs all of them.
            let is_part = !chunk.is_in_log() && Some(chunk.timestamp_ms) == first_ms;
            // A read that has local records does not wait for the store.
            if has_record && chunk.location == ChunkLocation::Remote && !is_part {
                break;
            }
            if has_record
                && !is_part
                && (bytes >= max_bytes || chunk.first >= from.saturating_add(max_records))
            {
                break;
            }
            let is_batch = matches!(chunk.location, ChunkLocation::Log(_)) && chunk.holes == 0;
            // The archive may have holes for lost records that another replica has skipped.
            let is_dense = !state.may_have_holes() && chunk.location != ChunkLocation::Remote;
            has_record |= is_dense || (is_batch && !may_be_aborted(chunk));
            bytes += chunk.bytes;
            sources.push(self.source(shard, &Chunk { end: chunk.end.min(readable_end), ..*chunk })?);
        }
        Some(sources)
    }

    /// Plans to read the first records in some offsets for a copy, which stores complete batches and holes.
    pub fn copy_plan(
        &self,
        shard: ShardId,
        partition: PartitionId,
        std::ops::Range { start: from, end }: std::ops::Range<u64>,
        max_bytes: u64,
    ) -> Option<ReadPlan> {
        let mut sources = self.sources(shard, partition, from..end, max_bytes, end - from)?;
        for source in &mut sources {
            if let BatchSource::File { end: file_end, .. } | BatchSource::Remote { end: file_end, .. } =
                source
            {
                // A hole may reach further.
                *file_end = end.min(*file_end);
            }
        }
        Some(ReadPlan {
            partition,
            from,
            log_start: 0,
            timestamp_ms: 0,
            max_bytes,
            max_records: end - from,
            keeps_holes: true,
            filter: ReadFilter::default(),
            sources,
        })
    }

    /// Where to read a chunk.
    pub fn source(&self, shard: ShardId, chunk: &Chunk) -> Option<BatchSource> {
        let (base_offset, timestamp_ms) = (chunk.first, chunk.timestamp_ms);
        match chunk.location {
            ChunkLocation::File(id) => {
                let file = *self.slots.get(&shard)?.files.get(&id)?;
                Some(BatchSource::File { file, end: chunk.end, newest_ms: timestamp_ms })
            }
            ChunkLocation::Remote => {
                Some(BatchSource::Remote { first: chunk.first, end: chunk.end, newest_ms: timestamp_ms })
            }
            // The entry of a loss has no batch.
            ChunkLocation::Log(_) if chunk.is_hole() => {
                let batch = Batch::hole(u32::try_from(chunk.holes).ok()?).bytes().clone();
                Some(BatchSource::Memory(StoredBatch { base_offset, timestamp_ms, batch }))
            }
            ChunkLocation::Log(index) => match self.shards.locate(shard, index)? {
                hcube_consensus::Located::Memory(entry) => {
                    let batch = batch_of(&entry).expect("chunks in the log are publish commands");
                    Some(BatchSource::Memory(StoredBatch { base_offset, timestamp_ms, batch }))
                }
                hcube_consensus::Located::Disk(_) => self.log_source(shard, chunk),
            },
        }
    }

    /// Where to read a chunk on disk, if it is in the log and written.
    pub fn log_source(&self, shard: ShardId, chunk: &Chunk) -> Option<BatchSource> {
        let ChunkLocation::Log(index) = chunk.location else { return None };
        let position = self.shards.position(shard, index).filter(|_| !chunk.is_hole())?;
        Some(BatchSource::Log { base_offset: chunk.first, timestamp_ms: chunk.timestamp_ms, position })
    }
}
