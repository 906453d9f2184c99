//! Tests of the storage, on a disk in memory.

use hcube_core::ids::{ReplicaId, ShardId, TopicId};
use hcube_core::record::{BatchProducer, Record};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Base, Config, Entry, Log, LogPosition, Op};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::slot::{ChunkLocation, SlotStateMachine};

use super::*;

const SHARD: ShardId = ShardId(3);
const PARTITION: PartitionId = (TopicId(9), 1);

/// A log with batches of two records. Batch i has the base offset `2 i` and the timestamp `100 i`.
struct Fixture {
    disk: FaultyDisk,
    log: Log<FaultyDisk>,
    storage: Storage<FaultyDisk>,
    batches: Vec<StoredBatch>,
    positions: Vec<LogPosition>,
}

fn fixture(count: u64) -> Fixture {
    let disk = FaultyDisk::new();
    let config = Config { segment_bytes: 64 << 10, sealed_segments_target: 3 };
    let (mut log, _) = Log::open(disk.clone(), config).unwrap();
    let base = Op::Base { shard: SHARD, replica: ReplicaId(5), base: Base::default() };
    log.write(&[base]).unwrap();
    let batches: Vec<_> = (0..count)
        .map(|i| {
            let record = |n| Record { value: format!("{i}-{n}").into(), ..Record::default() };
            let batch = Batch::build(BatchProducer::default(), &[record(0), record(1)]).unwrap();
            StoredBatch { base_offset: 2 * i, timestamp_ms: 100 * i, batch: batch.bytes().clone() }
        })
        .collect();
    let entries = (1..).zip(&batches).map(|(index, stored)| {
        let StoredBatch { base_offset, timestamp_ms, batch } = stored.clone();
        let data =
            SlotCommand::Publish { partition: PARTITION, base_offset, timestamp_ms, batch, mark: None }
                .encode();
        Entry { index, term: 1, kind: 0, data }
    });
    let positions = log.write(&[Op::Append { shard: SHARD, entries: entries.collect() }]).unwrap();
    log.sync().unwrap();
    let storage = Storage::new(disk.clone(), log.reader());
    Fixture { disk, log, storage, batches, positions }
}

impl Fixture {
    fn in_log(&self, i: usize) -> BatchSource {
        let StoredBatch { base_offset, timestamp_ms, .. } = self.batches[i];
        BatchSource::Log { base_offset, timestamp_ms, position: self.positions[i] }
    }

    fn flush(&self, generation: u64, range: std::ops::Range<usize>) -> Flush {
        let run =
            |i| FlushInput { partition: PARTITION, first: 2 * i as u64, bytes: 100, source: self.in_log(i) };
        flush(SHARD, generation, range.map(run).collect())
    }

    fn in_file(&self, generation: u64, range: std::ops::Range<usize>) -> BatchSource {
        let end = 2 * range.end as u64;
        let flushed = self.storage.flush(self.flush(generation, range)).unwrap();
        BatchSource::File { file: flushed.file.unwrap(), end, newest_ms: u64::MAX }
    }
}

fn flush(shard: ShardId, generation: u64, inputs: Vec<FlushInput>) -> Flush {
    let file = SortedFileId { shard, replica: ReplicaId(5), generation };
    let state = ShardState::Slot(Box::default());
    Flush { shard, index: 0, state, file, inputs, merged: BTreeSet::new() }
}

fn plan(from: u64, sources: Vec<BatchSource>) -> ReadPlan {
    let (max_bytes, max_records) = (1 << 20, 1000);
    ReadPlan {
        partition: PARTITION,
        from,
        log_start: 0,
        timestamp_ms: 0,
        max_bytes,
        max_records,
        keeps_holes: false,
        sources,
        filter: Default::default(),
    }
}

#[test]
fn a_plan_can_combine_files_log_and_memory() {
    let f = fixture(8);
    let sources =
        vec![f.in_file(1, 0..3), f.in_file(2, 3..6), f.in_log(6), BatchSource::Memory(f.batches[7].clone())];
    assert_eq!(f.storage.read(&plan(0, sources.clone())).unwrap(), f.batches);
    // The first batch is the one with the requested offset.
    assert_eq!(f.storage.read(&plan(3, sources.clone())).unwrap(), f.batches[1..]);
    assert_eq!(f.storage.read(&plan(8, sources[1..].to_vec())).unwrap(), f.batches[4..]);
}

