//! Copies rows to new objects, to join small extents and to free the objects of deleted records.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::TryStreamExt as _;
use hcube_metadata::archive::ArchiveProblem;

use crate::catalog::ShardCatalog;
use crate::manifest::{CopyKey, IndexedExtent, ObjectId, RowExtent};
use crate::rows::{ExtentRows, read_extents};
use crate::tasks::Result;
use crate::writer::ObjectWriter;

/// Small extents are joined if there are this many neighbours.
const FAN_IN: usize = 8;

/// Repacks until a time and writes a new index, if that is due. Returns the damaged objects, whose extents stay.
pub(crate) async fn repack(
    catalog: &mut ShardCatalog,
    writer: &mut ObjectWriter,
    until_ms: u64,
) -> Result<BTreeMap<ObjectId, ArchiveProblem>> {
    let config = writer.bucket.io.config;
    let (removed, added) = catalog.changes();
    let changes = removed.len() + added.len();
    let is_due =
        changes > config.changes_max || catalog.index.written_ms + config.repack_ms <= writer.running_ms;
    if !is_due && !catalog.index.is_repack_due {
        return Ok(BTreeMap::new());
    }
    let chosen = choose(catalog, writer);
    let (copied, damaged) = copy_rows(catalog, writer, &chosen, until_ms).await?;
    catalog.index.is_repack_due = copied < chosen.len();
    catalog.index.written_ms = writer.running_ms;
    if copied > 0 || (is_due && changes > 0) {
        catalog.write_index(writer).await?;
    }
    Ok(damaged)
}

/// Writes extents again until a time. Returns how many it has read, and the damaged objects.
pub(super) async fn copy_rows(
    catalog: &mut ShardCatalog,
    writer: &mut ObjectWriter,
    chosen: &[IndexedExtent],
    until_ms: u64,
) -> Result<(usize, BTreeMap<ObjectId, ArchiveProblem>)> {
    let mut damaged = BTreeMap::new();
    let bucket = writer.bucket.clone();
    let mut windows = read_extents(&bucket, writer.shard, chosen, 1);
    let mut copied = 0;
    let mut replaced = BTreeSet::new();
    let mut written: BTreeMap<CopyKey, Vec<RowExtent>> = BTreeMap::new();
    while bucket.io.now().mono_ms < until_ms
        && let Some(window) = windows.try_next().await?
    {
        copied += window.len();
        for ExtentRows { entry: (key, extent), rows, damage } in window {
            if let Some(damage) = damage {
                damaged.insert(extent.part.object, damage);
                continue;
            }
            replaced.insert((key, extent));
            for row in rows {
                writer.push_row(written.entry(key).or_default(), &row, extent.first).await?;
            }
        }
    }
    for (key, new) in written {
        let extents = &mut catalog.copies.get_mut(&key).expect("its extents were chosen").extents;
        extents.retain(|old| !replaced.contains(&(key, *old)));
        extents.extend(new);
        extents.sort_unstable();
    }
    Ok((copied, damaged))
}

/// The extents to copy, in order. Those of this round stay.
fn choose(catalog: &ShardCatalog, writer: &ObjectWriter) -> Vec<IndexedExtent> {
    let config = writer.bucket.io.config;
    let is_new = |extent: &RowExtent| writer.object_bytes(extent.part.object).is_some();
    let mut usage: BTreeMap<ObjectId, (u32, bool)> = BTreeMap::new();
    for (_, extent) in catalog.extents() {
        let (live_bytes, has_trimmed) = usage.entry(extent.part.object).or_default();
        *live_bytes += extent.part.bytes;
        *has_trimmed |= extent.is_trimmed();
    }
    let wasteful = catalog.extents().filter(|(_, extent)| {
        let (live_bytes, has_trimmed) = usage[&extent.part.object];
        let is_old = extent.written_ms + config.erase_ms <= writer.running_ms;
        !is_new(extent)
            && !extent.is_page()
            && (live_bytes < extent.object_bytes / 2
                || (is_old && (has_trimmed || live_bytes < extent.object_bytes)))
    });
    let mut chosen: BTreeSet<_> = wasteful.collect();
    for (key, copy) in &catalog.copies {
        let stays = |extent: &RowExtent| {
            is_new(extent) || extent.is_page() || config.is_large(extent.part.bytes.into())
        };
        for run in copy.extents.split(stays) {
            chosen.extend(joinable(run).into_iter().map(|extent| (*key, extent)));
        }
    }
    chosen.into_iter().collect()
}

/// Neighbours of similar size. Each join at least triples the extent of a row, so the row is copied only a few times.
fn joinable(run: &[RowExtent]) -> Vec<RowExtent> {
    let sizes = run.iter().map(|extent| u64::from(extent.part.bytes));
    match sizes.clone().zip(0..).max().filter(|_| run.len() >= FAN_IN) {
        None => Vec::new(),
        Some((largest, _)) if 3 * largest <= sizes.sum() => run.to_vec(),
        Some((_, at)) => [joinable(&run[..at]), joinable(&run[at + 1..])].concat(),
    }
}
