//! The downloads of remote reads, and their caches. Equal downloads are shared, and each one outlives the reads that wait for it.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use hcube_core::ids::ShardId;

use super::cache::ByteCache;
use super::pieces::{self, PieceRows, Pieces};
use crate::config::Config;
use crate::manifest::{self, IndexedExtent, ObjectPart, RowExtent, ShardManifest};
use crate::pages;
use crate::store::{ArchiveBucket, IN_FLIGHT, read_part};
use crate::tasks::{LocalTask, Result, run};

/// A decoded manifest or block takes about this many times its size in the store.
const DECODED_FACTOR: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wanted {
    Manifest(ObjectPart),
    Block(ObjectPart),
    Page(ObjectPart),
    /// A whole one, or a piece.
    Extent(IndexedExtent),
}

#[derive(Clone)]
enum Found {
    Manifest(Rc<ShardManifest>),
    Block(Rc<Vec<IndexedExtent>>),
    Pieces(Rc<Pieces>),
    /// What the cache keeps of those.
    Places(Rc<Vec<RowExtent>>),
}

struct Download {
    key: (ShardId, Wanted),
    is_ahead: bool,
    /// The owner of its topic. Indexes have none.
    tenant: Option<String>,
    task: LocalTask<Result<Found>>,
    result: Rc<OnceCell<Result<Found>>>,
}

pub(super) struct Downloads {
    /// The first ones run.
    queue: RefCell<VecDeque<Download>>,
    indexes: RefCell<ByteCache<(ShardId, Wanted), Found>>,
    rows: RefCell<ByteCache<(ShardId, RowExtent), PieceRows>>,
    bytes_max: usize,
}

impl Wanted {
    fn bytes(self) -> usize {
        let (Self::Manifest(part)
        | Self::Block(part)
        | Self::Page(part)
        | Self::Extent((_, RowExtent { part, .. }))) = self;
        part.bytes as usize
    }

    fn tenant(self, bucket: &ArchiveBucket) -> Option<String> {
        let Self::Extent((key, _)) = self else { return None };
        Some(bucket.io.meta().topic_by_id(key.partition.0)?.owner.clone())
    }

    async fn download(self, bucket: ArchiveBucket, shard: ShardId) -> Result<Found> {
        Ok(match self {
            Self::Manifest(part) => {
                Found::Manifest(Rc::new(read_part(&bucket, shard, part, manifest::decode).await?))
            }
            Self::Block(part) => {
                Found::Block(Rc::new(read_part(&bucket, shard, part, manifest::decode).await?))
            }
            Self::Page(part) => Found::Block(Rc::new(pages::read(&bucket, shard, part).await?)),
            Self::Extent(entry) => Found::Pieces(Rc::new(pieces::download(&bucket, shard, entry).await?)),
        })
    }
}

/// Where a tenant joins a queue in which they take turns: its n-th entry is behind the n-th of all others.
fn place<T: Ord + Copy>(queue: impl Iterator<Item = T> + Clone, tenant: T) -> usize {
    let own = queue.clone().filter(|other| *other == tenant).count();
    let mut counts = BTreeMap::new();
    let places = queue.zip(1..).filter(|(other, _)| {
        let count = counts.entry(*other).or_insert(0);
        *count += 1;
        *count <= own + 1
    });
    places.last().map_or(0, |(_, behind)| behind)
}

impl Downloads {
    pub fn new(config: &Config) -> Self {
        Self {
            queue: RefCell::default(),
            indexes: RefCell::new(ByteCache::new(config.cache_bytes / 2)),
            rows: RefCell::new(ByteCache::new(config.cache_bytes)),
            bytes_max: config.cache_bytes,
        }
    }

    /// Continues the downloads that may run. Returns whether one has ended.
    pub fn run(&self) -> bool {
        let mut queue = self.queue.borrow_mut();
        let before = queue.len();
        let (mut running, mut bytes) = (0, 0);
        queue.retain_mut(|download| {
            bytes += download.key.1.bytes();
            running += 1;
            if running > IN_FLIGHT || running > 1 && bytes > self.bytes_max {
                return true;
            }
            let Poll::Ready(result) = run(&mut download.task) else { return true };
            result.iter().for_each(|found| self.store(download.key, found, download.is_ahead));
            let _first = download.result.set(result);
            false
        });
        queue.len() < before
    }