#[test]
fn deleted_records_are_trimmed() {
    let f = fixture(4);
    let sources = [f.in_file(1, 0..2), f.in_log(2), BatchSource::Memory(f.batches[3].clone())];
    for log_start in 0..8u64 {
        // A read may begin in the batch with the log start, or in a later one.
        for from in log_start..8 {
            let from_chunk = usize::try_from(from.saturating_sub(2) / 2).unwrap();
            let plan = ReadPlan { log_start, ..plan(from, sources[from_chunk..].to_vec()) };
            let read = f.storage.read(&plan).unwrap();
            let first = from / 2 * 2;
            assert_eq!(read[0].base_offset, first.max(log_start), "from {from}, log start {log_start}");
            let batch = Batch::parse(read[0].batch.clone()).unwrap();
            let value = |offset: u64| format!("{}-{}", offset / 2, offset % 2);
            assert_eq!(batch.records().unwrap()[0].value, value(read[0].base_offset));
            assert_eq!(read[0].base_offset + u64::from(batch.records_count()), first + 2);
            assert_eq!(read[1..], f.batches[usize::try_from(first).unwrap() / 2 + 1..]);
        }
    }
}

#[test]
fn timestamps_from_the_future_are_lowered() {
    let f = fixture(6);
    let BatchSource::File { file, end, .. } = f.in_file(1, 0..4) else { unreachable!() };
    let source = BatchSource::File { file, end, newest_ms: 150 };
    let timestamps =
        |batches: Vec<StoredBatch>| Vec::from_iter(batches.iter().map(|stored| stored.timestamp_ms));
    let read = f.storage.read(&plan(0, vec![source.clone(), f.in_log(4)])).unwrap();
    assert_eq!(timestamps(read), [0, 100, 150, 150, 400]);
    // A merge writes the right ones.
    let input = FlushInput { partition: PARTITION, first: 0, bytes: 100, source };
    let merged = f.storage.flush(flush(SHARD, 2, vec![input])).unwrap().file.unwrap();
    let merged = BatchSource::File { file: merged, end, newest_ms: u64::MAX };
    assert_eq!(timestamps(f.storage.read(&plan(0, vec![merged])).unwrap()), [0, 100, 150, 150]);
}

#[test]
fn a_read_respects_its_limits_but_returns_at_least_one_batch() {
    let f = fixture(8);
    let sources = vec![f.in_file(1, 0..6), f.in_log(6), f.in_log(7)];
    let bytes = f.batches[0].batch.len() as u64;
    let read = |max_bytes, max_records, from| {
        f.storage.read(&ReadPlan { max_bytes, max_records, ..plan(from, sources.clone()) }).unwrap().len()
    };
    assert_eq!(read(1, 1000, 0), 1);
    assert_eq!(read(3 * bytes, 1000, 0), 3);
    assert_eq!(read(4 * bytes - 1, 1000, 0), 3);
    assert_eq!(read(1 << 20, 1, 0), 1);
    assert_eq!(read(1 << 20, 4, 0), 2);
    // Records before `from` do not count.
    assert_eq!(read(1 << 20, 4, 1), 3);
    assert_eq!(read(1 << 20, 14, 0), 7);
}

#[test]
fn batches_with_older_timestamps_are_skipped() {
    let f = fixture(6);
    let sources = vec![f.in_file(1, 0..4), f.in_log(4), f.in_log(5)];
    for (timestamp_ms, first) in [(100, 1), (101, 2), (301, 4), (500, 5), (501, 6)] {
        let plan = ReadPlan { timestamp_ms, ..plan(0, sources.clone()) };
        assert_eq!(f.storage.read(&plan).unwrap(), f.batches[first..], "timestamp {timestamp_ms}");
    }
}

#[test]
fn a_file_is_not_read_beyond_the_planned_end() {
    let f = fixture(6);
    let BatchSource::File { file, .. } = f.in_file(1, 0..6) else { unreachable!() };
    let sources = vec![BatchSource::File { file, end: 6, newest_ms: u64::MAX }, f.in_log(3)];
    assert_eq!(f.storage.read(&plan(0, sources)).unwrap(), f.batches[..4]);
}

