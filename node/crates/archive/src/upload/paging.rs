//! Moves the old extents of tiered copies into [pages](crate::pages), and takes those back that have to change.
//!
//! The extents of a page fill their objects alone. So repacking, which sees no page's content, still knows what is dead in each object.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hcube_core::ids::ShardId;
use hcube_metadata::archive::ArchiveProblem;

use super::repack::copy_rows;
use crate::catalog::ShardCatalog;
use crate::manifest::{self, CopyKey, ExtentContent, IndexedExtent, ObjectId, RowExtent};
use crate::pages::{self, PageWalk};
use crate::store::ArchiveBucket;
use crate::tasks::Result;
use crate::writer::ObjectWriter;

/// Replaces the pages that have deleted offsets or a damaged object by their extents. Those that cannot be read stay.
pub(crate) async fn open_changed(
    catalog: &mut ShardCatalog,
    bucket: &ArchiveBucket,
    shard: ShardId,
    damaged: &BTreeSet<ObjectId>,
) -> Result<()> {
    for (key, copy) in &mut catalog.copies {
        let mut at = 0;
        while let Some(&extent) = copy.extents.get(at) {
            let has_damage = async || -> Result<bool> {
                let mut walk = PageWalk::new(bucket, shard, vec![(*key, extent)]);
                Ok(!walk.objects(|object| damaged.contains(object)).await?.is_empty())
            };
            if extent.is_page()
                && (extent.is_trimmed() || !damaged.is_empty() && has_damage().await?)
                && let Ok(listed) = pages::open(bucket, shard, extent).await?
            {
                copy.extents.splice(at..=at, listed.into_iter().map(|(_, extent)| extent));
                catalog.stored = None;
            } else {
                at += 1;
            }
        }
    }
    Ok(())
}

/// Writes pages for the extents of a copy below an offset, until a time. Returns the damaged objects that prevent one.
pub(crate) async fn write_pages(
    catalog: &mut ShardCatalog,
    writer: &mut ObjectWriter,
    key: CopyKey,
    end: u64,
    until_ms: u64,
) -> Result<BTreeMap<ObjectId, ArchiveProblem>> {
    let bucket = writer.bucket.clone();
    while bucket.io.now().mono_ms < until_ms
        && let Some(run) = next_run(&catalog.copies[&key].extents, end, bucket.io.config.page_extents)
    {
        writer.close().await?;
        catalog.note_sizes(writer);
        catalog.stored = None;
        let extents = &mut catalog.copies.get_mut(&key).expect("it has the run").extents;
        let listed: Vec<_> = extents[run.clone()].iter().map(|extent| (key, *extent)).collect();
        let shared = in_shared_objects(&listed);
        if shared.is_empty() {
            extents.splice(run, [write_page(writer, &listed).await?]);
            continue;
        }
        let (_, damaged) = copy_rows(catalog, writer, &shared, until_ms).await?;
        writer.close().await?;
        if !damaged.is_empty() {
            return Ok(damaged);
        }
    }
    Ok(BTreeMap::new())
}

/// Enough neighbours of the same depth, with whole objects if possible. The first extents stay, because retention takes them next.
fn next_run(extents: &[RowExtent], end: u64, count: usize) -> Option<Range<usize>> {
    let extents = &extents[..extents.partition_point(|extent| extent.end <= end)];
    let shares_previous = |at: usize| extents[at].part.object == extents[at - 1].part.object;
    let mut start = (count..extents.len()).find(|at| !shares_previous(*at))?;
    for run in extents[start..].chunk_by(|one, next| one.depth() == next.depth()) {
        let run_end = start + run.len();
        if run.len() >= count && !run.iter().any(|extent| extent.is_page() && extent.is_trimmed()) {
            return Some(start..(start + count..run_end).find(|at| !shares_previous(*at)).unwrap_or(run_end));
        }
        start = run_end;
    }
    None
}

/// The extents whose objects have any other bytes.
fn in_shared_objects(extents: &[IndexedExtent]) -> Vec<IndexedExtent> {
    let mut filled: BTreeMap<ObjectId, u32> = BTreeMap::new();
    for (_, extent) in extents.iter().filter(|(_, extent)| !extent.is_trimmed()) {
        *filled.entry(extent.part.object).or_default() += extent.part.bytes;
    }
    let is_shared = |extent: &RowExtent| filled.get(&extent.part.object) != Some(&extent.object_bytes);
    extents.iter().filter(|(_, extent)| is_shared(extent)).copied().collect()
}

async fn write_page(writer: &mut ObjectWriter, listed: &[IndexedExtent]) -> Result<RowExtent> {
    let bytes = manifest::encode(&listed);
    let part = writer.push_part(&bytes);
    writer.close().await?;
    writer.bucket.put(&pages::twin(part).object.key(writer.shard), &bytes).await?;
    let extents = || listed.iter().map(|(_, extent)| extent);
    let (first, last) = (listed[0].1, listed[listed.len() - 1].1);
    let rows_bytes = extents().map(RowExtent::rows_bytes).sum();
    Ok(RowExtent {
        first: first.first,
        end: last.end,
        content: ExtentContent::Page { depth: first.depth() + 1, rows_bytes, is_trimmed: false },
        last_ms: extents().map(|extent| extent.last_ms).fold(0, u64::max),
        greatest_ms: extents().try_fold(i64::MIN, |all, extent| Some(all.max(extent.greatest_ms?))),
        part,
        object_bytes: part.bytes,
        written_ms: writer.running_ms,
    })
}
