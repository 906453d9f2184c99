//! A peer's part of a round: it uploads the shards that it has captured.

mod capture;
pub(crate) mod copy;
pub(crate) mod paging;
pub(crate) mod repack;
mod replace;
mod slot;
mod tiers;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use futures_util::future::{join, join_all};
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::archive::ArchiveCause;
use hcube_protocol::PartitionId;
use hcube_protocol::archive::CapturedState;
use hcube_protocol::command::TierSource;
use hcube_protocol::slot::SlotStateMachine;

use self::capture::ShardCapture;
use self::slot::SlotUpload;
use self::tiers::PendingTiers;
use crate::catalog::ShardCatalog;
use crate::checkpoint::{Checkpoint, ShardEntry};
use crate::leader::tiering::is_moving;
use crate::manifest::ShardObjects;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::{Result, TaskIo};
use crate::work::{TieredUpload, UploadOrder, UploadedShard, WorkReport};
use crate::writer::ObjectWriter;

/// Shards that are uploaded at a time. Each has one object in memory.
const LANES: usize = 4;
/// The most that second copies and repacking add to a round.
const MAINTENANCE_MS: u64 = 10_000;

/// What outlasts a round.
#[derive(Default)]
pub(crate) struct UploadMemory {
    /// Those of the last round, so that an index is only read after a change of the leader.
    pub catalogs: RefCell<BTreeMap<ShardId, ShardCatalog>>,
    /// The partitions to read first.
    pub urgent: RefCell<BTreeMap<ShardId, BTreeSet<PartitionId>>>,
    /// The damaged objects that repacking has found.
    found: RefCell<ShardObjects>,
    pub tiers: RefCell<PendingTiers>,
}

struct PeerUpload {
    bucket: ArchiveBucket,
    order: UploadOrder,
    damaged: ShardObjects,
    tiered: Option<TieredUpload>,
    memory: Rc<UploadMemory>,
    began_ms: u64,
    deadline_ms: u64,
    queue: RefCell<VecDeque<ShardCapture>>,
}

/// Checks that this peer has the same store as the leader, which has written an object.
pub(crate) async fn check_shared(bucket: &ArchiveBucket, key: &str) -> Result<()> {
    let url = bucket.url();
    let missing =
        || ArchiveCause::Refused.with(format!("cannot find {url}/{key}; all peers must share the store"));
    bucket.get(key, Some(0..1)).await?.map(drop).ok_or_else(missing)
}

pub(crate) async fn upload(
    io: TaskIo,
    node: NodeId,
    order: UploadOrder,
    mut damaged: ShardObjects,
    tiered: Option<TieredUpload>,
    memory: Rc<UploadMemory>,
) -> WorkReport {
    let mut bucket = ArchiveBucket::new(&io, &order.settings.location);
    bucket.reads_back = tiered.is_some();
    bucket.sentinel.set(order.number.saturating_sub(1));
    memory.found.borrow_mut().retain(|shard, _| order.shards.contains_key(shard));
    for (shard, objects) in &*memory.found.borrow() {
        damaged.entry(*shard).or_default().extend(objects);
    }
    memory.urgent.take();
    memory.catalogs.borrow_mut().retain(|shard, _| order.shards.contains_key(shard));
    let captures = order.shards.keys().map(|shard| ShardCapture::confirm(&io, node, order.round, *shard));
    let last = Checkpoint::key(order.number.saturating_sub(1));
    let (captures, shared) = join(join_all(captures), check_shared(&bucket, &last)).await;
    if let Err(problem) = shared {
        return WorkReport::Failed(problem);
    }
    // The time may not suffice for all shards, so they take turns.
    let mut queue: Vec<_> = captures.into_iter().flatten().collect();
    queue.sort_by_cached_key(|capture| (delay_ms(&order, capture.shard), io.random()));
    let began_ms = io.now().mono_ms;
    let deadline_ms = began_ms + order.settings.interval_ms.max(io.config.upload_ms_min);
    let upload = PeerUpload {
        bucket,
        order,
        damaged,
        tiered,
        memory,
        began_ms,
        deadline_ms,
        queue: RefCell::new(queue.into()),
    };
    WorkReport::Uploaded(join_all((0..LANES).map(|_| upload.lane())).await.into_iter().flatten().collect())
}

/// The partitions of a topic are in consecutive slots. Steps of the golden ratio spread any such run evenly, across all peers.
fn delay_ms(order: &UploadOrder, shard: ShardId) -> u64 {
    u64::from(shard.0) * 618 % 1000 * order.spread_ms / 1000
}

impl PeerUpload {
    /// Waits for the time of the next shard, unless a deletion or an administrator waits for it.
    async fn next_capture(&self) -> Option<ShardCapture> {
        let io = &self.bucket.io;
        let is_urgent = |capture: &ShardCapture| self.memory.urgent.borrow().contains_key(&capture.shard);
        loop {
            let urgent = self.queue.borrow().iter().position(is_urgent);
            let due_ms = self.began_ms + delay_ms(&self.order, self.queue.borrow().front()?.shard);
            if urgent.is_some()
                || due_ms <= io.now().mono_ms
                || io.meta().archive.requested >= self.order.number
                || is_moving(&io.meta())
            {
                return self.queue.borrow_mut().remove(urgent.unwrap_or(0));
            }
            io.next_turn().await;
        }
    }

