//! Reads *pages*: lists of a copy's old extents, which stay in the store. In a copy, one extent stands for each of them.
//!
//! A page is an object of its own, and may list other pages. Nothing else knows where its rows are, so it has a *twin* with the same
//! bytes. A page that cannot be read from either counts as an extent whose rows are all damaged.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::ids::ShardId;
use hcube_metadata::archive::ArchiveProblem;

use crate::manifest::{self, IndexedExtent, ObjectId, ObjectPart, RowExtent};
use crate::store::{ArchiveBucket, IN_FLIGHT, read_part, split_damage};
use crate::tasks::Result;

pub(crate) fn twin(page: ObjectPart) -> ObjectPart {
    ObjectPart { object: ObjectId { random: !page.object.random, ..page.object }, ..page }
}

/// The objects that an extent names itself.
pub(crate) fn objects(extent: &RowExtent) -> impl Iterator<Item = ObjectId> + use<> {
    [extent.part.object].into_iter().chain(extent.is_page().then(|| twin(extent.part).object))
}

/// All that a page has listed when it was written.
pub(crate) async fn read(
    bucket: &ArchiveBucket,
    shard: ShardId,
    page: ObjectPart,
) -> Result<Vec<IndexedExtent>> {
    let read = async |part| split_damage(read_part(bucket, shard, part, manifest::decode).await);
    match read(page).await? {
        Ok(extents) => Ok(extents),
        Err(damage) => read(twin(page)).await?.or(Err(damage)),
    }
}

/// The extents that a page stands for.
pub(crate) async fn open(
    bucket: &ArchiveBucket,
    shard: ShardId,
    page: RowExtent,
) -> Result<Result<Vec<IndexedExtent>>> {
    Ok(split_damage(read(bucket, shard, page.part).await)?.map(|mut extents| {
        extents.retain_mut(|(_, extent)| extent.trim(page.first, page.end));
        extents
    }))
}

/// Reads both objects of each page among some extents, and returns the damaged ones.
pub(crate) async fn check_twins(
    bucket: &ArchiveBucket,
    shard: ShardId,
    extents: &[IndexedExtent],
) -> Result<BTreeMap<ObjectId, ArchiveProblem>> {
    let pages = extents.iter().filter(|(_, extent)| extent.is_page());
    let checks = stream::iter(pages.flat_map(|(_, page)| [page.part, twin(page.part)])).map(async |part| {
        let damage = split_damage(read_part(bucket, shard, part, Some).await)?.err();
        Ok(damage.map(|damage| {
            (
                part.object,
                damage.cause.with(format!("{damage}; it is one of two copies of a page of the index")),
            )
        }))
    });
    let found: Vec<_> = checks.buffered(IN_FLIGHT).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// The extent with an offset among those that a page has listed.
pub(crate) fn pick(listed: &[IndexedExtent], page: RowExtent, offset: u64) -> IndexedExtent {
    let (key, mut extent) = listed[listed.partition_point(|(_, extent)| extent.end <= offset)];
    extent.trim(page.first, page.end);
    (key, extent)
}

/// Replaces all readable pages by their rows. The result is in order.
pub(crate) async fn open_all(
    bucket: &ArchiveBucket,
    shard: ShardId,
    extents: Vec<IndexedExtent>,
) -> Result<Vec<IndexedExtent>> {
    let mut walk = PageWalk::new(bucket, shard, extents);
    let mut all = Vec::new();
    while let Some(some) = walk.next().await? {
        all.extend(some.into_iter().filter(|(_, extent)| !extent.is_page()));
    }
    all.extend(walk.lost.into_iter().map(|(page, _)| page));
    all.sort_unstable();
    Ok(all)
}

/// Visits some extents and all below them, pages included. Few of them are in memory at a time.
pub(crate) struct PageWalk<'w> {
    bucket: &'w ArchiveBucket,
    shard: ShardId,
    top: Option<Vec<IndexedExtent>>,
    unread: Vec<IndexedExtent>,
    /// The pages so far that could not be read.
    pub lost: Vec<(IndexedExtent, ArchiveProblem)>,
}

impl<'w> PageWalk<'w> {
    pub fn new(bucket: &'w ArchiveBucket, shard: ShardId, extents: Vec<IndexedExtent>) -> Self {
        Self { bucket, shard, top: Some(extents), unread: Vec::new(), lost: Vec::new() }
    }

    pub async fn next(&mut self) -> Result<Option<Vec<IndexedExtent>>> {
        let extents = match self.top.take() {
            Some(top) => top,
            None if self.unread.is_empty() => return Ok(None),
            None => self.read_some().await?,
        };
        self.unread.extend(extents.iter().filter(|(_, extent)| extent.is_page()));
        Ok(Some(extents))
    }

    async fn read_some(&mut self) -> Result<Vec<IndexedExtent>> {
        let (bucket, shard) = (self.bucket, self.shard);
        let pages = self.unread.split_off(self.unread.len().saturating_sub(IN_FLIGHT));
        let reads = stream::iter(&pages).map(|(_, page)| open(bucket, shard, *page)).buffered(IN_FLIGHT);
        let reads: Vec<_> = reads.try_collect().await?;
        let mut extents = Vec::new();
        for (page, read) in pages.into_iter().zip(reads) {
            match read {
                Ok(listed) => extents.extend(listed),
                Err(damage) => self.lost.push((page, damage)),
            }
        }
        Ok(extents)
    }

    /// The objects of the remaining extents that pass a filter.
    pub async fn objects(&mut self, mut filter: impl FnMut(&ObjectId) -> bool) -> Result<BTreeSet<ObjectId>> {
        let mut found = BTreeSet::new();
        while let Some(extents) = self.next().await? {
            found.extend(extents.iter().flat_map(|(_, extent)| objects(extent)).filter(&mut filter));
        }
        Ok(found)
    }
}
