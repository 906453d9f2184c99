//! Sorted files whose batches stay in log segments.

use std::collections::BTreeSet;
use std::io;

use hcube_core::rng::Rng;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::disk::{Disk, File};
use hcube_log::sorted::{
    PinnedBatch, PinnedSegment, Row, SortedError, SortedFile, list_orphans, list_pinned_segments,
    pinned_segments, remove_sorted, write_index, write_sorted,
};
use hcube_log::{SortedFileId, SortedFileMeta};

use super::{ID, all, row, rows};

const SEGMENTS: [u64; 2] = [7, 9];

fn segment(number: u64) -> String {
    format!("log/{number:020}.wal")
}

fn pin(id: SortedFileId, number: u64) -> String {
    format!("sorted/{id}-{number:020}.pinned")
}

fn index() -> String {
    format!("sorted/{ID}.index")
}

/// Writes two of three batches into segments, with gaps between them.
fn lay_out(disk: &FaultyDisk, rows: Vec<Row>) -> Vec<(Row, Option<PinnedBatch>)> {
    disk.create_dir_all("log").unwrap();
    let files = SEGMENTS.map(|number| disk.create_new(&segment(number)).unwrap());
    let mut ends = [100, 3];
    let laid = rows.into_iter().enumerate().map(|(at, row)| {
        let Some(file) = (at % 3).checked_sub(1) else { return (row, None) };
        let place = PinnedBatch { segment: SEGMENTS[file], offset: ends[file] };
        files[file].write_at(&row.batch, ends[file]).unwrap();
        ends[file] += row.batch.len() as u64 + 5;
        (row, Some(place))
    });
    let laid = laid.collect();
    files.iter().for_each(|file| file.sync_data().unwrap());
    disk.sync_dir("").unwrap();
    disk.sync_dir("log").unwrap();
    laid
}

fn write(disk: &FaultyDisk, rows: Vec<(Row, Option<PinnedBatch>)>) -> io::Result<SortedFileMeta> {
    write_index(disk, ID, &BTreeSet::from(SEGMENTS), rows.into_iter().map(Ok))
}

fn written(rows: Vec<Row>) -> (FaultyDisk, SortedFileMeta) {
    let disk = FaultyDisk::new();
    let rows = lay_out(&disk, rows);
    let meta = write(&disk, rows).unwrap();
    // The log deletes its segments.
    SEGMENTS.iter().for_each(|number| disk.remove(&segment(*number)).unwrap());
    disk.sync_dir("log").unwrap();
    (disk, meta)
}

/// The rows of a small file.
fn few() -> Vec<Row> {
    (0..7).map(|at| row(1, 0, at, 1, 30)).collect()
}

fn names(disk: &FaultyDisk) -> Vec<String> {
    let sorted = disk.files().into_iter().map(|(path, _)| path).filter(|path| path.starts_with("sorted/"));
    sorted.collect()
}

#[test]
fn an_index_reads_like_the_complete_file() {
    let whole = FaultyDisk::new();
    let expected = write_sorted(&whole, ID, rows().into_iter().map(Ok)).unwrap();
    let (disk, meta) = written(rows());
    assert_eq!(meta, expected);
    let file = SortedFile::open(&disk, meta).unwrap();
    assert_eq!(all(&file).unwrap(), rows());
    for row in rows() {
        let found = file.range(row.topic, row.partition, row.base_offset..row.end_offset()).next();
        assert_eq!(found.unwrap().unwrap(), row);
    }
}

#[test]
fn pinned_segments_are_listed_and_removed_with_the_file() {
    let (disk, meta) = written(rows());
    let bytes = |file: usize| -> u64 {
        let there = rows().into_iter().enumerate().filter(|(at, _)| at % 3 == file + 1);
        there.map(|(_, row)| row.batch.len() as u64).sum()
    };
    let expected: Vec<_> =
        (0..2).map(|file| PinnedSegment { number: SEGMENTS[file], bytes: bytes(file) }).collect();
    assert_eq!(pinned_segments(&disk, ID).unwrap(), expected);
    assert_eq!(list_pinned_segments(&disk).unwrap(), [(ID, expected)].into());
    assert_eq!(names(&disk), [pin(ID, 7), pin(ID, 9), index()]);
    let open = SortedFile::open(&disk, meta).unwrap();
    assert_eq!(open.open_files(), 3);
    remove_sorted(&disk, ID).unwrap();
    assert_eq!(disk.files(), []);
    // Open files stay readable.
    assert_eq!(all(&open).unwrap(), rows());
    remove_sorted(&disk, ID).unwrap();
    assert_eq!(list_pinned_segments(&disk).unwrap(), [].into());
}

