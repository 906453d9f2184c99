//! One read: replaces the remote sources of its plan with batches in memory.

use std::ops::Range;
use std::rc::Rc;

use futures_util::FutureExt as _;
use hcube_core::ids::ShardId;
use hcube_core::record::{is_sparse, messages_count};
use hcube_log::sorted::Row;
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem};
use hcube_protocol::archive::RemoteError;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{BatchSource, PartitionId, ReadPlan};

use super::Shared;
use crate::catalog::find_extent;
use crate::jobs::records::lacking;
use crate::manifest::{CopyKey, IndexedExtent, ObjectPart, RowExtent};
use crate::pages;
use crate::rows::hole;
use crate::store::{ArchiveBucket, IN_FLIGHT, split_damage};
use crate::tasks::Result;

/// A read takes at most this share of the cache, so that many of them fit into the memory.
const READ_SHARE: u64 = 32;
/// A sequential reader gets at most this many pieces ahead.
const AHEAD_PIECES_MAX: usize = 4 * IN_FLIGHT;

pub(super) struct RemoteRead<'r> {
    pub shared: &'r Shared,
    pub bucket: ArchiveBucket,
    pub shard: ShardId,
    /// Of the last checkpoint.
    pub number: u64,
    pub manifest: Option<ObjectPart>,
    pub partition: PartitionId,
}

/// The plan so far.
struct Resolved {
    plan: ReadPlan,
    bytes_max: u64,
    bytes: u64,
    records: u64,
    /// Whether its reader will get something. Until then, it has to pass all holes.
    has_record: bool,
    /// The offset after the last row.
    next: u64,
}

impl Resolved {
    fn is_full(&self) -> bool {
        self.has_record && (self.bytes >= self.bytes_max || self.records >= self.plan.max_records)
    }

    fn is_too_old(&self, timestamp_ms: u64) -> bool {
        self.plan.sources.is_empty() && timestamp_ms < self.plan.timestamp_ms
    }

    /// Passes offsets that are too old for a read by time. Returns false if they count.
    fn skips(&mut self, timestamp_ms: u64, end: u64) -> bool {
        let is_skipped = self.is_too_old(timestamp_ms);
        if is_skipped {
            (self.next, self.plan.from) = (end, end);
        }
        is_skipped
    }

    /// Adds the next row of a source that ends at this offset.
    fn push(&mut self, row: &Row, end: u64, newest_ms: u64) {
        let is_hole = messages_count(&row.batch) == 0;
        let row = if is_hole { hole(row, self.next, end) } else { row.clone() };
        let timestamp_ms = row.timestamp_ms.min(newest_ms);
        if self.skips(timestamp_ms, row.end_offset()) {
            return;
        }
        let may_be_passed = is_sparse(&row.batch) && row.base_offset < self.next;
        if timestamp_ms >= self.plan.timestamp_ms && (self.plan.keeps_holes || !(is_hole || may_be_passed)) {
            self.has_record = true;
            self.records += row.end_offset() - self.next;
        }
        self.bytes += row.batch.len() as u64;
        self.next = row.end_offset();
        self.plan.sources.push(BatchSource::Memory(StoredBatch {
            base_offset: row.base_offset,
            timestamp_ms,
            batch: row.batch,
        }));
    }
}

