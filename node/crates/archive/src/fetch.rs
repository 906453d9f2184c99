//! Reads records from the last checkpoint, for a replica whose own are damaged.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_core::record::Batch;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::CompactionMarks;
use hcube_protocol::{Answer, PartitionId};

use crate::catalog::ShardCatalog;
use crate::checkpoint::Checkpoint;
use crate::manifest::{CopyKey, ObjectPart};
use crate::rows::{read_run, within};
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::{Result, TaskIo};

/// A replica asks for its lost records every few seconds. The store is asked again after this time, for a new manifest,
/// or after a command such as a resume.
const ABSENT_MS: u64 = 60_000;

/// The offsets that a manifest has lacked at a version of the archive's state, with the monotonic time until which that counts.
pub(crate) type AbsentRecords = RefCell<BTreeMap<(u64, ObjectPart, PartitionId, u64), u64>>;

type Fetched = (Vec<StoredBatch>, CompactionMarks);

/// Returns final records from the first offset on, of one extent at most.
pub(crate) async fn fetch(
    io: TaskIo,
    absent: Rc<AbsentRecords>,
    shard: ShardId,
    partition: PartitionId,
    offsets: Range<u64>,
) -> Answer {
    let mut found = None;
    if let Some((bucket, manifest)) = source(&io, shard) {
        let key = (io.meta().archive.version, manifest, partition, offsets.start);
        absent.borrow_mut().retain(|_, until_ms| *until_ms > io.now().mono_ms);
        if !absent.borrow().contains_key(&key) {
            match split_damage(read(&bucket, shard, manifest, partition, offsets).await) {
                Ok(result) => found = result.ok().flatten(),
                Err(problem) => return Answer::Archive(Err(problem)),
            }
            absent.borrow_mut().extend(found.is_none().then(|| (key, io.now().mono_ms + ABSENT_MS)));
        }
    }
    let (batches, marks) = found.unwrap_or_default();
    Answer::CompactedRecords { batches, marks }
}

/// After a fence or a forced recovery, the archive may have other records at the same offsets.
fn source(io: &TaskIo, shard: ShardId) -> Option<(ArchiveBucket, ObjectPart)> {
    let state = &io.meta().archive;
    let settings = state.settings.as_ref().filter(|_| !state.is_fenced() && !state.reset.contains(&shard))?;
    let last =
        Checkpoint::last_of(state).ok().filter(|last| !last.is_draft() && !last.to_cut.contains(&shard))?;
    let bucket = ArchiveBucket::new(io, &settings.location);
    bucket.sentinel.set(state.summary.number);
    Some((bucket, last.shards.get(&shard)?.manifest))
}

async fn read(
    bucket: &ArchiveBucket,
    shard: ShardId,
    manifest: ObjectPart,
    partition: PartitionId,
    offsets: Range<u64>,
) -> Result<Option<Fetched>> {
    let found = ShardCatalog::find(bucket, shard, manifest, CopyKey::first(partition), offsets.start).await?;
    let Some((copy, extent)) = found.filter(|_| !failpoints::is_enabled(Failpoint::ArchiveNotAsked)) else {
        return Ok(None);
    };
    let mut next = offsets.start;
    let mut batches = Vec::new();
    let rows = read_run(bucket, shard, &[extent]).await?.into_iter().flat_map(|read| read.rows);
    for row in rows.filter_map(|row| within(row, offsets.start, offsets.end.min(copy.final_end()))) {
        if row.base_offset > next || Batch::parse(row.batch.clone()).is_err() {
            break;
        }
        next = row.end_offset();
        batches.push(StoredBatch {
            base_offset: row.base_offset,
            timestamp_ms: row.timestamp_ms,
            batch: row.batch,
        });
    }
    // Final records have holes in place of all aborted batches.
    Ok((!batches.is_empty()).then_some((batches, CompactionMarks { cleared: u64::MAX, ..copy.marks })))
}
