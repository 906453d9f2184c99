//! Executes the steps of a compaction by key, see [`hcube_protocol::compaction`].

use std::io;
use std::ops::Range;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature::SPLIT_BATCHES;
use hcube_core::key::{KeyDigest, KeyHasher};
use hcube_core::record::kafka::NO_TIMESTAMP;
use hcube_core::record::{Batch, BatchError, greatest_timestamp_ms};
use hcube_log::SortedFileMeta;
use hcube_log::disk::Disk;
use hcube_log::sorted::{Row, SortedWriter};
use hcube_protocol::compaction::{CompactionStep, StepResult};
use hcube_protocol::slot::{AbortedBatches, Chunk, ChunkLocation};

use crate::Storage;
use crate::key_map::KeyMap;

/// The memory for the map of keys by default: 1.25 million of them.
pub const KEY_MAP_BYTES: usize = 32 << 20;
/// Keys are hashed before they are inserted, this many at a time, so that their cache misses in the map overlap.
const HASHED_KEYS_MAX: usize = 256;

/// What a pass knows about the records that are new since the last one.
#[derive(Debug)]
pub(crate) struct Mapped {
    keys: KeyMap,
    /// The offsets that were mapped.
    offsets: Range<u64>,
    /// Mapped offsets in which no record stays, in order.
    replaced: Vec<Range<u64>>,
}

/// Decides which records stay.
struct Filter<'f> {
    mapped: &'f Mapped,
    hasher: KeyHasher,
    horizon: u64,
    aborted: &'f AbortedBatches,
}

impl Filter<'_> {
    /// The deltas of the records that stay, or `None` if all do.
    fn survivors(&self, row: &Row, batch: &Batch) -> io::Result<Option<Vec<u32>>> {
        let mut deltas = Vec::new();
        if self.aborted.contains(batch.producer().id, row.end_offset()) {
            return Ok(Some(deltas));
        }
        if self.mapped.offsets.is_empty() && row.base_offset >= self.horizon {
            return Ok(None);
        }
        let visited = batch.each_key(|delta, record| {
            let offset = row.base_offset + u64::from(delta);
            let is_removed = record.key.is_some_and(|key| {
                let is_replaced = || {
                    offset < self.mapped.offsets.end
                        && self.mapped.keys.get(self.hasher.digest(key)) > Some(offset)
                };
                (record.is_tombstone && offset < self.horizon)
                    || (!self.mapped.offsets.is_empty() && is_replaced())
            });
            deltas.extend((!is_removed).then_some(delta));
        });
        visited.map_err(|error| damaged(row, &error))?;
        Ok(Some(deltas).filter(|deltas| deltas.len() < batch.messages_count() as usize))
    }

    fn replaces_all(&self, chunk: &Chunk) -> bool {
        let ranges = &self.mapped.replaced;
        ranges
            .get(ranges.partition_point(|range| range.end < chunk.end))
            .is_some_and(|range| range.start <= chunk.first)
    }
}

/// Writes the rows of one chunk, and joins its holes.
struct ChunkWriter<'w, D: Disk> {
    file: &'w mut SortedWriter<D>,
    /// Counts what was written.
    chunk: Chunk,
    /// The offset after the last row that was written.
    next: u64,
    /// Topic, partition and timestamp for a hole.
    template: Row,
}

impl<D: Disk> ChunkWriter<'_, D> {
    /// Writes a hole up to an offset.
    fn skip_to(&mut self, end: u64) -> io::Result<()> {
        while self.next < end {
            let span = u32::try_from(end - self.next).unwrap_or(u32::MAX);
            self.write(Row { base_offset: self.next, ..self.template.clone() }, &Batch::hole(span))?;
        }
        Ok(())
    }

    fn write(&mut self, row: Row, batch: &Batch) -> io::Result<()> {
        let row = Row { records: batch.records_count(), batch: batch.bytes().clone(), ..row };
        let greatest_ms = greatest_timestamp_ms(&row.batch, row.timestamp_ms);
        self.chunk.greatest_ms = self.chunk.greatest_ms.zip(greatest_ms).map(|(one, other)| one.max(other));
        self.chunk.bytes += row.batch.len() as u64;
        let is_counted = batch.messages_count() == 0 || !failpoints::is_enabled(Failpoint::HolesNotCounted);
        self.chunk.holes += u64::from(row.records - batch.messages_count()) * u64::from(is_counted);
        self.next = row.end_offset();
        self.file.append(&row)?;
        Ok(())
    }
}

