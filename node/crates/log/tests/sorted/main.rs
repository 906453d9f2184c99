//! Tests of sorted files: round trips, damage and crashes.

#![allow(clippy::unwrap_used, reason = "clippy allows unwrap in tests, but not in their helpers")]

mod pinned;

use std::collections::BTreeSet;
use std::io::ErrorKind;

use bytes::Bytes;
use hcube_core::ids::{ReplicaId, ShardId, TopicId};
use hcube_core::rng::Rng;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::disk::{Disk, File};
use hcube_log::sorted::{
    Row, SortedError, SortedFile, SortedWriter, list_orphans, remove_sorted, write_sorted,
};
use hcube_log::{SortedFileId, SortedFileMeta};

const ID: SortedFileId = SortedFileId { shard: ShardId(4), replica: ReplicaId(40), generation: 2 };

fn row(topic: u128, partition: u16, base_offset: u64, records: u32, bytes: usize) -> Row {
    let batch = Bytes::from(vec![(base_offset % 251) as u8; bytes]);
    let timestamp_ms = 1_000_000 + base_offset * 10;
    Row { topic: TopicId(topic), partition, base_offset, records, timestamp_ms, batch }
}

/// Three partitions of two topics, some 200 KiB.
fn rows() -> Vec<Row> {
    let mut rng = Rng::new(5);
    let mut rows = Vec::new();
    for (topic, partition) in [(1, 0), (1, 3), (u128::MAX, 0)] {
        let mut offset = rng.below(100);
        for _ in 0..70 {
            let records = 1 + rng.below(20) as u32;
            rows.push(row(topic, partition, offset, records, rng.below(2000) as usize));
            offset += u64::from(records);
        }
    }
    rows
}

fn written() -> (FaultyDisk, SortedFileMeta) {
    let disk = FaultyDisk::new();
    let meta = write_sorted(&disk, ID, rows().into_iter().map(Ok)).unwrap();
    (disk, meta)
}

fn all(file: &SortedFile<FaultyDisk>) -> Result<Vec<Row>, SortedError> {
    file.rows().collect()
}

fn path() -> String {
    format!("sorted/{ID}.sorted")
}

#[test]
fn rows_are_found_by_offset_and_by_timestamp() {
    let (disk, meta) = written();
    let file = SortedFile::open(&disk, meta).unwrap();
    let rows = rows();
    assert_eq!(all(&file).unwrap(), rows);
    assert_eq!(file.partitions().len(), 3);
    assert!(file.partitions().values().all(|range| range.index.len() > 2));
    assert_eq!(meta.batch_bytes, rows.iter().map(|row| row.batch.len() as u64).sum::<u64>());
    for expected in &rows {
        let (topic, partition) = (expected.topic, expected.partition);
        for offset in [expected.base_offset, expected.end_offset() - 1] {
            let mut found = file.range(topic, partition, offset..offset + 1);
            assert_eq!(found.next().unwrap().unwrap(), *expected);
            assert!(found.next().is_none());
            assert!(file.find(topic, partition, offset).is_some());
        }
        for timestamp in [expected.timestamp_ms, expected.timestamp_ms - 1] {
            assert_eq!(file.find_timestamp(topic, partition, timestamp).unwrap(), Some(expected.base_offset));
        }
    }
}

#[test]
fn range_ends_at_its_last_offset_and_at_the_partitions_end() {
    let (disk, meta) = written();
    let file = SortedFile::open(&disk, meta).unwrap();
    let partition: Vec<Row> =
        rows().into_iter().filter(|row| row.topic == TopicId(1) && row.partition == 3).collect();
    let range = |offsets| file.range(TopicId(1), 3, offsets).collect::<Result<Vec<_>, _>>().unwrap();
    assert_eq!(range(0..u64::MAX), partition);
    let (first, last) = (partition[20].base_offset, partition[40].base_offset);
    assert_eq!(range(first..last), partition[20..40]);
    assert_eq!(range(partition[20].end_offset() - 1..last + 1), partition[20..=40]);
    let end = partition.last().unwrap().end_offset();
    assert_eq!(range(end..u64::MAX), []);
    assert_eq!(file.find(TopicId(1), 3, end), None);
    assert_eq!(file.find(TopicId(2), 0, 0), None);
    assert_eq!(file.find_timestamp(TopicId(1), 3, u64::MAX).unwrap(), None);
}

#[test]
fn every_bit_flip_is_detected_when_read() {
    let disk = FaultyDisk::new();
    let rows: Vec<Row> = (0..4).map(|at| row(1, 0, at, 1, 30)).collect();
    let meta = write_sorted(&disk, ID, rows.iter().cloned().map(Ok)).unwrap();
    for byte in 0..meta.bytes {
        let copy = disk.fork();
        copy.flip_bit(&path(), byte, (byte % 8) as u8);
        let read = SortedFile::open(&copy, meta).and_then(|file| all(&file));
        assert!(read.is_err(), "byte {byte}");
    }
}

