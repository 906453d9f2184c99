//! A manifest together with its index: all that the archive has of a shard.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_metadata::archive::ArchiveProblem;

use crate::manifest::{
    self, CopyKey, ExtentIndex, IndexedExtent, ObjectId, ObjectPart, PartitionCopy, ShardManifest,
};
use crate::pages::{self, PageWalk};
use crate::store::{ArchiveBucket, IN_FLIGHT, read_part, split_damage};
use crate::tasks::Result;
use crate::writer::ObjectWriter;

/// About 64 KiB.
const BLOCK_EXTENTS: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredManifest {
    pub part: ObjectPart,
    pub state: ObjectPart,
    /// See [`ShardManifest::version`].
    pub version: u64,
}

#[derive(Debug, PartialEq, Eq, Default)]
pub(crate) struct ShardCatalog {
    /// `None` while the copies have changes that are not stored.
    pub stored: Option<StoredManifest>,
    pub copies: BTreeMap<CopyKey, PartitionCopy>,
    pub index: ExtentIndex,
    /// The content of the index.
    indexed: Vec<IndexedExtent>,
}

/// The extent or the page with an offset. It needs one block of the index at most.
pub(crate) async fn find_extent(
    ShardManifest { index, removed, added, .. }: &ShardManifest,
    key: CopyKey,
    offset: u64,
    read_block: impl AsyncFnOnce(ObjectPart) -> Result<Rc<Vec<IndexedExtent>>>,
) -> Result<Option<IndexedExtent>> {
    // Both lists are in order.
    let position = |all: &[IndexedExtent]| {
        let at = all.partition_point(|(of, extent)| (*of, extent.end) <= (key, offset));
        all.get(at).is_some_and(|(of, extent)| *of == key && extent.first <= offset).then_some(at)
    };
    let found = position(added).map(|at| added[at]);
    let block = index.blocks.partition_point(|(of, first, _)| (*of, *first) <= (key, offset)).checked_sub(1);
    let (None, Some(block)) = (found, block) else { return Ok(found) };
    let extents = read_block(index.blocks[block].2).await?;
    let is_kept = |at: &usize| {
        u32::try_from(block * BLOCK_EXTENTS + at).is_ok_and(|at| removed.binary_search(&at).is_err())
    };
    Ok(position(&extents).filter(is_kept).map(|at| extents[at]))
}

impl ShardCatalog {
    pub async fn load(bucket: &ArchiveBucket, shard: ShardId, part: ObjectPart) -> Result<Self> {
        let ShardManifest { version, state, mut copies, index, removed, added } =
            read_part(bucket, shard, part, manifest::decode).await?;
        let blocks = stream::iter(&index.blocks)
            .map(|(_, _, block)| read_part(bucket, shard, *block, manifest::decode));
        let indexed: Vec<IndexedExtent> = blocks.buffered(IN_FLIGHT).try_concat().await?;
        let invalid =
            || bucket.damaged(&part.object.key(shard), "has a manifest that does not match its index");
        let kept = (0..).zip(&indexed).filter(|(at, _)| removed.binary_search(at).is_err());
        for (key, extent) in kept.map(|(_, extent)| extent).chain(&added) {
            copies.get_mut(key).ok_or_else(invalid)?.extents.push(*extent);
        }
        for copy in copies.values_mut() {
            copy.extents.sort_unstable();
            let end = copy
                .extents
                .iter()
                .try_fold(copy.start, |next, extent| (extent.first == next).then_some(extent.end));
            if end != Some(copy.end) {
                return Err(invalid());
            }
        }
        Ok(Self { stored: Some(StoredManifest { part, state, version }), copies, index, indexed })
    }

    /// The first copy of a partition without its extents, and the extent with an offset.
    pub async fn find(
        bucket: &ArchiveBucket,
        shard: ShardId,
        part: ObjectPart,
        key: CopyKey,
        offset: u64,
    ) -> Result<Option<(PartitionCopy, IndexedExtent)>> {
        let mut manifest: ShardManifest = read_part(bucket, shard, part, manifest::decode).await?;
        let read_block = async |block| {
            read_part::<Vec<IndexedExtent>>(bucket, shard, block, manifest::decode).await.map(Rc::new)
        };
        let mut found = find_extent(&manifest, key, offset, read_block).await?;
        while let Some((_, page)) = found.filter(|(_, extent)| extent.is_page()) {
            let listed = split_damage(pages::read(bucket, shard, page.part).await)?;
            found = listed.ok().map(|listed| pages::pick(&listed, page, offset));
        }
        Ok(manifest.copies.remove(&key).zip(found))
    }