    fn store(&self, key @ (shard, wanted): (ShardId, Wanted), found: &Found, is_ahead: bool) {
        let Found::Pieces(pieces) = found else {
            return self.indexes.borrow_mut().insert(
                key,
                found.clone(),
                DECODED_FACTOR * wanted.bytes(),
                false,
            );
        };
        if pieces.damage.is_none() {
            for (piece, rows) in &pieces.all {
                let bytes = piece.part.bytes as usize + size_of_val(&rows[..]);
                self.rows.borrow_mut().insert((shard, *piece), rows.clone(), bytes, is_ahead);
            }
            if pieces.all.len() > 1 {
                let places: Vec<_> = pieces.all.iter().map(|(piece, _)| *piece).collect();
                let bytes = size_of_val(&places[..]);
                self.indexes.borrow_mut().insert(key, Found::Places(Rc::new(places)), bytes, false);
            }
        }
    }

    fn request(
        &self,
        bucket: &ArchiveBucket,
        key: (ShardId, Wanted),
        is_ahead: bool,
    ) -> Rc<OnceCell<Result<Found>>> {
        let mut queue = self.queue.borrow_mut();
        let at = queue.iter().position(|download| download.key == key).unwrap_or_else(|| {
            let task = Box::pin(key.1.download(bucket.clone(), key.0));
            let tenant = key.1.tenant(bucket);
            let at =
                place(queue.iter().map(|download| &download.tenant), &tenant).max(IN_FLIGHT).min(queue.len());
            queue.insert(at, Download { key, is_ahead, tenant, task, result: Rc::default() });
            at
        });
        queue[at].result.clone()
    }

    /// The archiver polls all reads after [`Self::run`], so this needs no waker.
    async fn get(&self, bucket: &ArchiveBucket, key: (ShardId, Wanted)) -> Result<Found> {
        if let Some(found) = self.indexes.borrow_mut().renew(&key) {
            return Ok(found);
        }
        let result = self.request(bucket, key, false);
        poll_fn(|_| result.get().cloned().map_or(Poll::Pending, Poll::Ready)).await
    }

    pub async fn manifest(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        part: ObjectPart,
    ) -> Result<Rc<ShardManifest>> {
        let Found::Manifest(manifest) = self.get(bucket, (shard, Wanted::Manifest(part))).await? else {
            unreachable!("it was wanted")
        };
        Ok(manifest)
    }

    pub async fn block(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        part: ObjectPart,
    ) -> Result<Rc<Vec<IndexedExtent>>> {
        self.extents(bucket, (shard, Wanted::Block(part))).await
    }

    pub async fn page(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        part: ObjectPart,
    ) -> Result<Rc<Vec<IndexedExtent>>> {
        self.extents(bucket, (shard, Wanted::Page(part))).await
    }

    async fn extents(
        &self,
        bucket: &ArchiveBucket,
        key: (ShardId, Wanted),
    ) -> Result<Rc<Vec<IndexedExtent>>> {
        let Found::Block(extents) = self.get(bucket, key).await? else { unreachable!("it was wanted") };
        Ok(extents)
    }

    /// The piece with an offset. The whole extent, unless its pieces are known.
    pub fn piece_at(
        &self,
        shard: ShardId,
        entry @ (key, extent): IndexedExtent,
        offset: u64,
    ) -> IndexedExtent {
        match self.indexes.borrow_mut().renew(&(shard, Wanted::Extent(entry))) {
            Some(Found::Places(all)) => (key, all[all.partition_point(|piece| piece.end <= offset)]),
            _ => (key, extent),
        }
    }

    pub fn cached_rows(&self, shard: ShardId, (_, piece): IndexedExtent) -> Option<PieceRows> {
        self.rows.borrow_mut().get(&(shard, piece))
    }

    pub async fn pieces(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        piece: IndexedExtent,
    ) -> Result<Rc<Pieces>> {
        let result = self.request(bucket, (shard, Wanted::Extent(piece)), false);
        let found = poll_fn(|_| result.get().cloned().map_or(Poll::Pending, Poll::Ready)).await?;
        let Found::Pieces(pieces) = found else { unreachable!("it was wanted") };
        Ok(pieces)
    }

    /// Begins a download that no read waits for yet. Returns false if there is no room: half the cache is for those.
    pub fn read_ahead(&self, bucket: &ArchiveBucket, shard: ShardId, piece: IndexedExtent) -> bool {
        let key = (shard, Wanted::Extent(piece));
        let queue = self.queue.borrow();
        if self.rows.borrow().contains(&(shard, piece.1)) || queue.iter().any(|download| download.key == key)
        {
            return true;
        }
        let queued: usize = queue.iter().map(|download| download.key.1.bytes()).sum();
        let has_room = queue.len() < IN_FLIGHT
            && queued + self.rows.borrow().ahead_bytes + key.1.bytes() <= self.bytes_max / 2;
        drop(queue);
        if has_room {
            self.request(bucket, key, true);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_take_turns() {
        let mut queue = String::new();
        for tenant in "aaaabbca".chars() {
            queue.insert(place(queue.chars(), tenant), tenant);
        }
        assert_eq!(queue, "abcabaaa");
    }
}
