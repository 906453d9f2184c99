//! Recycled segment files, with old data behind the end of the log.

use hcube_core::ids::ShardId;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::disk::{Disk, File};
use hcube_log::{Certainty, Log, LogPosition};

use crate::model::{SMALL, append, create, flush, open, recycled};

const SEGMENT: u64 = SMALL.segment_bytes;
/// Number of entries written to recycled files.
const ENTRIES: u64 = 34;
/// Maximum number of recycled files.
const RECYCLED: usize = 8;

fn path(segment: u64) -> String {
    format!("log/{segment:020}.wal")
}

/// A log after a dozen segments were filled and reclaimed, with eight recycled files.
fn recycled_log() -> (FaultyDisk, Log<FaultyDisk>) {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), create(2, 21)]).unwrap();
    for index in 1..=60 {
        log.write(&[append(1, index..=index, 700)]).unwrap();
    }
    log.write(&[flush(1, 11, 60)]).unwrap();
    assert!(log.reclaim().unwrap() > 9);
    assert_eq!(recycled(&disk), RECYCLED);
    (disk, log)
}

/// An idle log that continued in recycled files, and the positions of its entries there, one per batch.
fn log_in_recycled_files() -> (FaultyDisk, Vec<LogPosition>) {
    let (disk, mut log) = recycled_log();
    let mut positions = Vec::new();
    for index in 1..=ENTRIES {
        positions.extend(log.write(&[append(2, index..=index, 300)]).unwrap());
        log.sync().unwrap();
    }
    log.mark_idle().unwrap();
    // The segment in use and the preallocated one come before the recycled ones.
    let newer = positions[0].segment + 2;
    positions.retain(|position| position.segment >= newer);
    assert!(positions.len() > 10);
    assert_eq!(positions.last().unwrap().segment, newer + 1, "the second recycled file is in use");
    (disk, positions)
}

#[test]
fn recycled_files_are_not_zero_filled() {
    let (disk, mut log) = recycled_log();
    let before = disk.counters().written_bytes;
    for index in 1..=ENTRIES {
        log.write(&[append(2, index..=index, 300)]).unwrap();
    }
    assert!(recycled(&disk) < RECYCLED - 2);
    let written = disk.counters().written_bytes - before;
    assert!(written < ENTRIES * 400, "{written} bytes were written, as if a file had been zero-filled");
    log.sync().unwrap();
    let (log, state) = open(&disk);
    assert_eq!(state.shards[&ShardId(2)].entries.len() as u64, ENTRIES);
    drop(log);
    assert_eq!(open(&disk).1, state);
}

#[test]
fn unused_recycled_files_can_be_deleted() {
    let (disk, mut log) = recycled_log();
    let bytes = log.stats().bytes;
    log.delete_recycled().unwrap();
    assert_eq!(recycled(&disk), 0);
    assert_eq!(log.stats().bytes, bytes - RECYCLED as u64 * SEGMENT);
}

#[test]
fn every_bit_flip_in_a_recycled_file_is_damage() {
    let (disk, positions) = log_in_recycled_files();
    for position in positions {
        let frame = u64::from(position.offset) - 40..u64::from(position.offset + position.length);
        for byte in frame.step_by(7) {
            let copy = disk.fork();
            copy.flip_bit(&path(position.segment), byte, (byte % 8) as u8);
            let (_, recovery) = Log::open(copy, SMALL).unwrap();
            let damage = recovery.damage.unwrap_or_else(|| panic!("{position:?}, byte {byte}: unnoticed"));
            assert!(damage.concerns(ShardId(2)), "{position:?}, byte {byte}");
        }
    }
}

#[test]
fn bit_flips_in_old_data_are_harmless() {
    let (disk, positions) = log_in_recycled_files();
    let last = positions.last().unwrap();
    let end_of = |segment| {
        let last = positions.iter().rfind(|position| position.segment == segment).unwrap();
        (u64::from(last.offset + last.length)).next_multiple_of(8)
    };
    // Old data begins behind the idle frame. In the segment before, it begins behind the zeros that mark the end of
    // the frames.
    for segment in [last.segment, last.segment - 1] {
        let end = end_of(segment) + 40;
        assert!(end < SEGMENT - 40, "nothing is left of segment {segment}");
        for byte in (end..SEGMENT).step_by(3) {
            let copy = disk.fork();
            copy.flip_bit(&path(segment), byte, (byte % 8) as u8);
            let (log, recovery) = Log::open(copy.clone(), SMALL).unwrap();
            drop(log);
            let harmful =
                |damage: &hcube_log::Damage| damage.unseen != Certainty::Exact || damage.concerns(ShardId(2));
            assert!(!recovery.damage.as_ref().is_some_and(harmful), "segment {segment}, byte {byte}");
            assert_eq!(recovery.shards[&ShardId(2)].entries.len() as u64, ENTRIES);
            assert_eq!(recovery.torn_bytes, 0);
        }
    }
}