#[test]
fn every_bit_flip_is_detected_when_read() {
    let (disk, meta) = written(few());
    for (path, bytes) in disk.files() {
        let mut undetected = 0;
        for byte in 0..bytes {
            let copy = disk.fork();
            copy.flip_bit(&path, byte, (byte % 8) as u8);
            let read = SortedFile::open(&copy, meta).and_then(|file| all(&file));
            undetected += u64::from(read.is_ok());
        }
        // A segment also holds data between the batches that the sorted file does not need.
        let segments = pinned_segments(&disk, ID).unwrap();
        let segment = segments.iter().find(|segment| path == pin(ID, segment.number));
        assert_eq!(undetected, segment.map_or(0, |segment| bytes - segment.bytes), "{path}");
    }
}

#[test]
fn another_version_is_refused() {
    let (disk, meta) = written(few());
    let file = disk.open(&index()).unwrap();
    let at = file.len().unwrap() - 32;
    let mut covered = vec![0; 32 + 36];
    file.read_exact_at(&mut covered, at + 16 - 32 - 32).unwrap();
    covered[64] = 9;
    file.write_at(&covered[64..68], at + 16).unwrap();
    file.write_at(&crc32c::crc32c(&covered).to_le_bytes(), at + 20).unwrap();
    let refused = SortedFile::open(&disk, meta).unwrap_err();
    assert!(matches!(refused, SortedError::Version { found: 9, .. }), "{refused}");
}

#[test]
fn index_is_complete_or_missing_after_every_crash() {
    for limit in 0..16 {
        for seed in 0..10 {
            let disk = FaultyDisk::new();
            let rows = lay_out(&disk, few());
            disk.set_operation_limit(Some(limit));
            let meta = write(&disk, rows.clone());
            disk.crash(seed);
            let orphans = list_orphans(&disk, &BTreeSet::new()).unwrap();
            if let Ok(meta) = meta {
                assert_eq!(orphans, [ID]);
                assert_eq!(all(&SortedFile::open(&disk, meta).unwrap()).unwrap(), few());
            }
            orphans.iter().for_each(|id| remove_sorted(&disk, *id).unwrap());
            assert_eq!(names(&disk), Vec::<String>::new(), "operation {limit}, seed {seed}");
            write(&disk, rows).unwrap();
        }
    }
}

#[test]
fn rows_in_missing_segments_are_refused_without_leaving_a_file() {
    let disk = FaultyDisk::new();
    let rows = lay_out(&disk, few());
    let absent = BTreeSet::from([7, 8, 9]);
    let refused = write_index(&disk, ID, &absent, rows.clone().into_iter().map(Ok)).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::NotFound);
    let refused = write_index(&disk, ID, &BTreeSet::from([7]), rows.into_iter().map(Ok)).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::InvalidInput);
    assert_eq!(names(&disk), Vec::<String>::new());
}

#[test]
fn random_bytes_never_panic() {
    let (disk, meta) = written(rows());
    let bytes = disk.open(&index()).unwrap().len().unwrap();
    let mut rng = Rng::new(9);
    for _ in 0..400 {
        let copy = disk.fork();
        let file = copy.open(&index()).unwrap();
        let junk: Vec<u8> = (0..rng.below(40)).map(|_| rng.below(256) as u8).collect();
        let near_end = bytes - 40 - rng.below(200);
        file.write_at(&junk, if rng.below(2) == 0 { rng.below(bytes - 40) } else { near_end }).unwrap();
        if let Ok(file) = SortedFile::open(&copy, meta) {
            let _ = file.rows().count();
        }
    }
}