    /// Reads the state of a catalog that was just loaded.
    pub async fn read_state<T>(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        decode: fn(Bytes) -> Option<T>,
    ) -> Result<T> {
        read_part(bucket, shard, self.stored.expect("it is unchanged").state, decode).await
    }

    /// In order.
    pub fn extents(&self) -> impl Iterator<Item = IndexedExtent> {
        self.copies.iter().flat_map(|(key, copy)| copy.extents.iter().map(|extent| (*key, *extent)))
    }

    /// The objects that it refers to and that pass a filter. It cannot know those below the lost pages, which it returns too.
    pub async fn objects(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        mut filter: impl FnMut(&ObjectId) -> bool,
    ) -> Result<(BTreeSet<ObjectId>, Vec<(IndexedExtent, ArchiveProblem)>)> {
        let skips_pages = failpoints::is_enabled(Failpoint::PagesForgotten);
        let extents = self.extents().filter(|(_, extent)| !(skips_pages && extent.is_page()));
        let mut walk = PageWalk::new(bucket, shard, extents.collect());
        let mut found = walk.objects(&mut filter).await?;
        let own = self.stored.iter().flat_map(|stored| [stored.part, stored.state]);
        let blocks = self.index.blocks.iter().map(|(_, _, block)| *block);
        found.extend(own.chain(blocks).map(|part| part.object).filter(filter));
        Ok((found, walk.lost))
    }

    /// Size of the state and of the first copies.
    pub fn bytes(&self) -> u64 {
        let copies = self.copies.iter().filter(|(key, _)| !key.is_second).map(|(_, copy)| copy.bytes());
        copies.chain(self.stored.map(|stored| stored.state.bytes.into())).sum()
    }

    /// [`ShardManifest::removed`] and [`ShardManifest::added`].
    pub fn changes(&self) -> (Vec<u32>, Vec<IndexedExtent>) {
        let mut removed = Vec::new();
        let mut added = Vec::new();
        let mut current = self.extents().peekable();
        for (at, old) in (0..).zip(&self.indexed) {
            added.extend(std::iter::from_fn(|| current.next_if(|new| new < old)));
            if current.next_if_eq(old).is_none() {
                removed.push(at);
            }
        }
        added.extend(current);
        (removed, added)
    }

    pub fn note_sizes(&mut self, writer: &ObjectWriter) {
        for extent in self.copies.values_mut().flat_map(|copy| &mut copy.extents) {
            extent.object_bytes = writer.object_bytes(extent.part.object).unwrap_or(extent.object_bytes);
        }
    }

    /// Writes a new index. It shares no object with rows, so that the next one leaves no dead bytes among them.
    pub async fn write_index(&mut self, writer: &mut ObjectWriter) -> Result<()> {
        writer.close().await?;
        self.note_sizes(writer);
        self.stored = None;
        self.indexed = self.extents().collect();
        self.index.blocks.clear();
        for block in self.indexed.chunks(BLOCK_EXTENTS) {
            let bytes = manifest::encode(&block);
            writer.make_room(bytes.len()).await?;
            self.index.blocks.push((block[0].0, block[0].1.first, writer.push_part(&bytes)));
        }
        Ok(())
    }

    /// Ends the round's last object with the state and the manifest.
    pub async fn store(
        &mut self,
        writer: &mut ObjectWriter,
        version: u64,
        state: Bytes,
    ) -> Result<StoredManifest> {
        writer.make_room(state.len()).await?;
        let state = writer.push_part(&state);
        self.note_sizes(writer);
        let (removed, added) = self.changes();
        let copies = std::mem::take(&mut self.copies);
        let content = ShardManifest { version, state, copies, index: self.index.clone(), removed, added };
        let part = writer.push_part(&manifest::encode(&content));
        self.copies = content.copies;
        writer.close().await?;
        Ok(*self.stored.insert(StoredManifest { part, state, version }))
    }
}
