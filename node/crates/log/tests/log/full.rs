//! Full disks and preallocated segments.

use hcube_core::ids::ShardId;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Log, WriteError};

use crate::model::{SMALL, append, create, flush, open, recycled, vote};

const SEGMENT: u64 = SMALL.segment_bytes;

#[test]
fn full_disk_still_accepts_votes_and_recovers_with_reclaim() {
    let disk = FaultyDisk::new();
    disk.set_capacity(Some(6 * SEGMENT));
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    let mut index = 0;
    while !log.is_full() {
        index += 1;
        log.write(&[append(1, index..=index, 400)]).unwrap();
        log.sync().unwrap();
        assert!(index < 100);
    }
    assert!(log.stats().bytes <= 5 * SEGMENT, "one segment's space is left to the sorted files");
    // Votes still work.
    for term in 0..10 {
        log.write(&[vote(1, term, 1)]).unwrap();
        log.sync().unwrap();
    }
    log.write(&[flush(1, 11, index)]).unwrap();
    assert!(log.reclaim().unwrap() > 0);
    assert!(log.preallocate_segment().unwrap());
    assert!(!log.is_full());
    let state = open(&disk).1;
    assert_eq!(state.shards[&ShardId(1)].base.index, index);
    assert_eq!(state.shards[&ShardId(1)].hard_state.term, 9);
}

#[test]
fn write_on_a_full_disk_is_refused_as_a_whole() {
    let disk = FaultyDisk::new();
    disk.set_capacity(Some(2 * SEGMENT));
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    let mut index = 0;
    let refused = loop {
        match log.write(&[append(1, index + 1..=index + 2, 500)]) {
            Ok(_) => index += 2,
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, WriteError::Full));
    assert!(log.is_full());
    log.write(&[vote(1, 3, 1)]).unwrap();
    log.sync().unwrap();
    let (mut log, state) = open(&disk);
    assert!(log.is_full(), "a log can be opened on a full disk");
    assert_eq!(state.shards[&ShardId(1)].entries.len() as u64, index);
    log.write(&[vote(1, 4, 1)]).unwrap();
    log.sync().unwrap();
}

#[test]
fn preallocated_segment_is_used_unless_it_comes_too_late() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    assert!(log.begin_preallocation().is_none(), "there is a spare segment");
    // The write continues in the preallocated segment and ends in its first half.
    let end = log.written_bytes();
    log.write(&[append(1, 1..=6, 700)]).unwrap();
    assert!(
        (end + 6 * 700..end + 2 * SEGMENT).contains(&log.written_bytes()),
        "{end} became {}",
        log.written_bytes()
    );
    let job = log.begin_preallocation().unwrap();
    assert!(log.begin_preallocation().is_none(), "a preallocation is in progress");
    let run = || {
        let mut throttled_bytes = 0;
        let segment = job.run(|bytes| {
            throttled_bytes += bytes;
            Ok(())
        });
        (segment, throttled_bytes)
    };
    let (segment, throttled_bytes) = std::thread::spawn(run).join().unwrap();
    assert!((SEGMENT - 100..=SEGMENT).contains(&throttled_bytes), "{throttled_bytes} bytes were throttled");
    log.finish_preallocation(segment).unwrap();
    assert_eq!(log.stats().segments, 3);
    log.write(&[append(1, 7..=11, 700)]).unwrap();
    let late = log.begin_preallocation().unwrap().run(|_| Ok(()));
    log.write(&[append(1, 12..=20, 700)]).unwrap();
    log.finish_preallocation(late).unwrap();
    log.sync().unwrap();
    assert_eq!(open(&disk).1.shards[&ShardId(1)].entries.len(), 20);
    assert!(disk.files().iter().all(|(path, _)| path.ends_with(".wal")), "{:?}", disk.files());
}

#[test]
fn late_preallocation_is_recycled_for_the_next_segment() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    log.write(&[append(1, 1..=6, 700)]).unwrap();
    let job = log.begin_preallocation().unwrap();
    log.write(&[append(1, 7..=11, 700)]).unwrap();
    assert_eq!(log.stats().segments, 3);
    log.finish_preallocation(job.run(|_| Ok(()))).unwrap();
    let before = disk.counters().written_bytes;
    let next = log.begin_preallocation().unwrap().run(|_| Ok(()));
    assert!(disk.counters().written_bytes - before < 200, "the file was zero-filled before");
    log.finish_preallocation(next).unwrap();
    assert_eq!(log.stats().segments, 4);
    log.write(&[append(1, 12..=14, 700)]).unwrap();
    log.sync().unwrap();
    assert_eq!(open(&disk).1.shards[&ShardId(1)].entries.len(), 14);
}