#[test]
fn bit_flips_in_the_header_of_an_unused_recycled_file_are_harmless() {
    let (disk, mut log) = recycled_log();
    let mut index = 0;
    while recycled(&disk) == RECYCLED {
        index += 1;
        log.write(&[append(2, index..=index, 300)]).unwrap();
    }
    log.mark_idle().unwrap();
    let newest =
        disk.files().into_iter().filter(|(path, _)| path.ends_with(".wal")).map(|(path, _)| path).max();
    let newest = newest.unwrap();
    for byte in 0..64 {
        let copy = disk.fork();
        copy.flip_bit(&newest, byte, (byte % 8) as u8);
        let (_, recovery) = Log::open(copy, SMALL).unwrap();
        let harms =
            |damage: hcube_log::Damage| damage.unseen != Certainty::Exact || damage.concerns(ShardId(2));
        assert!(!recovery.damage.is_some_and(harms), "byte {byte} of {newest}");
        assert_eq!(recovery.shards[&ShardId(2)].entries.len() as u64, index);
    }
}

#[test]
fn a_torn_batch_in_a_recycled_file_is_truncated_completely() {
    for seed in 0..60 {
        let (disk, mut log) = recycled_log();
        log.sync().unwrap();
        for index in 1..=ENTRIES / 2 {
            log.write(&[append(2, index..=index, 300)]).unwrap();
        }
        log.sync().unwrap();
        log.write(&[append(2, ENTRIES / 2 + 1..=ENTRIES, 310)]).unwrap();
        disk.crash(seed);
        let (log, first) = Log::open(disk.clone(), SMALL).unwrap();
        drop(log);
        assert_eq!(first.damage, None, "seed {seed}");
        assert!(first.shards[&ShardId(2)].entries.len() as u64 >= ENTRIES / 2, "seed {seed}");
        let (mut log, again) = Log::open(disk.clone(), SMALL).unwrap();
        assert_eq!((&again.shards, again.torn_bytes), (&first.shards, 0), "seed {seed}");
        // The next frames have other lengths and must never run into a frame of the torn batch.
        let last = again.shards[&ShardId(2)].entries.len() as u64;
        log.write(&[append(2, last + 1..=last + 1, 10)]).unwrap();
        log.sync().unwrap();
        assert_eq!(open(&disk).1.shards[&ShardId(2)].entries.len() as u64, last + 1, "seed {seed}");
    }
}

#[test]
fn files_are_not_recycled_on_a_nearly_full_disk() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    log.write(&[append(1, 1..=20, 700)]).unwrap();
    let used: u64 = disk.files().iter().map(|(_, bytes)| bytes).sum();
    disk.set_capacity(Some(used + 6 * SEGMENT));
    log.write(&[flush(1, 11, 20)]).unwrap();
    assert!(log.reclaim().unwrap() > 2);
    // Each deleted file frees space, until there is enough to recycle the next one.
    let before = recycled(&disk);
    assert!(before < RECYCLED, "{before}");
    let used: u64 = disk.files().iter().map(|(_, bytes)| bytes).sum();
    disk.set_capacity(Some(used + SEGMENT / 2));
    log.write(&[append(1, 21..=24, 700)]).unwrap();
    log.write(&[append(1, 25..=28, 700)]).unwrap();
    assert!(log.is_full());
    log.sync().unwrap();
    assert!(disk.exists("log").unwrap());
    assert_eq!(open(&disk).1.shards[&ShardId(1)].entries.len(), 8);
}

#[test]
fn a_pinned_segment_is_not_recycled() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), create(2, 21)]).unwrap();
    let positions = log.write(&[append(1, 1..=20, 700)]).unwrap();
    disk.create_dir_all("sorted").unwrap();
    disk.link(&path(2), "sorted/pinned").unwrap();
    let read = || {
        let mut bytes = vec![0; SEGMENT as usize];
        disk.open("sorted/pinned").unwrap().read_exact_at(&mut bytes, 0).unwrap();
        bytes
    };
    let before = read();
    log.write(&[flush(1, 11, 20)]).unwrap();
    let reclaimed = log.reclaim().unwrap();
    assert!(reclaimed >= 3 && positions.iter().any(|position| position.segment == 2));
    assert_eq!(recycled(&disk), reclaimed - 1);
    // Pin a recycled file before the log reuses it.
    let waiting = disk.files().into_iter().find(|(path, _)| path.ends_with("-recycled.tmp"));
    let (waiting, _) = waiting.unwrap();
    disk.link(&waiting, "sorted/late").unwrap();
    for index in 1..=3 * ENTRIES {
        log.write(&[append(2, index..=index, 300)]).unwrap();
    }
    assert!(read() == before);
    assert_eq!(recycled(&disk), 1);
    assert!(disk.exists(&waiting).unwrap());
}
