//! Executes the disk operations of a peer: reads, flushes, compactions and the storage of received records. Shared by the node
//! and the simulator.
//!
//! All operations are synchronous. A [`Storage`] can be shared between threads. It holds locks only to look up open
//! files and to write received records.

mod compaction;
mod file_cache;
mod headroom;
mod key_map;
mod pinned;
mod read_result;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use hcube_consensus::Fetch;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::key::KeyHasher;
use hcube_core::record::{Batch, BatchError, is_sparse, messages_count};
use hcube_log::disk::{Disk, is_full};
use hcube_log::sorted::{self, Row, SortedError, SortedWriter};
use hcube_log::{LogPosition, LogReader, Recovery, SortedFileId, SortedFileMeta};
use hcube_protocol::command::batch_of;
use hcube_protocol::damage::{DiskPart, FailedRead};
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{
    BatchSource, Flush, FlushInput, Flushed, PartitionId, ReadError, ReadPlan, ReceiveError, ShardState,
};
use parking_lot::{Mutex, MutexGuard};

pub use compaction::KEY_MAP_BYTES;
use file_cache::{FileCache, read_error};
use pinned::PinnedSegments;
use read_result::ReadResult;
pub use repair::load_identity;

/// A file of received records up to this share of the reserved space needs only a third of it to be free.
const SMALL_FILE_SHARE: u64 = 12;

/// The log and the sorted files of one disk.
#[derive(Debug)]
pub struct Storage<D: Disk> {
    disk: D,
    reader: LogReader<D>,
    files: FileCache<D>,
    /// Incomplete files of received records, with the size of their batches.
    receiving: Mutex<BTreeMap<SortedFileId, (SortedWriter<D>, u64)>>,
    /// Log segments pinned by sorted files. Loaded on first use.
    pinned: Mutex<Option<PinnedSegments>>,
    min_pinned_batch_bytes: u64,
    reserved_bytes: u64,
    hasher: KeyHasher,
    key_map_bytes: usize,
    /// The keys of the compaction in progress, between its steps.
    mapped: Mutex<Option<compaction::Mapped>>,
    failed_reads: Mutex<BTreeSet<FailedRead>>,
    /// Kept until the log is repaired.
    orphans: Mutex<Vec<SortedFileId>>,
}

impl<D: Disk> Storage<D> {
    pub fn new(disk: D, reader: LogReader<D>) -> Self {
        Self {
            files: FileCache::new(disk.clone()),
            disk,
            reader,
            receiving: Mutex::default(),
            pinned: Mutex::default(),
            min_pinned_batch_bytes: pinned::MIN_BATCH_BYTES,
            reserved_bytes: 0,
            hasher: KeyHasher::default(),
            key_map_bytes: KEY_MAP_BYTES,
            mapped: Mutex::default(),
            failed_reads: Mutex::default(),
            orphans: Mutex::default(),
        }
    }

    /// Sets how compactions identify keys, and the memory for them.
    pub fn with_key_map(mut self, hasher: KeyHasher, bytes: usize) -> Self {
        self.hasher = hasher;
        self.key_map_bytes = bytes;
        self
    }

    /// Sets the average batch size from which flushes leave batches in pinned log segments instead of copying them.
    pub fn with_min_pinned_batch_bytes(mut self, bytes: u64) -> Self {
        self.min_pinned_batch_bytes = bytes;
        self
    }

    /// Reserves disk space for the log, which received records cannot use.
    pub fn with_reserved_bytes(mut self, bytes: u64) -> Self {
        self.reserved_bytes = bytes;
        self
    }

