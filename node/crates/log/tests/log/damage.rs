//! Damage is reported with the shards that may have lost something.

use hcube_core::ids::{Incarnation, ReplicaId, ShardId};
use hcube_core::rng::Rng;
use hcube_log::disk::faulty::{FaultyDisk, FileInjury};
use hcube_log::disk::{Disk, File};
use hcube_log::identity::DiskIdentity;
use hcube_log::{Certainty, HardState, Log, Op, OpenError, Recovery};

use crate::model::{Model, SMALL, State, append, create, flush, open, vote};

const SEGMENT: u64 = SMALL.segment_bytes;

/// An idle log with two full segments and a partial one, with small batches of three shards.
fn recorded() -> (FaultyDisk, Model) {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    let mut model = Model::default();
    let mut write = |ops: &[Op]| {
        model.write(ops);
        log.write(ops).unwrap();
        log.sync().unwrap();
    };
    write(&[create(1, 11), create(2, 21), create(3, 31)]);
    for at in 0..6 {
        let first = at * 2 + 1;
        write(&[append(1, first..=first + 1, 350), vote(2, at, 2)]);
        write(&[append(2, first..=first + 1, 60), vote(1, at, 1)]);
        write(&[append(3, at + 1..=at + 1, 100)]);
    }
    write(&[Op::Destroy { shard: ShardId(3), replica: ReplicaId(31) }, flush(2, 21, 3)]);
    assert!(log.mark_idle().unwrap());
    assert!(!log.mark_idle().unwrap());
    (disk, model)
}

fn bytes_of(disk: &FaultyDisk, path: &str) -> Vec<u8> {
    let file = disk.open(path).unwrap();
    let mut raw = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut raw, 0).unwrap();
    raw
}

fn path(segment: u64) -> String {
    format!("log/{segment:020}.wal")
}

fn open_damaged(disk: &FaultyDisk) -> (Log<FaultyDisk>, Recovery) {
    Log::open(disk.clone(), SMALL).unwrap()
}

/// The end of the frames in a segment.
fn end(disk: &FaultyDisk, segment: u64) -> u64 {
    let last = bytes_of(disk, &path(segment)).iter().rposition(|byte| *byte != 0).unwrap() as u64;
    (last + 1).next_multiple_of(8)
}

#[test]
fn every_bit_flip_before_the_idle_frame_is_reported_for_the_affected_shard() {
    let (disk, model) = recorded();
    let (mut named, mut all, mut harmless) = (0, 0, 0);
    for segment in 1..=3 {
        // The last frame of the log is the idle frame, which holds no data.
        let end = if segment == 3 { end(&disk, 3) - 40 } else { end(&disk, segment) };
        assert!(end > 200, "segment {segment} has only {end} bytes");
        for byte in (0..end).step_by(3) {
            let copy = disk.fork();
            copy.flip_bit(&path(segment), byte, (byte % 8) as u8);
            let recovery = match Log::open(copy.clone(), SMALL) {
                Ok((log, recovery)) => {
                    check(&log, &recovery, &model.now, segment, byte);
                    recovery
                }
                Err(error) => panic!("segment {segment}, byte {byte}: {error}"),
            };
            // Damage to a shard that was destroyed later is ignored.
            let Some(damage) = recovery.damage else { continue };
            match damage.shards.len() {
                _ if damage.unseen != Certainty::Exact => all += 1,
                0 => harmless += 1,
                shards => {
                    assert_eq!(shards, 1);
                    named += 1;
                }
            }
        }
    }
    assert!(named > all && all > 0 && harmless > 0, "named {named}, all {all}, harmless {harmless}");
}

/// Asserts that unaffected shards are complete.
fn check(log: &Log<FaultyDisk>, recovery: &Recovery, model: &State, segment: u64, byte: u64) {
    assert_eq!(recovery.torn_bytes, 0, "segment {segment}, byte {byte}");
    let found = State::of(log, recovery);
    let Some(damage) = recovery.damage.as_ref() else {
        assert_eq!(found, *model, "segment {segment}, byte {byte} is not detected");
        return;
    };
    // A damaged first frame is detected at the end of the previous segment.
    assert!(damage.positions.iter().all(|position| (segment - 1..=segment).contains(&position.segment)));
    for (id, shard) in &model.shards {
        let Some(salvage) = damage.shards.get(id) else {
            // Without its last base, a shard has the earlier one and more entries.
            let trusted = &found.shards[id];
            assert_eq!(trusted.hard_state, shard.hard_state, "segment {segment}, byte {byte}");
            assert!(trusted.entries.ends_with(&shard.entries), "segment {segment}, byte {byte}");
            continue;
        };
        if salvage.certainty == Certainty::Exact {
            assert!(
                salvage.term >= shard.hard_state.term && salvage.last.1 >= 12,
                "segment {segment}, byte {byte}"
            );
        }
    }
}

