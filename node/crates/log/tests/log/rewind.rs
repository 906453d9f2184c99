//! What the log keeps for the repair of replicas: the ends of the shards, resets, and the note.

use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::disk::faulty::{FaultyDisk, FileInjury};
use hcube_log::{Base, Certainty, HardState, Log, Op, Recovery};

use crate::model::{SMALL, append, create, flush, open, vote};

fn reopen(disk: &FaultyDisk) -> Recovery {
    Log::open(disk.clone(), SMALL).unwrap().1
}

#[test]
fn a_gap_concerns_only_the_shard_that_had_frames_in_it() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), create(2, 21), vote(1, 1, 1), vote(2, 1, 1), append(2, 1..=2, 10)]).unwrap();
    let lost = log.write(&[append(1, 1..=4, 100)]).unwrap()[1];
    log.mark_idle().unwrap();
    log.mark_end();
    drop(log);
    let start = lost.offset as usize;
    disk.injure(&format!("log/{:020}.wal", lost.segment), &FileInjury::Zeros(start - 40..start + 200));

    let damage = reopen(&disk).damage.unwrap();
    assert_eq!(damage.shards.keys().collect::<Vec<_>>(), [&ShardId(1)]);
    let salvage = &damage.shards[&ShardId(1)];
    assert_eq!((salvage.certainty, salvage.last.1), (Certainty::Exact, 4));
}

#[test]
fn a_reset_leaves_an_untrusted_replica_without_entries() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), vote(1, 7, 1), append(1, 1..=4, 100), flush(1, 11, 2)]).unwrap();
    log.write(&[Op::Reset { shard: ShardId(1), replica: ReplicaId(11), base: Base::default() }]).unwrap();
    log.sync().unwrap();
    drop(log);

    let found = &reopen(&disk).shards[&ShardId(1)];
    assert_eq!((found.base.index, found.entries.len()), (0, 0));
    assert_eq!(found.hard_state, HardState { term: 7, vote: HardState::UNTRUSTED, commit: 0 });
}

#[test]
fn the_last_note_outlives_its_segment() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), Op::Note("old".into()), Op::Note("new".into())]).unwrap();
    let mut reclaimed = 0;
    for index in 1..40 {
        log.write(&[append(1, index..=index, 700), flush(1, 11, index)]).unwrap();
        reclaimed += log.reclaim().unwrap();
    }
    drop(log);

    assert!(reclaimed > 0);
    assert_eq!(reopen(&disk).note, Some("new".into()));
}
