//! A store in memory, with the archive of one slot. Its topic `short` has a retention, and `long` has none.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use bytes::Bytes;
use hcube_core::ids::{ClusterId, Incarnation, ShardId, TopicId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_log::sorted::Row;
use hcube_metadata::archive::{ArchiveLocation, RestorePoint};
use hcube_metadata::{Meta, MetaCommand, Topic, genesis};
use hcube_protocol::Now;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::SlotStateMachine;

use crate::catalog::ShardCatalog;
use crate::head::ChainHead;
use crate::leader::sweep::sweep;
use crate::manifest::{CopyKey, ObjectId};
use crate::rows::parse_row;
use crate::tasks::Result;
use crate::upload::copy::trim;
use crate::upload::paging::{open_changed, write_pages};
use crate::upload::repack::repack;
use crate::writer::ObjectWriter;
use crate::{
    ArchiveJob, Config, JobProgress, ShardEntry, StoreAnswer, StoreError, StoreOperation, StoreResult, chain,
    jobs,
};

pub(super) const SLOT: ShardId = ShardId(1);
const INTERVAL_MS: u64 = 30_000;
/// The floor is this many checkpoints behind.
const WINDOW: u64 = 10;

pub(super) fn location() -> ArchiveLocation {
    ArchiveLocation { url: "memory://archive".to_owned(), ..ArchiveLocation::default() }
}

pub(super) fn founder() -> Founder {
    Founder {
        incarnation: Incarnation(1),
        vertex: Vertex(0),
        zone: String::new(),
        peer_address: "peer:1".to_owned(),
        client_address: "peer:2".to_owned(),
    }
}

fn metadata() -> Meta {
    let mut meta = genesis(ClusterId(1), vec![founder()], 1, 1).unwrap();
    meta.feature_level = 4;
    for (id, name) in [(TopicId(1), "short"), (TopicId(2), "long")] {
        let name = name.parse().unwrap();
        let topic = Topic {
            id,
            name,
            partitions: 1,
            retention: Default::default(),
            version: 0,
            owner: String::new(),
            groups: Vec::new(),
        };
        meta.apply(MetaCommand::CreateTopic(topic)).unwrap();
    }
    meta
}

#[derive(Default)]
pub(super) struct TestArchive {
    pub config: Config,
    pub objects: BTreeMap<String, Bytes>,
    pub overwrites: bool,
    pub is_tiered: bool,
    /// For the next round.
    pub damaged: BTreeSet<ObjectId>,
    pub now_ms: u64,
    /// When a round happens in the middle of a job.
    pub next_round_ms: Option<u64>,
    /// Batches of each topic in a round.
    pub batches: u64,
    /// Of the last job.
    pub progress: JobProgress,
    pub catalog: ShardCatalog,
    slot: SlotStateMachine,
}

impl TestArchive {
    pub fn new(config: Config) -> Self {
        Self { config, batches: 1, ..Self::default() }
    }

    fn execute(&mut self, operation: StoreOperation) -> StoreResult {
        match operation {
            StoreOperation::Create { key, .. } if self.objects.contains_key(&key) && !self.overwrites => {
                return Err(StoreError::AlreadyExists);
            }
            StoreOperation::Create { key, bytes } => self.objects.insert(key, bytes),
            StoreOperation::Delete { key } => self.objects.remove(&key),
            StoreOperation::Get { key, range } => {
                let bytes = self.objects.get(&key).ok_or(StoreError::NotFound)?;
                let at = |position| usize::try_from(position).unwrap().min(bytes.len());
                return Ok(StoreAnswer::Bytes(
                    range.map_or(bytes.clone(), |range| bytes.slice(at(range.start)..at(range.end))),
                ));
            }
            StoreOperation::List { prefix, after } => {
                let keys =
                    self.objects.keys().filter(|key| key.starts_with(&prefix) && Some(*key) > after.as_ref());
                return Ok(StoreAnswer::Keys(keys.cloned().collect()));
            }
        };
        Ok(StoreAnswer::Done)
    }

    pub fn run<T>(&mut self, mut job: ArchiveJob<T>) -> Result<T> {
        let mut results = Vec::new();
        loop {
            if let Poll::Ready(result) = job.poll(Now { mono_ms: self.now_ms, wall_ms: self.now_ms }, results)
            {
                self.progress = job.progress();
                return result;
            }
            results = job
                .take_requests()
                .into_iter()
                .map(|request| (request.id, self.execute(request.operation)))
                .collect();
            self.now_ms = self.now_ms.max(job.wake_ms().unwrap_or_default());
            if self.next_round_ms.take_if(|round_ms| *round_ms <= self.now_ms).is_some() {
                self.round(u64::MAX);
            }
        }
    }

    fn publish(&mut self, topic: u128) -> Row {
        let partition = (TopicId(topic), 0);
        self.slot.apply(0, &SlotCommand::Open { partition, version: 1 });
        let base_offset = self.slot.partition(partition).unwrap().next_offset();
        let record =
            Record { key: None, headers: Vec::new(), value: format!("{topic}:{base_offset:05}").into() };
        let batch = Batch::build(BatchProducer::default(), &[record]).unwrap().bytes().clone();
        let timestamp_ms = self.now_ms;
        self.slot.apply(
            0,
            &SlotCommand::Publish { partition, base_offset, timestamp_ms, batch: batch.clone(), mark: None },
        );
        parse_row(partition, StoredBatch { base_offset, timestamp_ms, batch }).unwrap().0
    }

    /// Publishes, writes a complete checkpoint, and sweeps. `short` keeps this many records.
    pub fn round(&mut self, kept: u64) {
        self.now_ms += INTERVAL_MS;
        let time_ms = self.now_ms;
        let rows: Vec<_> =
            (0..2 * self.batches).map(|at| self.publish((1 + at / self.batches).into())).collect();
        let offset = rows.last().unwrap().end_offset().saturating_sub(kept);
        self.slot.apply(0, &SlotCommand::LogStart { partition: (TopicId(1), 0), offset, messages: None });
        let slot = self.slot.clone();
        let mut catalog = std::mem::take(&mut self.catalog);
        let (is_tiered, damaged) = (self.is_tiered, std::mem::take(&mut self.damaged));
        let job = jobs::job(self.config, &location(), time_ms, async move |bucket| {
            let last = ChainHead::find(&bucket, u64::MAX)
                .await?
                .map(|head| head.takeover.unwrap_or(head.newest))
                .unwrap_or_default();
            let number = last.number + 1;
            let mut next = last.followed_by(RestorePoint { number, id: number, time_ms });
            let mut writer = ObjectWriter::new(&bucket, SLOT, number, time_ms);
            for row in rows {
                let copy = catalog.copies.entry(CopyKey::first((row.topic, 0))).or_default();
                writer.push_row(&mut copy.extents, &row, 0).await?;
            }
            for (id, state) in slot.partitions() {
                trim(
                    catalog.copies.get_mut(&CopyKey::first(id)).unwrap(),
                    state.log_start(),
                    state.next_offset(),
                );
            }
            open_changed(&mut catalog, &bucket, SLOT, &damaged).await?;
            repack(&mut catalog, &mut writer, u64::MAX).await?;
            for (id, _) in slot.partitions().filter(|_| is_tiered) {
                write_pages(&mut catalog, &mut writer, CopyKey::first(id), u64::MAX, u64::MAX).await?;
            }
            let manifest = catalog.store(&mut writer, number, slot.encode_for_archive()).await?.part;
            next.shards.insert(SLOT, ShardEntry { term: 1, index: number, bytes: catalog.bytes(), manifest });
            if number == 1 {
                let mut writer = ObjectWriter::new(&bucket, ShardId::META, number, time_ms);
                let manifest = ShardCatalog::default()
                    .store(&mut writer, 0, metadata().encode_for_archive())
                    .await?
                    .part;
                next.shards.insert(ShardId::META, ShardEntry { term: 1, index: 1, bytes: 0, manifest });
                next.rules = Some(manifest);
                next.cluster = ClusterId(1);
                next.feature_level = 4;
                next.slots = 1;
                next.interval_ms = INTERVAL_MS;
            } else if number > WINDOW {
                next.floor = chain::read(&bucket, number - WINDOW).await?.newest;
            }
            next.complete();
            chain::append(&bucket, number, &next.encode()).await?;
            sweep(&bucket, &next).await.map(|()| catalog)
        });
        self.catalog = self.run(job).unwrap();
    }
}