#[test]
fn bit_flip_in_the_last_batch_looks_like_a_torn_tail_until_the_log_was_idle() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), append(1, 1..=2, 100)]).unwrap();
    log.sync().unwrap();
    let positions = log.write(&[append(1, 3..=4, 100)]).unwrap();
    log.sync().unwrap();
    let last = positions[1];
    let flip = |disk: &FaultyDisk| disk.flip_bit(&path(last.segment), u64::from(last.offset) + 7, 3);
    let copy = disk.fork();
    flip(&copy);
    let (_, recovery) = Log::open(copy, SMALL).unwrap();
    assert_eq!(recovery.damage, None);
    assert_eq!(recovery.shards[&ShardId(1)].entries.len(), 3);
    assert!(recovery.torn_bytes > 100);
    assert!(log.mark_idle().unwrap());
    flip(&disk);
    let (_, recovery) = Log::open(disk, SMALL).unwrap();
    assert!(recovery.damage.unwrap().concerns(ShardId(1)));
}

#[test]
fn a_damaged_shard_keeps_its_later_entries_until_it_is_trusted_again() {
    let (disk, _) = recorded();
    let shard = ShardId(1);
    let position = open_damaged(&disk.fork()).1.shards[&shard].entries[0].position;
    disk.flip_bit(&path(position.segment), position.offset.into(), 0);
    for _ in 0..2 {
        let (mut log, recovery) = open_damaged(&disk);
        let damage = recovery.damage.unwrap();
        assert!(damage.shards.keys().eq([&shard]));
        let salvage = &damage.shards[&shard];
        assert_eq!((salvage.certainty, salvage.last.1), (Certainty::Exact, 12));
        assert!((2..=12).all(|index| salvage.spare.contains_key(&index)));
        assert_eq!(log.reader().find_damage(&mut || true), Some(position.segment));
        let hard_state = recovery.shards[&shard].hard_state;
        assert_eq!(hard_state.vote, HardState::UNTRUSTED);
        log.write(&[Op::HardState { shard, hard_state }, append(1, 1..=1, 5), flush(2, 21, 12)]).unwrap();
        assert_eq!(log.reclaim().unwrap(), 0);
    }
    let (mut log, _) = open_damaged(&disk);
    log.write(&[append(1, 1..=13, 5), vote(1, 9, 1)]).unwrap();
    log.sync().unwrap();
    assert!(!open_damaged(&disk.fork()).1.damage.unwrap().concerns(shard));
    assert!(log.reclaim().unwrap() > 0);
    assert_eq!(log.reader().find_damage(&mut || true), None);
    assert_eq!(open(&disk).1.shards[&shard].entries.len(), 13);
}

#[test]
fn the_end_mark_shows_that_the_end_is_lost() {
    for injury in [
        FileInjury::Missing,
        FileInjury::Truncated(0),
        FileInjury::Truncated(300),
        FileInjury::Zeros(64..4096),
        FileInjury::ReadError(100),
    ] {
        let (disk, _) = recorded();
        open(&disk).0.mark_end();
        // It would show which shards had nothing there.
        disk.injure("log/shards-0", &FileInjury::Missing);
        disk.injure(&path(3), &injury);
        for _ in 0..2 {
            let (mut log, recovery) = open_damaged(&disk);
            let shard = ShardId(1);
            assert_eq!(recovery.damage.unwrap().shards[&shard].certainty, Certainty::Unknown, "{injury:?}");
            log.write(&[Op::HardState { shard, hard_state: recovery.shards[&shard].hard_state }]).unwrap();
            log.sync().unwrap();
        }
    }
}