impl RemoteRead<'_> {
    pub async fn resolve(&self, mut plan: ReadPlan) -> Result<ReadPlan, RemoteError> {
        let (from, limit) = (plan.from, plan.filter.end.unwrap_or(u64::MAX));
        let sources = std::mem::take(&mut plan.sources);
        let bytes_max = plan.max_bytes.min(self.bucket.io.config.cache_bytes as u64 / READ_SHARE);
        let mut found = Resolved { plan, bytes_max, bytes: 0, records: 0, has_record: false, next: from };
        for source in &sources {
            match *source {
                BatchSource::Remote { first, end, newest_ms } => {
                    found.next = found.next.max(first);
                    if !self.add(&mut found, end.min(limit), newest_ms).await? {
                        break;
                    }
                }
                _ if found.has_record => break,
                _ => found.plan.sources.push(source.clone()),
            }
        }
        if self.shared.is_sequential(self.partition, from..found.next) {
            let ends = sources.iter().filter_map(|source| {
                if let BatchSource::Remote { end, .. } = source { Some(*end) } else { None }
            });
            self.read_ahead(found.next..ends.max().unwrap_or(0));
        }
        Ok(found.plan)
    }

    /// Adds rows up to an offset. Returns false if the plan has enough before. With a record, it waits for no further download.
    async fn add(&self, found: &mut Resolved, end: u64, newest_ms: u64) -> Result<bool, RemoteError> {
        while found.next < end {
            let is_passed = |extent: &RowExtent| found.is_too_old(extent.last_ms.min(newest_ms));
            let extent = match self.extent_at(found.next..end, is_passed) {
                lookup if !found.has_record => lookup.await?,
                lookup => match lookup.now_or_never() {
                    Some(Ok(extent)) => extent,
                    _ => return Ok(false),
                },
            };
            if found.skips(extent.1.last_ms.min(newest_ms), extent.1.end.min(end)) {
                continue;
            }
            let piece = self.shared.downloads.piece_at(self.shard, extent, found.next);
            let rows = match self.shared.downloads.cached_rows(self.shard, piece) {
                Some(rows) => rows,
                None if found.has_record => return Ok(false),
                None => self.download(piece, found.next).await?,
            };
            for row in &rows[rows.partition_point(|row| row.end_offset() <= found.next)..] {
                // Behind a gap, the next turn finds the damage.
                if row.base_offset > found.next || found.next >= end {
                    break;
                }
                found.push(row, end, newest_ms);
                if found.is_full() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The extent with the first of these offsets, or a page that the reader passes.
    async fn extent_at(
        &self,
        offsets: Range<u64>,
        is_passed: impl Fn(&RowExtent) -> bool,
    ) -> Result<IndexedExtent, RemoteError> {
        let (key, mut extent) = self.indexed_at(offsets.clone()).await?;
        while extent.is_page() && !is_passed(&extent) {
            let listed =
                split_damage(self.shared.downloads.page(&self.bucket, self.shard, extent.part).await);
            let Ok(listed) = listed.map_err(|problem| self.failed(extent.part, problem))? else {
                self.shared.note_damage(&self.bucket, self.shard, extent.part.object, self.number);
                return Err(self.lacking(extent.first..extent.end));
            };
            (_, extent) = pages::pick(&listed, extent, offsets.start);
        }
        Ok((key, extent))
    }

    async fn indexed_at(&self, offsets: Range<u64>) -> Result<IndexedExtent, RemoteError> {
        let (downloads, key) = (&self.shared.downloads, CopyKey::first(self.partition));
        let part = self.manifest.ok_or_else(|| self.lacking(0..offsets.end))?;
        let manifest = downloads
            .manifest(&self.bucket, self.shard, part)
            .await
            .map_err(|problem| self.failed(part, problem))?;
        // If a copy has lost tombstones, only a repair can tell whether it fits the other records of this replica.
        let copy = manifest
            .copies
            .get(&key)
            .filter(|copy| copy.marks.dropped == 0)
            .ok_or_else(|| self.lacking(0..offsets.end))?;
        if offsets.start < copy.start {
            return Err(self.lacking(0..copy.start));
        }
        let mut damaged = part;
        let read_block = async |block| {
            damaged = block;
            downloads.block(&self.bucket, self.shard, block).await
        };
        let found = find_extent(&manifest, key, offsets.start, read_block)
            .await
            .map_err(|problem| self.failed(damaged, problem))?;
        found.ok_or_else(|| self.lacking(copy.end.min(offsets.start)..offsets.end))
    }

    /// Returns rows among which one has this offset.
    async fn download(&self, piece: IndexedExtent, offset: u64) -> Result<Rc<Vec<Row>>, RemoteError> {
        let part = piece.1.part;
        let pieces = self
            .shared
            .downloads
            .pieces(&self.bucket, self.shard, piece)
            .await
            .map_err(|problem| self.failed(part, problem))?;
        let (_, rows) = &pieces.all[pieces.all.partition_point(|(piece, _)| piece.end <= offset)];
        if pieces.damage.is_some() {
            self.shared.note_damage(&self.bucket, self.shard, part.object, self.number);
            if let Some(lost) =
                lacking(&piece, rows).into_iter().find(|lost| (lost.first..lost.end).contains(&offset))
            {
                return Err(self.lacking(lost.first..lost.end));
            }
        }
        Ok(rows.clone())
    }

    /// It waits for no index. The next read finds the block that this one has requested.
    fn read_ahead(&self, Range { start: mut next, end }: Range<u64>) {
        for _ in 0..AHEAD_PIECES_MAX {
            let extent = (next < end).then(|| self.extent_at(next..end, |_| false).now_or_never()).flatten();
            // No remote records follow, or their index is not here.
            let Some(Ok(extent)) = extent else { return };
            let piece = self.shared.downloads.piece_at(self.shard, extent, next);
            if !self.shared.downloads.read_ahead(&self.bucket, self.shard, piece) {
                return;
            }
            next = piece.1.end;
        }
    }

    fn lacking(&self, offsets: Range<u64>) -> RemoteError {
        RemoteError::Lacking { shard: self.shard, partition: self.partition, offsets }
    }

    /// A damaged index loses no record by itself. The next upload writes a new one.
    fn failed(&self, part: ObjectPart, problem: ArchiveProblem) -> RemoteError {
        if problem.cause == ArchiveCause::Damaged {
            self.shared.note_damage(&self.bucket, self.shard, part.object, self.number);
        }
        RemoteError::Unavailable(problem.detail)
    }
}
