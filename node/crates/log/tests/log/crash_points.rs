//! Crashes at every single disk operation.

use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Log, Op, WriteError};

use crate::model::{Model, SMALL, append, create, flush, open, vote};

/// Writes, flushes and reclaims. The model tracks all states that may be recovered.
fn script(log: &mut Log<FaultyDisk>, model: &mut Model) -> Result<(), WriteError> {
    let destroyed = Op::Destroy { shard: ShardId(3), replica: ReplicaId(31) };
    let mut batches: Vec<Vec<Op>> = vec![
        vec![create(1, 11), create(2, 21), create(3, 31), vote(2, 7, 3)],
        vec![append(1, 1..=6, 500), vote(1, 1, 2)],
        vec![append(2, 1..=3, 900), destroyed],
        vec![append(1, 7..=16, 700)],
        vec![append(1, 12..=14, 100), create(3, 32)],
        vec![flush(1, 11, 13), flush(2, 21, 3)],
    ];
    batches.push(vec![append(3, 1..=4, 1500), append(1, 15..=15, 10)]);
    batches.push(vec![flush(3, 32, 4), flush(1, 11, 14)]);
    for ops in &batches {
        model.write(ops);
        log.write(ops)?;
        log.sync()?;
        model.sync();
        log.reclaim()?;
    }
    log.mark_idle()?;
    Ok(())
}

#[test]
fn crash_at_every_disk_operation_loses_nothing_synced() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    let before = disk.counters().operations;
    script(&mut log, &mut Model::default()).unwrap();
    let operations = disk.counters().operations - before;
    assert!(log.stats().segments <= 5, "{:?}", log.stats());
    assert!(operations > 50, "only {operations} operations");
    for limit in 0..operations {
        for seed in 0..6 {
            let disk = FaultyDisk::new();
            let (mut log, _) = open(&disk);
            let mut model = Model::default();
            disk.set_operation_limit(Some(limit));
            assert!(script(&mut log, &mut model).is_err());
            disk.crash(seed);
            let (_, state) = open(&disk);
            model.recover(state, &format!("operation {limit}, seed {seed}"));
        }
    }
}

#[test]
fn every_call_fails_after_a_failed_sync() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11)]).unwrap();
    disk.fail_next_sync();
    assert!(log.sync().is_err());
    assert!(log.sync().is_err());
    assert!(matches!(log.write(&[vote(1, 1, 1)]), Err(WriteError::Poisoned)));
    assert!(matches!(log.mark_idle(), Err(WriteError::Poisoned)));
    assert!(log.reclaim().is_err());
}

#[test]
fn data_in_the_page_cache_is_made_durable_on_open() {
    let disk = FaultyDisk::new();
    let (mut log, _) = open(&disk);
    log.write(&[create(1, 11), append(1, 1..=2, 700)]).unwrap();
    // Only the process dies: the data is in the page cache, but not on the disk.
    drop(log);
    let (_, state) = open(&disk);
    assert_eq!(state.shards[&ShardId(1)].entries.len(), 2);
    for seed in 0..20 {
        let copy = FaultyDisk::new();
        let (mut log, _) = open(&copy);
        log.write(&[create(1, 11), append(1, 1..=2, 700)]).unwrap();
        drop(log);
        let (_, state) = open(&copy);
        copy.crash(seed);
        assert_eq!(open(&copy).1, state);
    }
}

#[test]
fn torn_tail_is_truncated_completely() {
    for seed in 0..60 {
        let disk = FaultyDisk::new();
        let (mut log, _) = open(&disk);
        log.write(&[create(1, 11)]).unwrap();
        log.sync().unwrap();
        log.write(&[append(1, 1..=10, 650)]).unwrap();
        disk.crash(seed);
        let (log, recovery) = Log::open(disk.clone(), SMALL).unwrap();
        drop(log);
        let (_, again) = Log::open(disk.clone(), SMALL).unwrap();
        assert_eq!(again.shards, recovery.shards);
        assert_eq!(again.torn_bytes, 0, "seed {seed}");
    }
}