#[test]
fn deleted_and_damaged_records_cause_different_errors() {
    let f = fixture(4);
    let source = f.in_file(1, 0..2);
    let BatchSource::File { file, .. } = source.clone() else { unreachable!() };
    assert!(f.storage.read(&plan(0, vec![source.clone()])).is_ok());
    f.storage.remove(&[file.id]).unwrap();
    assert_eq!(f.storage.read(&plan(0, vec![source])), Err(ReadError::Gone));
    let elsewhere = LogPosition { segment: 99, ..f.positions[0] };
    let lost = BatchSource::Log { base_offset: 0, timestamp_ms: 0, position: elsewhere };
    assert_eq!(f.storage.read(&plan(0, vec![lost])), Err(ReadError::Gone));
    // A gap between two sources is an error.
    let gap = plan(0, vec![f.in_log(0), f.in_log(2)]);
    assert!(matches!(f.storage.read(&gap), Err(ReadError::Failed(_))));
    let (segment, _) = f.disk.files().into_iter().find(|(path, _)| path.contains("00001.")).unwrap();
    f.disk.flip_bit(&segment, u64::from(f.positions[1].offset) + 50, 3);
    assert!(matches!(f.storage.read(&plan(2, vec![f.in_log(1)])), Err(ReadError::Failed(_))));
    assert!(f.storage.flush(f.flush(7, 0..3)).is_err());
    assert!(!f.disk.files().iter().any(|(path, _)| path.ends_with("-7.sorted")));
}

#[test]
fn fetch_returns_the_bytes_of_log_entries() {
    let f = fixture(3);
    let fetch = |positions| Fetch { shard: SHARD, token: 1, positions };
    let entries = f.storage.fetch(&fetch(f.positions.clone())).unwrap();
    assert_eq!(batch_of(&entries[2]), Some(f.batches[2].batch.clone()));
    let lost = LogPosition { segment: 99, ..f.positions[0] };
    assert_eq!(f.storage.fetch(&fetch(vec![f.positions[0], lost])), None);
    assert_eq!(f.log.stats().shards, 1);
}

#[test]
fn received_records_become_a_durable_file_with_the_last_call() {
    let (f, other) = (fixture(6), fixture(0));
    let file = SortedFileId { shard: SHARD, replica: ReplicaId(8), generation: 1 };
    let receive =
        |batches: &[StoredBatch], is_last| other.storage.receive(file, PARTITION, batches.to_vec(), is_last);
    assert_eq!(receive(&f.batches[..2], false), Ok(None));
    assert_eq!(receive(&f.batches[2..], false), Ok(None));
    let meta = receive(&[], true).unwrap().unwrap();
    other.disk.crash(1);
    let read = plan(0, vec![BatchSource::File { file: meta, end: 12, newest_ms: u64::MAX }]);
    assert_eq!(other.storage.read(&read).unwrap(), f.batches);
}

#[test]
fn an_error_while_receiving_records_deletes_the_file() {
    let (f, other) = (fixture(6), fixture(0));
    let file = SortedFileId { shard: SHARD, replica: ReplicaId(8), generation: 1 };
    let sorted_files = || other.disk.files().iter().filter(|(path, _)| path.starts_with("sorted/")).count();
    let mut damaged = f.batches[1].clone();
    damaged.batch = damaged.batch.slice(1..);
    for (batch, error_is_full) in [(damaged, false), (f.batches[1].clone(), true)] {
        assert_eq!(other.storage.receive(file, PARTITION, f.batches[..1].to_vec(), false), Ok(None));
        assert_eq!(sorted_files(), 1);
        other.disk.set_capacity(error_is_full.then_some(0));
        let error = other.storage.receive(file, PARTITION, vec![batch], false).unwrap_err();
        assert_eq!(error == ReceiveError::Full, error_is_full);
        assert_eq!(sorted_files(), 0);
        other.disk.set_capacity(None);
    }
}

#[test]
fn merging_combines_files_and_drops_deleted_records() {
    let f = fixture(12);
    let mut slot = SlotStateMachine::default();
    slot.apply(1, &SlotCommand::Open { partition: PARTITION, version: 1 });
    for (index, stored) in (2..).zip(&f.batches) {
        let StoredBatch { base_offset, timestamp_ms, batch } = stored.clone();
        slot.apply(
            index,
            &SlotCommand::Publish { partition: PARTITION, base_offset, timestamp_ms, batch, mark: None },
        );
    }
    let sources = [f.in_file(1, 0..5), f.in_file(2, 5..9)];
    let [BatchSource::File { file: first, .. }, BatchSource::File { file: second, .. }] = &sources else {
        unreachable!()
    };
    slot.flushed(6, &BTreeSet::new(), Some(first.id));
    slot.flushed(10, &BTreeSet::new(), Some(second.id));
    slot.apply(14, &SlotCommand::LogStart { partition: PARTITION, offset: 10, messages: None });

    let run = |first, source| FlushInput { partition: PARTITION, first, bytes: 100, source };
    let in_log = (9..12).map(|i| run(2 * i as u64, f.in_log(i)));
    let inputs = std::iter::once(run(10, sources[1].clone())).chain(in_log).collect();
    let state = ShardState::Slot(Box::new(slot));
    let merged = BTreeSet::from([first.id, second.id]);
    let merge = Flush { index: 13, state, merged, ..flush(SHARD, 3, inputs) };
    let flushed = f.storage.flush(merge).unwrap();

    let file = flushed.file.unwrap();
    assert_eq!(flushed.files, BTreeSet::from([file.id]));
    assert_eq!(
        f.storage.read(&plan(10, vec![BatchSource::File { file, end: 24, newest_ms: u64::MAX }])).unwrap(),
        f.batches[5..]
    );
    let slot = SlotStateMachine::decode(&flushed.state).unwrap();
    let chunks: Vec<_> = slot.partition(PARTITION).unwrap().chunks().copied().collect();
    assert_eq!(chunks.len(), 1);
    assert_eq!((chunks[0].first, chunks[0].end, chunks[0].location), (10, 24, ChunkLocation::File(file.id)));
    assert_eq!(chunks[0].bytes, file.batch_bytes);
}