    async fn lane(&self) -> Vec<(ShardId, Result<UploadedShard>)> {
        let maintenance_ms = Cell::new(MAINTENANCE_MS.min(self.order.settings.interval_ms / 3));
        let mut reports = Vec::new();
        while let Some(mut capture) = self.next_capture().await {
            let report = self.upload_shard(&mut capture, &maintenance_ms).await;
            let is_store_down =
                report.as_ref().is_err_and(|problem| problem.cause == ArchiveCause::Unavailable);
            reports.push((capture.shard, report));
            if is_store_down {
                break;
            }
        }
        reports
    }

    async fn catalog(&self, shard: ShardId) -> Result<ShardCatalog> {
        let cached = self.memory.catalogs.borrow_mut().remove(&shard);
        let Some(part) = self.order.shards[&shard] else { return Ok(ShardCatalog::default()) };
        match cached.filter(|cached| cached.stored.is_some_and(|stored| stored.part == part)) {
            Some(cached) => Ok(cached),
            None => ShardCatalog::load(&self.bucket, shard, part).await,
        }
    }

    /// The catalog to continue. With tiering, it is the one that lacks least of what the slot may no longer have.
    async fn slot_catalog(&self, shard: ShardId, slot: &SlotStateMachine) -> Result<ShardCatalog> {
        let ordered = self.catalog(shard).await;
        let Some(tiered) = &self.tiered else { return ordered };
        let mut needs_cut = tiered.to_cut.contains(&shard);
        // The leader first has to report a damaged manifest, so that the floor stops.
        let mut catalog = if needs_cut { split_damage(ordered)?.unwrap_or_default() } else { ordered? };
        let last = Checkpoint::last_of(&self.bucket.io.meta().archive)?;
        let lacking = tiers::lacking(&catalog, slot);
        if lacking > 0
            && (needs_cut || last.lacks_anchor)
            && let Some(earlier) =
                tiers::earlier_catalog(&self.bucket, shard, slot, last.floor.map_or(0, |floor| floor.number))
                    .await?
            && tiers::lacking(&earlier, slot) < lacking
        {
            (catalog, needs_cut) = (earlier, true);
        }
        if needs_cut {
            tiers::cut(&mut catalog, slot);
        }
        Ok(catalog)
    }

    async fn upload_shard(
        &self,
        capture: &mut ShardCapture,
        maintenance_ms: &Cell<u64>,
    ) -> Result<UploadedShard> {
        let shard = capture.shard;
        let (tip, state) = capture.take().await?;
        let mut catalog = match &state {
            CapturedState::Metadata(_) => self.catalog(shard).await?,
            CapturedState::Slot(slot) => self.slot_catalog(shard, slot).await?,
        };
        // A second copy may lack records that the old hypercube replaced after the restore point.
        let first_index =
            self.bucket.io.meta().archive.source.as_ref().map_or(0, |source| source.first_index);
        if catalog.stored.is_some_and(|stored| stored.version < first_index) {
            catalog.copies.retain(|key, _| !key.is_second);
        }
        let mut writer = ObjectWriter::new(&self.bucket, shard, self.order.number, self.order.running_ms);
        let mut damaged = self.damaged.get(&shard).cloned().unwrap_or_default();
        if !damaged.is_empty() {
            paging::open_changed(&mut catalog, &self.bucket, shard, &damaged).await?;
            (damaged, _) = catalog.objects(&self.bucket, shard, |object| damaged.contains(object)).await?;
            catalog.stored.take_if(|_| !damaged.is_empty());
        }
        let (version, gap, pending_bytes) = match &state {
            CapturedState::Metadata(meta) => {
                (xxhash_rust::xxh3::xxh3_64(&meta.encode_for_archive()), None, 0)
            }
            CapturedState::Slot(slot) => {
                let mut upload = SlotUpload {
                    capture,
                    slot,
                    catalog: &mut catalog,
                    writer: &mut writer,
                    damaged,
                    is_tiered: self.tiered.is_some(),
                };
                let urgent = || self.memory.urgent.borrow_mut().get_mut(&shard)?.pop_first();
                let gap = upload.copy_records(self.deadline_ms, urgent).await?;
                let until_ms = self.bucket.io.now().mono_ms + maintenance_ms.get();
                let found = upload.maintain(until_ms).await?;
                maintenance_ms.set(until_ms.saturating_sub(self.bucket.io.now().mono_ms));
                let mut known = self.memory.found.borrow_mut();
                if gap.is_none() {
                    known.remove(&shard);
                }
                found.keys().for_each(|object| _ = known.entry(shard).or_default().insert(*object));
                (tip.index, found.into_values().next().or(gap), upload.pending_bytes())
            }
        };
        let ends = match (&state, &self.tiered) {
            (CapturedState::Slot(slot), Some(TieredUpload { id, .. })) => tiers::new_ends(
                &self.bucket.io.meta(),
                slot,
                &catalog,
                TierSource { id: *id, checkpoint: self.order.number },
            ),
            _ => None,
        };
        let (stored, state_bytes) = match catalog.stored.filter(|stored| stored.version == version) {
            Some(unchanged) => (unchanged, 0),
            None => {
                let state = match state {
                    CapturedState::Metadata(meta) => meta.encode_for_archive(),
                    CapturedState::Slot(slot) => slot.encode_for_archive(),
                };
                let stored = catalog.store(&mut writer, version, state).await?;
                (stored, stored.state.bytes.into())
            }
        };
        let entry =
            ShardEntry { term: tip.term, index: tip.index, bytes: catalog.bytes(), manifest: stored.part };
        self.memory.catalogs.borrow_mut().insert(shard, catalog);
        self.memory.tiers.borrow_mut().add(shard, entry, ends);
        Ok(UploadedShard { entry, gap, pending_bytes, state_bytes })
    }
}