#[test]
fn cancelled_preallocation_leaves_no_file_and_can_be_retried() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), append(1, 1..=6, 700)]).unwrap();
    let before = disk.files();
    let cancelled = log.begin_preallocation().unwrap().run(|_| Err(std::io::ErrorKind::Interrupted.into()));
    assert_eq!(disk.files(), before);
    assert!(log.finish_preallocation(cancelled).is_err());
    assert!(log.preallocate_segment().unwrap());
}

#[test]
fn log_without_heavy_writes_switches_from_a_reserved_to_a_zero_filled_segment() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    log.write(&[append(1, 1..=6, 700)]).unwrap();
    let job = log.begin_preallocation().unwrap();
    // The third segment is reserved at once, and the preallocated one becomes the fourth.
    let reserved = log.write(&[append(1, 7..=11, 700)]).unwrap()[4].segment;
    assert_eq!(reserved, 3);
    log.finish_preallocation(job.run(|_| Ok(()))).unwrap();
    let segment_of = |log: &mut Log<FaultyDisk>, index: u64| {
        let position = log.write(&[append(1, index..=index, 10)]).unwrap()[0];
        log.sync().unwrap();
        position.segment
    };
    log.set_write_heavy(false);
    assert_eq!(segment_of(&mut log, 12), 3, "there is no zero-filled segment yet");
    log.preallocate_segment().unwrap();
    log.set_write_heavy(true);
    assert_eq!(segment_of(&mut log, 13), 3, "a write-heavy log does not switch");
    log.set_write_heavy(false);
    assert_eq!(segment_of(&mut log, 14), 4);
    log.set_write_heavy(false);
    assert_eq!(segment_of(&mut log, 15), 4);
    reopens_with(&disk, 15);
}

/// Leaves the log with six entries in two segments, and a reserved one ahead.
fn reserve_ahead(log: &mut Log<FaultyDisk>) {
    log.set_write_heavy(true);
    log.write(&[create(1, 11)]).unwrap();
    log.write(&[append(1, 1..=6, 700)]).unwrap();
    let job = log.begin_preallocation().unwrap();
    log.finish_preallocation(job.run(|_| panic!("zero-filled"))).unwrap();
}

/// Asserts the number of entries after an open, and after another one.
fn reopens_with(disk: &FaultyDisk, entries: usize) {
    let (log, state) = open(disk);
    assert_eq!(state.shards[&ShardId(1)].entries.len(), entries);
    drop(log);
    assert_eq!(open(disk).1, state);
}

#[test]
fn reserved_spare_segment_is_replaced_once_writes_are_light() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    reserve_ahead(&mut log);
    assert!(log.begin_preallocation().is_none(), "there is a spare segment");
    log.set_write_heavy(false);
    let job = log.begin_preallocation().unwrap();
    log.finish_preallocation(job.run(|_| Ok(()))).unwrap();
    assert!(log.begin_preallocation().is_none(), "there is a zero-filled spare segment");
    assert_eq!(log.stats().segments, 3);

    // The log reserves the next segment itself and uses it before the other one is zero-filled. That one becomes the
    // next.
    log.set_write_heavy(true);
    log.write(&[append(1, 7..=11, 700)]).unwrap();
    log.set_write_heavy(false);
    let late = log.begin_preallocation().unwrap();
    log.write(&[append(1, 12..=17, 700)]).unwrap();
    log.finish_preallocation(late.run(|_| Ok(()))).unwrap();
    let segments = log.stats().segments;
    log.set_write_heavy(true);
    let next = log.begin_preallocation().unwrap();
    log.finish_preallocation(next.run(|_| panic!("the file was zero-filled before"))).unwrap();
    assert_eq!((log.stats().segments, recycled(&disk)), (segments + 1, 0));
    log.sync().unwrap();
    reopens_with(&disk, 17);
}