/// A log with small segments and two shards with batches of 600 bytes. The first shard writes ten times as much as the
/// second.
struct TwoShards {
    disk: FaultyDisk,
    log: Log<FaultyDisk>,
    storage: Storage<FaultyDisk>,
    inputs: [Vec<FlushInput>; 2],
    batches: [Vec<StoredBatch>; 2],
}

const SHARDS: [ShardId; 2] = [SHARD, ShardId(8)];
const SEGMENT: u64 = 16 << 10;

fn two_shards() -> TwoShards {
    let disk = FaultyDisk::new();
    let (mut log, _) =
        Log::open(disk.clone(), Config { segment_bytes: SEGMENT, sealed_segments_target: 1 }).unwrap();
    for shard in SHARDS {
        log.write(&[Op::Base { shard, replica: ReplicaId(5), base: Base::default() }]).unwrap();
    }
    let (mut inputs, mut batches) = ([vec![], vec![]], [vec![], vec![]]);
    for step in 0..100 {
        for (of, shard) in SHARDS.into_iter().enumerate().filter(|(of, _)| *of == 0 || step % 10 == 0) {
            let base_offset = inputs[of].len() as u64;
            let record = Record { value: vec![step; 600].into(), ..Record::default() };
            let batch = Batch::build(BatchProducer::default(), &[record]).unwrap().bytes().clone();
            let publish = SlotCommand::Publish {
                partition: PARTITION,
                base_offset,
                timestamp_ms: 7,
                batch: batch.clone(),
                mark: None,
            };
            let entry = Entry { index: base_offset + 1, term: 1, kind: 0, data: publish.encode() };
            let position = log.write(&[Op::Append { shard, entries: vec![entry] }]).unwrap()[0];
            let source = BatchSource::Log { base_offset, timestamp_ms: 7, position };
            inputs[of].push(FlushInput { partition: PARTITION, first: base_offset, bytes: 600, source });
            batches[of].push(StoredBatch { base_offset, timestamp_ms: 7, batch });
        }
    }
    log.sync().unwrap();
    let storage = Storage::new(disk.clone(), log.reader()).with_min_pinned_batch_bytes(500);
    TwoShards { disk, log, storage, inputs, batches }
}

impl TwoShards {
    fn planned_flush(&self, of: usize) -> Flush {
        flush(SHARDS[of], 1, self.inputs[of].clone())
    }

    /// Flushes the log of a shard.
    fn flush(&mut self, of: usize) -> SortedFileMeta {
        let file = self.storage.flush(self.planned_flush(of)).unwrap().file.unwrap();
        let index = self.inputs[of].len() as u64;
        let base = Base { index, term: 1, files: vec![file], keep_tail: true, ..Base::default() };
        self.log.write(&[Op::Base { shard: SHARDS[of], replica: ReplicaId(5), base }]).unwrap();
        self.log.reclaim().unwrap();
        file
    }

    fn read(&self, of: usize, file: SortedFileMeta) -> Vec<StoredBatch> {
        let end = self.inputs[of].len() as u64;
        self.storage.read(&plan(0, vec![BatchSource::File { file, end, newest_ms: u64::MAX }])).unwrap()
    }

    fn names(&self, end: &str) -> usize {
        self.disk.files().iter().filter(|(path, _)| path.ends_with(end)).count()
    }
}