impl<D: Disk> Storage<D> {
    /// Executes a step. It ends early if `may_proceed` returns false.
    ///
    /// # Errors
    /// If a record is damaged or cannot be read, or the file cannot be written. Then the file does not exist, and the pass has ended.
    pub fn compact(
        &self,
        step: &CompactionStep,
        mut may_proceed: impl FnMut() -> bool,
    ) -> Result<StepResult, String> {
        let mut kept = self.mapped.lock();
        let mapped = match (&step.dirty, kept.take()) {
            (Some(dirty), before) => {
                drop(before);
                self.map_keys(step, dirty.clone(), &mut may_proceed).map_err(|error| error.to_string())?
            }
            (None, mapped) => mapped.ok_or("the map of the keys is gone")?,
        };
        let filter =
            Filter { mapped: &mapped, hasher: self.hasher, horizon: step.horizon, aborted: &step.aborted };
        let result = self.rewrite(step, &filter, &mut may_proceed).map_err(|error| error.to_string())?;
        *kept = result.continues_at.map(|_| mapped);
        Ok(result)
    }

    fn map_keys(
        &self,
        step: &CompactionStep,
        mut offsets: Range<u64>,
        may_proceed: &mut impl FnMut() -> bool,
    ) -> io::Result<Mapped> {
        let mut keys = KeyMap::new(offsets.end - offsets.start, self.key_map_bytes);
        let mut hashed = Vec::new();
        let dirty: Vec<_> = step
            .chunks
            .iter()
            .filter(|(chunk, _)| chunk.end > offsets.start && chunk.first < offsets.end)
            .collect();
        // Whether a record of each chunk stays. Those without a key always do.
        let mut stays = vec![false; dirty.len()];
        for ((chunk, file), stays) in dirty.iter().zip(&mut stays) {
            for row in self.batches(step, chunk.first.max(offsets.start)..chunk.end, file, chunk) {
                let (row, batch) = row?;
                if row.base_offset >= offsets.end {
                    break;
                }
                proceed(may_proceed())?;
                if step.aborted.contains(batch.producer().id, row.end_offset())
                    && !failpoints::is_enabled(Failpoint::AbortedKeysMapped)
                {
                    continue;
                }
                let visited = batch.each_key(|delta, record| {
                    let offset = row.base_offset + u64::from(delta);
                    match record.key {
                        Some(key) => hashed.push((self.hasher.digest(key), offset)),
                        None => *stays = true,
                    }
                    if hashed.len() == HASHED_KEYS_MAX {
                        insert_all(&mut keys, &mut hashed, &mut offsets);
                    }
                });
                insert_all(&mut keys, &mut hashed, &mut offsets);
                visited.map_err(|error| damaged(&row, &error))?;
            }
        }
        for offset in keys.offsets() {
            stays[dirty.partition_point(|(chunk, _)| chunk.end <= offset)] = true;
        }
        let replaced =
            dirty.iter().zip(stays).filter(|(_, stays)| !stays).map(|((chunk, _), _)| chunk.first..chunk.end);
        let replaced =
            replaced.filter(|range| offsets.start <= range.start && range.end <= offsets.end).collect();
        Ok(Mapped { keys, offsets, replaced })
    }