    /// Deletes sorted files that no shard refers to, and returns them. Run it at startup.
    ///
    /// A damaged log may have lost its references. Then the files remain until it is repaired.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn remove_orphans(&self, recovery: &Recovery) -> io::Result<Vec<SortedFileId>> {
        let files = recovery.shards.values().flat_map(|shard| &shard.base.files);
        let mut orphans = sorted::list_orphans(&self.disk, &files.map(|file| file.id).collect())?;
        if recovery.damage.as_ref().is_some_and(|damage| !damage.positions.is_empty()) {
            self.orphans.lock().append(&mut orphans);
        }
        self.remove(&orphans)?;
        let _tried_again_later = self.keep_headroom();
        Ok(orphans)
    }

    /// Reads the batches of a plan in order. The checksum of a row or log entry verifies what comes from the disk. That of a
    /// batch is left to those who decode it.
    ///
    /// # Errors
    /// [`ReadError::Gone`] if batches were moved or deleted since the plan was made, [`ReadError::Failed`] if they are
    /// damaged.
    pub fn read(&self, plan: &ReadPlan) -> Result<Vec<StoredBatch>, ReadError> {
        let mut result = ReadResult::new(plan);
        for source in &plan.sources {
            let has_more = match source {
                BatchSource::Memory(batch) => result.push(batch.clone())?,
                // Skip old batches without reading them.
                BatchSource::Log { timestamp_ms, .. } if result.skips(*timestamp_ms) => true,
                BatchSource::Log { base_offset, timestamp_ms, position } => {
                    let batch = self.batch_at(*position, (plan.partition, *base_offset))?;
                    result.push(StoredBatch {
                        base_offset: *base_offset,
                        timestamp_ms: *timestamp_ms,
                        batch,
                    })?
                }
                BatchSource::File { file, end, newest_ms } => {
                    self.read_file(&mut result, file, *end, *newest_ms)?
                }
                BatchSource::Remote { .. } => unreachable!("the archiver has downloaded these"),
            };
            if !has_more {
                break;
            }
        }
        Ok(result.finish())
    }

    /// Reads log entries for a follower. Returns `None` if one of them cannot be read.
    pub fn fetch(&self, fetch: &Fetch) -> Option<Vec<Bytes>> {
        fetch.positions.iter().map(|position| self.entry_at(*position, None).ok()).collect()
    }

    /// Writes the records of a flush to a durable sorted file and encodes the state. Where possible, the file only
    /// refers to batches in log segments and pins these segments.
    ///
    /// # Errors
    /// If a record is damaged or cannot be read, or the file cannot be written. Then the file does not exist.
    pub fn flush(&self, flush: Flush) -> Result<Flushed, String> {
        let file = if flush.inputs.is_empty() {
            None
        } else {
            let written = match self.write(&flush) {
                Err(error) if is_full(&error) && self.spend_headroom(&flush) => self.write(&flush),
                written => written,
            };
            Some(written.map_err(|error| error.to_string())?)
        };
        let _tried_again_later = self.keep_headroom();
        let Flush { index, state, merged, .. } = flush;
        Ok(match state {
            ShardState::Metadata(meta) => Flushed { file, state: meta.encode(), files: BTreeSet::new() },
            ShardState::Omitted => Flushed { file, state: Bytes::new(), files: BTreeSet::new() },
            ShardState::Slot(mut slot) => {
                slot.flushed(index, &merged, file.map(|file| file.id));
                Flushed { file, state: slot.encode(), files: slot.files() }
            }
        })
    }

    fn write(&self, flush: &Flush) -> io::Result<SortedFileMeta> {
        let Flush { file, inputs, .. } = flush;
        let merged = inputs.iter().filter(|input| matches!(input.source, BatchSource::File { .. }));
        self.check_space(merged.map(|input| input.bytes).sum())?;
        // Without room for copies, all batches stay where they are. The flush may be the one that frees deleted records.
        let is_tight = self
            .check_space(inputs.iter().map(|input| input.bytes).sum::<u64>() + self.reserved_bytes)
            .is_err();
        let segments = if is_tight {
            pinned::all_segments(inputs)
        } else {
            pinned::segments_to_pin(inputs, &self.reader, self.min_pinned_batch_bytes)
        };
        if !segments.is_empty() {
            // Pinning needs hard links, which some file systems do not support. Then copy all batches.
            if let Ok(written) = self.write_index(*file, inputs, &segments) {
                return Ok(written);
            }
        }
        // Flushes are retried while the disk is full. Fail before writing anything.
        self.check_space(inputs.iter().map(|input| input.bytes).sum())?;
        let rows = inputs.iter().flat_map(|input| self.rows(input)).map(|row| Ok(row?.0));
        sorted::write_sorted(&self.disk, *file, rows)
    }

    /// Writes a file that refers to the batches in `segments` and has copies of all others.
    fn write_index(
        &self,
        file: SortedFileId,
        inputs: &[FlushInput],
        segments: &BTreeSet<u64>,
    ) -> io::Result<SortedFileMeta> {
        let rows = inputs.iter().flat_map(|input| self.rows(input)).map(|row| {
            let (row, position) = row?;
            let pinned =
                position.and_then(|position| pinned::batch_position(position, row.batch.len(), segments));
            Ok((row, pinned))
        });
        let written = sorted::write_index(&self.disk, file, segments, rows)?;
        if let Some(pinned) = &mut *self.pinned() {
            pinned.add(&self.disk, file, &sorted::pinned_segments(&self.disk, file).unwrap_or_default());
        }
        Ok(written)
    }

    /// The batches of an input, with their log positions if they are in the log.
    fn rows(&self, input: &FlushInput) -> impl Iterator<Item = io::Result<(Row, Option<LogPosition>)>> {
        let (topic, partition) = input.partition;
        let single_row = |batch: Result<StoredBatch, ReadError>, position| {
            let row = batch.and_then(|StoredBatch { base_offset, timestamp_ms, batch }| {
                let records = check_batch(&batch, input.partition, base_offset)?.records_count();
                Ok(Row { topic, partition, base_offset, records, timestamp_ms, batch })
            });
            Some(row.map(|row| (row, position)).map_err(io::Error::other))
        };
        let (one, many) = match &input.source {
            BatchSource::Memory(batch) => (single_row(Ok(batch.clone()), None), None),
            BatchSource::Log { base_offset, timestamp_ms, position } => {
                let stored =
                    |batch| StoredBatch { base_offset: *base_offset, timestamp_ms: *timestamp_ms, batch };
                (
                    single_row(
                        self.batch_at(*position, (input.partition, *base_offset)).map(stored),
                        Some(*position),
                    ),
                    None,
                )
            }
            BatchSource::File { file, end, newest_ms } => {
                (None, Some(self.file_rows(file, input.partition, input.first..*end, *newest_ms)))
            }
            BatchSource::Remote { .. } => unreachable!("no flush moves remote chunks"),
        };
        let many = many.into_iter().flatten().map(|row| Ok((row.map_err(io::Error::other)?, None)));
        one.into_iter().chain(many)
    }

    /// Returns a file that pins a log segment with little live data, so that the file can be rewritten. Returns each
    /// file only once. Call it when the disk is idle.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn take_underused_segment(&self) -> io::Result<Option<SortedFileId>> {
        let mut pinned = self.pinned();
        let segments = match &mut *pinned {
            Some(segments) => segments,
            none => none.insert(PinnedSegments::load(&self.disk)?),
        };
        Ok(segments.take_underused(&self.reader))
    }

    fn pinned(&self) -> MutexGuard<'_, Option<PinnedSegments>> {
        self.pinned.lock()
    }

    /// Appends records of another replica to a file. The first call creates the file; the last one completes it and
    /// makes it durable.
    ///
    /// # Errors
    /// If the disk is full or fails, or a batch is damaged. Then the incomplete file is deleted.
    pub fn receive(
        &self,
        file: SortedFileId,
        partition: PartitionId,
        batches: Vec<StoredBatch>,
        is_last: bool,
    ) -> Result<Option<SortedFileMeta>, ReceiveError> {
        let failed = |error: io::Error| {
            if is_full(&error) { ReceiveError::Full } else { ReceiveError::Failed(error.to_string()) }
        };
        let mut receiving = self.receiving.lock();
        // Take the writer out of the map: after an error it is dropped, which deletes the file.
        let existing = receiving.remove(&file);
        let create = || SortedWriter::create(&self.disk, file).map(|writer| (writer, 0));
        let (mut writer, written) = existing.map_or_else(create, Ok).map_err(failed)?;
        let bytes: u64 = batches.iter().map(|stored| stored.batch.len() as u64).sum();
        // Otherwise a small disk could never take the few records that are left after a deletion.
        let is_small = written + bytes <= self.reserved_bytes / SMALL_FILE_SHARE;
        self.check_space(bytes + if is_small { self.reserved_bytes / 3 } else { self.reserved_bytes })
            .map_err(failed)?;
        let (topic, partition_number) = partition;
        for StoredBatch { base_offset, timestamp_ms, batch } in batches {
            let records = check_batch(&batch, partition, base_offset)
                .map_err(|error| ReceiveError::Failed(error.to_string()))?
                .records_count();
            let row = Row { topic, partition: partition_number, base_offset, records, timestamp_ms, batch };
            writer.append(&row).map_err(failed)?;
        }
        if is_last {
            return writer.finish().map(Some).map_err(failed);
        }
        receiving.insert(file, (writer, written + bytes));
        Ok(None)
    }

    /// Fails with `StorageFull` if the disk has less free space.
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        if self.disk.free_bytes()? < bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Deletes sorted files. Continues after errors, and ignores missing files.
    ///
    /// # Errors
    /// The first error. [`Storage::remove_orphans`] deletes the remaining files at the next start.
    pub fn remove(&self, files: &[SortedFileId]) -> io::Result<()> {
        let mut result = Ok(());
        for id in files {
            self.receiving.lock().remove(id);
            result = result.and(sorted::remove_sorted(&self.disk, *id));
            // Only after the deletion, so that no reader can open the file again.
            self.files.remove(*id);
            if let Some(segments) = &mut *self.pinned() {
                segments.remove_file(*id);
            }
        }
        result
    }

    /// Reads batches of a sorted file. Returns whether the plan needs more.
    fn read_file(
        &self,
        result: &mut ReadResult<'_>,
        file: &SortedFileMeta,
        end: u64,
        newest_ms: u64,
    ) -> Result<bool, ReadError> {
        let ReadPlan { partition: (topic, partition), from, timestamp_ms, .. } = *result.plan;
        let mut from = result.next.unwrap_or(result.passed).max(from);
        if result.skips(0)
            && let Ok(open) = self.files.open(file)
        {
            let found =
                open.find_timestamp(topic, partition, timestamp_ms).map_err(|error| read_error(&error))?;
            // A damaged file may end early.
            let stored_end = open.partitions().get(&(topic, partition)).map(|range| range.end_offset);
            from = from.max(found.or(stored_end).unwrap_or(0));
        }
        for (row, next_bytes) in self.rows_with_next_size(file, (topic, partition), from..end, newest_ms) {
            let Row { base_offset, timestamp_ms, batch, .. } = row.map_err(|error| read_error(&error))?;
            if !result.push(StoredBatch { base_offset, timestamp_ms, batch })?
                || next_bytes.is_some_and(|bytes| !result.has_room(bytes))
            {
                return Ok(false);
            }
        }
        result.passed = end;
        Ok(true)
    }

    /// The rows with these offsets. A missing row is an error, and the first error is the last item.
    fn file_rows(
        &self,
        file: &SortedFileMeta,
        partition: PartitionId,
        offsets: Range<u64>,
        newest_ms: u64,
    ) -> impl Iterator<Item = Result<Row, SortedError>> {
        self.rows_with_next_size(file, partition, offsets, newest_ms).map(|(row, _)| row)
    }

    /// The same with the size of the following batch, where known. A read then need not fetch one that exceeds its limit.
    fn rows_with_next_size(
        &self,
        file: &SortedFileMeta,
        partition: PartitionId,
        offsets: Range<u64>,
        newest_ms: u64,
    ) -> impl Iterator<Item = (Result<Row, SortedError>, Option<u64>)> {
        let open = self.files.open(file).and_then(|open| {
            if open.partitions().get(&partition).is_some_and(|range| range.end_offset >= offsets.end) {
                return Ok(open);
            }
            // It was damaged when it was opened.
            self.files.refresh(file);
            self.files.open(file)
        });
        let (mut rows, mut error) = match open {
            Ok(open) => (Some(open.range(partition.0, partition.1, offsets.clone())), None),
            Err(error) => (None, Some(Err(error))),
        };
        let mut next = offsets.start;
        std::iter::from_fn(move || {
            let offset = Some(next).filter(|next| *next < offsets.end)?;
            let row = match error.take().or_else(|| rows.as_mut()?.next()) {
                Some(Ok(row)) if row.base_offset <= offset => {
                    Ok(trim_hole(Row { timestamp_ms: row.timestamp_ms.min(newest_ms), ..row }, &offsets))
                }
                Some(Err(error)) => Err(error),
                _ => Err(SortedError::Missing { id: file.id, offset }),
            };
            next = row.as_ref().map_or(u64::MAX, Row::end_offset);
            if row.is_err() {
                self.files.refresh(file);
                self.read_failed(DiskPart::File(file.id), Some((partition, offset)));
            }
            Some((row, rows.as_ref().and_then(|rows| rows.next_batch_bytes())))
        })
    }

    fn entry_at(&self, position: LogPosition, record: Option<(PartitionId, u64)>) -> io::Result<Bytes> {
        self.reader.read(position).inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                self.read_failed(DiskPart::Log, record);
            }
        })
    }

    fn read_failed(&self, part: DiskPart, record: Option<(PartitionId, u64)>) {
        self.failed_reads.lock().insert(FailedRead { part, record });
    }

    fn batch_at(&self, position: LogPosition, record: (PartitionId, u64)) -> Result<Bytes, ReadError> {
        let entry = self.entry_at(position, Some(record)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => ReadError::Gone,
            _ => ReadError::Failed(error.to_string()),
        })?;
        batch_of(&entry).ok_or_else(|| ReadError::Failed("the log entry has no record batch".to_owned()))
    }
}

/// Limits a row without records to these offsets. Replicas join their holes differently, so one may reach beyond its chunk.
fn trim_hole(row: Row, offsets: &Range<u64>) -> Row {
    let (first, end) = (row.base_offset.max(offsets.start), row.end_offset().min(offsets.end));
    let is_hole = is_sparse(&row.batch) && messages_count(&row.batch) == 0;
    match u32::try_from(end.saturating_sub(first)) {
        Ok(records @ 1..)
            if is_hole && records < row.records && !failpoints::is_enabled(Failpoint::HoleNotTrimmed) =>
        {
            Row { base_offset: first, records, batch: Batch::hole(records).bytes().clone(), ..row }
        }
        _ => row,
    }
}

/// Validates a batch.
fn check_batch(batch: &Bytes, partition: PartitionId, base_offset: u64) -> Result<Batch, ReadError> {
    Batch::parse(batch.clone()).map_err(|error| damaged(&error, partition, base_offset))
}

fn damaged(error: &BatchError, (topic, partition): PartitionId, base_offset: u64) -> ReadError {
    ReadError::Failed(format!(
        "damaged batch at offset {base_offset} of partition {partition} of topic {topic}: {error}"
    ))
}