#[test]
fn other_files_and_versions_are_refused() {
    let (disk, meta) = written();
    let refused = |meta| SortedFile::open(&disk, meta).unwrap_err();
    assert!(matches!(refused(SortedFileMeta { crc: 1, ..meta }), SortedError::Other { .. }));
    assert!(matches!(refused(SortedFileMeta { bytes: 9, ..meta }), SortedError::Other { .. }));
    let missing = SortedFileMeta { id: SortedFileId { generation: 3, ..ID }, ..meta };
    assert!(matches!(refused(missing), SortedError::Io { .. }));
    let file = disk.open(&path()).unwrap();
    let mut header = [0; 36];
    file.read_exact_at(&mut header, 0).unwrap();
    header[8] = 9;
    file.write_at(&header, 0).unwrap();
    file.write_at(&crc32c_of(&header), 36).unwrap();
    assert!(matches!(refused(meta), SortedError::Version { found: 9, .. }));
}

fn crc32c_of(bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c(bytes).to_le_bytes()
}

#[test]
fn rows_out_of_order_are_refused_without_leaving_a_file() {
    let wrong = [
        vec![row(1, 0, 5, 2, 9), row(1, 0, 6, 1, 9)],
        vec![row(1, 1, 5, 1, 9), row(1, 0, 6, 1, 9)],
        vec![row(2, 0, 5, 1, 9), row(1, 0, 6, 1, 9)],
        vec![row(1, 0, 5, 0, 9)],
    ];
    for rows in wrong {
        let disk = FaultyDisk::new();
        let refused = write_sorted(&disk, ID, rows.into_iter().map(Ok)).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::InvalidInput);
        assert_eq!(disk.files(), []);
    }
}

#[test]
fn timestamps_never_decrease() {
    let disk = FaultyDisk::new();
    let times = [7, 3, 8];
    let rows = (5..).zip(times).map(|(offset, timestamp_ms)| Row { timestamp_ms, ..row(1, 0, offset, 1, 9) });
    let meta = write_sorted(&disk, ID, rows.map(Ok)).unwrap();
    let file = SortedFile::open(&disk, meta).unwrap();
    let stored: Vec<u64> = all(&file).unwrap().iter().map(|row| row.timestamp_ms).collect();
    assert_eq!(stored, [7, 7, 8]);
}

#[test]
fn file_is_complete_or_missing_after_every_crash() {
    let small: Vec<Row> = (0..20).map(|at| row(1, 0, at, 1, 300)).collect();
    for limit in 0..12 {
        for seed in 0..10 {
            let disk = FaultyDisk::new();
            disk.set_operation_limit(Some(limit));
            let meta = write_sorted(&disk, ID, small.iter().cloned().map(Ok));
            disk.crash(seed);
            let orphans = list_orphans(&disk, &BTreeSet::new()).unwrap();
            if let Ok(meta) = meta {
                assert_eq!(orphans, [ID]);
                assert_eq!(all(&SortedFile::open(&disk, meta).unwrap()).unwrap(), small);
            }
            assert!(disk.files().iter().all(|(path, _)| path.ends_with(".sorted")));
            write_sorted(&disk, ID, small.iter().cloned().map(Ok)).unwrap();
        }
    }
}

#[test]
fn orphans_are_unreferenced_files_and_removal_is_durable() {
    let (disk, _) = written();
    let other = SortedFileId { generation: 3, ..ID };
    write_sorted(&disk, other, rows().into_iter().take(3).map(Ok)).unwrap();
    assert_eq!(list_orphans(&disk, &BTreeSet::from([ID])).unwrap(), [other]);
    remove_sorted(&disk, other).unwrap();
    remove_sorted(&disk, other).unwrap();
    disk.crash(1);
    assert_eq!(list_orphans(&disk, &BTreeSet::from([ID])).unwrap(), []);
    assert_eq!(list_orphans(&FaultyDisk::new(), &BTreeSet::new()).unwrap(), []);
}

#[test]
fn dropped_writer_removes_its_file() {
    let disk = FaultyDisk::new();
    let mut writer = SortedWriter::create(&disk, ID).unwrap();
    writer.append(&row(1, 0, 0, 1, 10)).unwrap();
    assert_eq!(disk.files().len(), 1);
    drop(writer);
    assert_eq!(disk.files(), []);
}

#[test]
fn random_bytes_never_panic() {
    let (disk, meta) = written();
    let mut rng = Rng::new(9);
    for _ in 0..300 {
        let copy = disk.fork();
        let file = copy.open(&path()).unwrap();
        let junk: Vec<u8> = (0..rng.below(40)).map(|_| rng.below(256) as u8).collect();
        let at = rng.below(meta.bytes - 40);
        let near_end = meta.bytes - 40 - rng.below(200);
        file.write_at(&junk, if rng.below(2) == 0 { at } else { near_end }).unwrap();
        if let Ok(file) = SortedFile::open(&copy, meta) {
            let _ = file.rows().count();
            let _ = file.range(TopicId(1), 3, 50..1 << 20).count();
        }
    }
}