    fn rewrite(
        &self,
        step: &CompactionStep,
        filter: &Filter<'_>,
        may_proceed: &mut impl FnMut() -> bool,
    ) -> io::Result<StepResult> {
        let mapped = &filter.mapped.offsets;
        let end = if mapped.is_empty() { step.horizon } else { mapped.end };
        let mut result = StepResult { mapped_end: mapped.end, ..StepResult::default() };
        let (mut writer, mut written) = (None, 0);
        for (chunk, file) in step
            .chunks
            .iter()
            .filter(|(chunk, _)| chunk.first < end || step.aborted.overlaps(&(chunk.first..chunk.end)))
        {
            if written >= step.bytes_max {
                result.continues_at = Some(chunk.first);
                break;
            }
            let is_replaced = filter.replaces_all(chunk) && chunk.holes < chunk.end - chunk.first;
            if !is_replaced {
                if let Some(holes) = self.holes_if_unchanged(step, filter, (chunk, file), may_proceed)? {
                    // A chunk that was trimmed for a snapshot has an estimate.
                    result
                        .replaced
                        .extend((holes != chunk.holes).then_some((*chunk, Chunk { holes, ..*chunk })));
                    continue;
                }
                self.check_space(chunk.bytes.min(step.bytes_max) + self.reserved_bytes)?;
            }
            let file_writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(SortedWriter::create(&self.disk, step.file)?),
            };
            let (topic, partition) = step.partition;
            let location = ChunkLocation::File(step.file);
            let mut out = ChunkWriter {
                file: file_writer,
                chunk: Chunk { bytes: 0, holes: 0, greatest_ms: Some(NO_TIMESTAMP), location, ..*chunk },
                next: chunk.first,
                template: Row {
                    topic,
                    partition,
                    base_offset: 0,
                    records: 0,
                    timestamp_ms: 0,
                    batch: bytes::Bytes::new(),
                },
            };
            if !is_replaced {
                self.write_survivors(step, filter, (chunk, file), &mut out)?;
            }
            out.template.timestamp_ms = chunk.timestamp_ms;
            out.skip_to(chunk.end)?;
            written += out.chunk.bytes;
            result.replaced.push((*chunk, out.chunk));
        }
        result.file = writer.map(SortedWriter::finish).transpose()?;
        Ok(result)
    }

    /// The holes of a chunk, if all its records stay.
    fn holes_if_unchanged(
        &self,
        step: &CompactionStep,
        filter: &Filter<'_>,
        (chunk, file): (&Chunk, &SortedFileMeta),
        may_proceed: &mut impl FnMut() -> bool,
    ) -> io::Result<Option<u64>> {
        let mut holes = chunk.end - chunk.first;
        for row in self.batches(step, chunk.first..chunk.end, file, chunk) {
            let (row, batch) = row?;
            proceed(may_proceed())?;
            if filter.survivors(&row, &batch)?.is_some() {
                return Ok(None);
            }
            holes = holes.saturating_sub(batch.messages_count().into());
        }
        Ok(Some(holes))
    }

    fn write_survivors(
        &self,
        step: &CompactionStep,
        filter: &Filter<'_>,
        (chunk, file): (&Chunk, &SortedFileMeta),
        out: &mut ChunkWriter<'_, D>,
    ) -> io::Result<()> {
        for row in self.batches(step, chunk.first..chunk.end, file, chunk) {
            let (row, batch) = row?;
            let batch = match filter.survivors(&row, &batch)? {
                Some(deltas) if !deltas.is_empty() && step.may_split => {
                    out.skip_to(row.base_offset)?;
                    let mut base_offset = row.base_offset;
                    for part in batch.retain_split(&deltas) {
                        let part = part.map_err(|error| damaged(&row, &error))?;
                        out.write(Row { base_offset, ..row.clone() }, &part)?;
                        base_offset = out.next;
                    }
                    continue;
                }
                Some(deltas) if !deltas.is_empty() => batch.retain(&deltas).map_err(|error| match error {
                    BatchError::TooLarge(bytes) => damaged(
                        &row,
                        &format!(
                            "it grows to {bytes} bytes, and splitting it needs feature level {SPLIT_BATCHES}"
                        ),
                    ),
                    error => damaged(&row, &error),
                })?,
                None if batch.messages_count() > 0 => batch,
                _ => {
                    out.template.timestamp_ms = row.timestamp_ms;
                    continue;
                }
            };
            out.skip_to(row.base_offset)?;
            out.write(row, &batch)?;
        }
        Ok(())
    }

    /// The rows of a chunk with these offsets.  
    fn batches(
        &self,
        step: &CompactionStep,
        offsets: Range<u64>,
        file: &SortedFileMeta,
        chunk: &Chunk,
    ) -> impl Iterator<Item = io::Result<(Row, Batch)>> {
        self.file_rows(file, step.partition, offsets, chunk.timestamp_ms).map(|row| {
            let row = row.map_err(io::Error::other)?;
            Batch::parse_stored(row.batch.clone())
                .map_err(|error| damaged(&row, &error))
                .map(|batch| (row, batch))
        })
    }
}

/// Moves the keys with these offsets into the map. The offsets end at the first key that does not fit.
fn insert_all(keys: &mut KeyMap, hashed: &mut Vec<(KeyDigest, u64)>, offsets: &mut Range<u64>) {
    hashed.iter().for_each(|(key, _)| keys.prefetch(*key));
    for (key, offset) in hashed.drain(..) {
        if offsets.contains(&offset) && !keys.insert(key, offset) {
            offsets.end = offset;
        }
    }
}

fn proceed(may_proceed: bool) -> io::Result<()> {
    if may_proceed { Ok(()) } else { Err(io::Error::other("the peer stops")) }
}

fn damaged(Row { topic, partition, base_offset, .. }: &Row, error: &impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "batch at offset {base_offset} of partition {partition} of topic {topic}: {error}"
    ))
}