#[test]
fn batches_remain_in_pinned_segments_until_little_is_live() {
    let mut f = two_shards();
    let bytes_before = f.disk.counters().written_bytes;
    let files = [f.flush(0), f.flush(1)];
    assert!(f.disk.counters().written_bytes - bytes_before < 20 << 10, "batches were copied");
    assert_eq!((f.names(".index"), f.names(".sorted"), f.names(".wal")), (2, 0, 1));
    let segments = f.names(".pinned");
    assert!(segments >= 8, "{segments} pinned segments");
    for (of, file) in files.into_iter().enumerate() {
        assert_eq!(f.read(of, file), f.batches[of]);
    }
    // After a restart, the pinned segments are loaded from disk.
    f.storage = Storage::new(f.disk.clone(), f.log.reader());
    assert_eq!(f.storage.take_underused_segment().unwrap(), None);
    f.storage.remove(&[files[0].id]).unwrap();
    assert_eq!(f.read(1, files[1]), f.batches[1]);
    assert_eq!(f.storage.take_underused_segment().unwrap(), Some(files[1].id));
    assert_eq!(f.storage.take_underused_segment().unwrap(), None, "each file is reported once");

    let source = BatchSource::File { file: files[1], end: f.inputs[1].len() as u64, newest_ms: u64::MAX };
    let run = FlushInput { partition: PARTITION, first: 0, bytes: 0, source };
    let merge = Flush { merged: [files[1].id].into(), ..flush(SHARDS[1], 2, vec![run]) };
    let copy = f.storage.flush(merge).unwrap().file.unwrap();
    f.storage.remove(&[files[1].id]).unwrap();
    assert_eq!((f.names(".index"), f.names(".sorted"), f.names(".pinned")), (0, 1, 0));
    assert_eq!(f.read(1, copy), f.batches[1]);
}

#[test]
fn batches_are_copied_if_pinning_is_not_worthwhile_or_fails() {
    let f = two_shards();
    let flush = |storage: &Storage<_>, flush| storage.flush(flush).unwrap().file.unwrap();
    let small = Storage::new(f.disk.clone(), f.log.reader());
    let whole = flush(&small, f.planned_flush(0));
    assert_eq!((f.names(".index"), f.names(".pinned")), (0, 0));
    f.storage.remove(&[whole.id]).unwrap();

    // The name of the hard link exists, so pinning fails, like on a file system without hard links.
    f.disk.create_new(&format!("sorted/{}-{:020}.pinned", whole.id, 3)).unwrap();
    assert_eq!(flush(&f.storage, f.planned_flush(0)), whole);
    assert_eq!((f.names(".index"), f.names(".sorted")), (0, 1));
    f.storage.remove(&[whole.id]).unwrap();

    let orphans = f.storage.remove_orphans(&Recovery::default()).unwrap();
    assert_eq!((orphans.len(), f.names(".pinned")), (0, 0));
    assert_eq!(
        flush(&f.storage, f.planned_flush(0)),
        whole,
        "the metadata is the same with and without pinned segments"
    );
    assert_eq!((f.names(".index"), f.names(".sorted")), (1, 0));
}

#[test]
fn damage_in_a_pinned_segment_is_detected_and_not_copied() {
    let mut f = two_shards();
    let files = [f.flush(0), f.flush(1)];
    let BatchSource::Log { position, .. } = f.inputs[1][5].source else { unreachable!() };
    let path = format!("sorted/{}-{:020}.pinned", files[1].id, position.segment);
    f.disk.flip_bit(&path, u64::from(position.offset + position.length) - 9, 3);
    let source = BatchSource::File { file: files[1], end: f.inputs[1].len() as u64, newest_ms: u64::MAX };
    let run = FlushInput { partition: PARTITION, first: 0, bytes: 0, source: source.clone() };
    assert!(f.storage.flush(flush(SHARDS[1], 2, vec![run])).is_err());
    let read = f.storage.read(&plan(0, vec![source]));
    assert!(matches!(read, Err(ReadError::Failed(_))), "{read:?}");
}

#[test]
fn a_disk_without_a_free_byte_has_room_for_a_flush_that_frees_files() {
    let mut f = fixture(4);
    f.storage = f.storage.with_reserved_bytes(60_000);
    f.disk.set_capacity(Some(u64::MAX));
    let used = || u64::MAX - f.disk.free_bytes().unwrap();
    f.disk.set_capacity(Some(used() + 200_000));
    let first = f.storage.flush(f.flush(1, 0..2)).unwrap().file.unwrap();
    f.disk.set_capacity(Some(u64::MAX));
    f.disk.set_capacity(Some(used()));

    let idle = Flush { state: ShardState::Omitted, ..f.flush(2, 2..4) };
    assert!(f.storage.flush(idle.clone()).is_err());
    assert!(f.storage.flush(Flush { merged: BTreeSet::from([first.id]), ..idle }).is_ok());
}