#[test]
fn missing_segment_is_damage() {
    for segment in 1..=2 {
        let (disk, _) = recorded();
        disk.remove(&path(segment)).unwrap();
        let (_, recovery) = open_damaged(&disk);
        assert_eq!(recovery.damage.unwrap().unseen, Certainty::Unknown, "segment {segment}");
        let (_, recovery) = open_damaged(&disk);
        assert_eq!(recovery.damage.unwrap().unseen, Certainty::Unknown, "segment {segment} again");
    }
}

#[test]
fn log_continues_after_a_damaged_end() {
    let (disk, _) = recorded();
    // Damage the header of the last segment and all its frames. Without the header it would look like a torn tail.
    for byte in [20, 64] {
        disk.flip_bit(&path(3), byte, 1);
    }
    for byte in (64..SEGMENT).step_by(4) {
        disk.flip_bit(&path(3), byte, 2);
    }
    let (mut log, recovery) = open_damaged(&disk);
    assert_eq!(recovery.damage.unwrap().unseen, Certainty::Unknown);
    for (shard, replica) in [(1, 11), (2, 21), (3, 31)] {
        log.write(&[Op::Destroy { shard: ShardId(shard), replica: ReplicaId(replica) }]).unwrap();
    }
    log.write(&[create(1, 12), append(1, 1..=2, 50), vote(1, 1, 1)]).unwrap();
    log.sync().unwrap();
    let (_, recovery) = open_damaged(&disk);
    assert_eq!(recovery.damage.unwrap().unseen, Certainty::Unknown);
    assert_eq!(recovery.shards[&ShardId(1)].entries.len(), 2);
}

#[test]
fn log_of_another_incarnation_is_refused() {
    let disk = FaultyDisk::new();
    DiskIdentity { incarnation: Incarnation(5), member: None }.store(&disk).unwrap();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    log.sync().unwrap();
    open(&disk);
    DiskIdentity { incarnation: Incarnation(6), member: None }.store(&disk).unwrap();
    assert!(matches!(Log::open(disk.clone(), SMALL), Err(OpenError::Foreign { segment: 1 })));
    disk.remove("identity").unwrap();
    assert!(matches!(Log::open(disk, SMALL), Err(OpenError::Foreign { segment: 1 })));
}

#[test]
fn random_bytes_on_the_disk_never_panic() {
    let (disk, _) = recorded();
    let mut rng = Rng::new(1);
    for _ in 0..150 {
        let copy = disk.fork();
        for _ in 0..=rng.below(40) {
            let (segment, byte) = (1 + rng.below(3), rng.below(SEGMENT));
            let file = copy.open(&path(segment)).unwrap();
            let junk: Vec<u8> = (0..rng.below(64)).map(|_| rng.below(256) as u8).collect();
            file.write_at(&junk, byte).unwrap();
        }
        let _ = Log::open(copy, SMALL);
    }
}

#[test]
fn bit_flip_in_a_blank_segment_is_harmless() {
    for byte in (0..SEGMENT).step_by(5) {
        let disk = FaultyDisk::new();
        drop(open(&disk));
        disk.flip_bit(&path(1 + byte % 2), byte, 6);
        let (mut log, recovery) = open_damaged(&disk);
        assert!(recovery.shards.is_empty());
        log.write(&[create(1, 11), append(1, 1..=9, 700)]).unwrap();
        log.sync().unwrap();
        for _ in 0..2 {
            let (_, recovery) = open_damaged(&disk);
            assert_eq!(recovery.shards[&ShardId(1)].entries.len(), 9, "byte {byte}");
            assert!(recovery.damage.is_none_or(|damage| !damage.concerns(ShardId(1))), "byte {byte}");
        }
    }
}

#[test]
fn bit_flip_in_the_frame_crc_of_an_empty_entry_is_harmless() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    let positions = log.write(&[create(1, 11), append(1, 1..=1, 0), append(1, 2..=2, 50)]).unwrap();
    assert!(log.mark_idle().unwrap());
    let empty = positions[0];
    // The last four bytes of the frame header are the frame CRC.
    for byte in 1..=4 {
        let copy = disk.fork();
        copy.flip_bit(&path(empty.segment), u64::from(empty.offset) - byte, 2);
        let (log, recovery) = open_damaged(&copy);
        assert!(recovery.damage.is_none_or(|damage| !damage.concerns(ShardId(1))), "byte {byte}");
        assert_eq!(recovery.shards[&ShardId(1)].entries.len(), 2, "byte {byte}");
        assert!(log.reader().read(empty).unwrap().is_empty(), "byte {byte}");
    }
}