#[test]
fn reserved_segment_is_not_replaced_on_a_full_disk() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    reserve_ahead(&mut log);
    let used: u64 = disk.files().iter().map(|(_, bytes)| bytes).sum();
    disk.set_capacity(Some(used));
    log.set_write_heavy(false);
    let job = log.begin_preallocation().unwrap();
    log.finish_preallocation(job.run(|_| Ok(()))).unwrap();
    assert!(!log.is_full() && log.begin_preallocation().is_none());
    log.write(&[append(1, 7..=11, 700)]).unwrap();
    log.sync().unwrap();
    assert_eq!(open(&disk).1.shards[&ShardId(1)].entries.len(), 11);
}

/// Leaves a log with a reserve on a disk without any free space. A quota is not visible in the free space.
fn fill(log: &mut Log<FaultyDisk>, disk: &FaultyDisk, is_quota: bool) -> u64 {
    assert!(log.allocate_reserve().unwrap());
    let used = disk.files().iter().map(|(_, bytes)| bytes).sum();
    if is_quota {
        disk.set_quota(used);
    } else {
        disk.set_capacity(Some(used));
    }
    let mut index = 0;
    while !log.is_full() {
        index += 1;
        log.write(&[append(1, index..=index, 400)]).unwrap();
        assert!(index < 100);
    }
    index
}

#[test]
fn publishes_in_flight_do_not_block_what_follows_them_on_a_full_disk() {
    for is_quota in [false, true] {
        let disk = FaultyDisk::new();
        let (mut log, _) = open(&disk);
        log.write(&[create(1, 11), create(2, 12)]).unwrap();
        let index = fill(&mut log, &disk, is_quota);
        // More than the rest of the active segment.
        log.write(&[append(1, index + 1..=index + 7, 400)]).unwrap();
        log.write(&[append(2, 1..=1, 30)]).unwrap();
        log.sync().unwrap();
        assert!(log.is_full());
        disk.crash(5);
        let (mut log, state) = open(&disk);
        assert_eq!(state.shards[&ShardId(1)].entries.len() as u64, index + 7);
        assert_eq!(state.shards[&ShardId(2)].entries.len(), 1);
        log.write(&[vote(2, 3, 1)]).unwrap();
    }
}

#[test]
fn writes_wait_for_space_on_a_copy_on_write_file_system() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    assert!(log.allocate_reserve().unwrap());
    let used = || disk.files().iter().map(|(_, bytes)| bytes).sum();
    disk.copy_on_write();
    disk.set_quota(used());
    log.write(&[append(1, 1..=1, 400)]).unwrap();
    assert!(log.is_full(), "the space of the reserve is for deletions");

    disk.set_quota(used());
    let refused = log.write(&[append(1, 2..=4, 100)]);
    assert!(matches!(refused, Err(WriteError::Full)), "{refused:?}");
    disk.set_capacity(None);
    log.write(&[append(1, 2..=2, 30)]).unwrap();
    log.sync().unwrap();
    assert_eq!(
        open(&disk).1.shards[&ShardId(1)].entries.len(),
        2,
        "the rest of the refused write is no entry"
    );
}

#[test]
fn reserve_survives_a_restart_and_returns_before_publishes_are_accepted() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    let index = fill(&mut log, &disk, false);
    log.sync().unwrap();
    let (mut log, _) = open(&disk);
    log.write(&[append(1, index + 1..=index + 7, 400)]).unwrap();
    log.sync().unwrap();
    assert!(!log.allocate_reserve().unwrap(), "it is in use, and there is no space for another one");
    let (mut log, state) = open(&disk);
    assert_eq!(state.shards[&ShardId(1)].entries.len() as u64, index + 7);
    let used: u64 = disk.files().iter().map(|(_, bytes)| bytes).sum();
    let mut allocate = |free_segments| {
        disk.set_capacity(Some(used + free_segments * SEGMENT));
        while let Some(job) = log.begin_allocation() {
            let files = disk.files();
            log.finish_preallocation(job.run(|_| Ok(()))).unwrap();
            if files == disk.files() {
                break;
            }
        }
        (log.is_full(), disk.files().iter().any(|(path, _)| path == "log/reserve.tmp"))
    };
    assert_eq!(allocate(1), (true, false), "this space is for the sorted files");
    assert_eq!(allocate(2), (true, true));
    assert_eq!(allocate(3), (false, true));
}
