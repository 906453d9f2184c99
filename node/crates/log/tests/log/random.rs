//! Random operations with crashes, over hundreds of seeds.

use hcube_core::ids::ShardId;
use hcube_core::rng::Rng;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Log, Op, WriteError};

use crate::model::{self, Model, State, flush, open, random_op};

const SEEDS: u64 = 600;
const STEPS: u64 = 120;

/// Flushes all shards that pin old segments.
fn flush_of_pressure(log: &Log<FaultyDisk>, state: &State) -> Vec<Op> {
    let last = |id: &ShardId| {
        let existing = &state.shards[id];
        let last = existing.entries.last().map_or(existing.base.index, |entry| entry.index);
        flush(id.0, existing.replica.0, last)
    };
    log.pressure().iter().map(last).collect()
}

/// Executes one step. An error is only expected after the operation limit.
fn step(log: &mut Log<FaultyDisk>, model: &mut Model, rng: &mut Rng) -> Result<(), WriteError> {
    match rng.below(12) {
        0..=5 => {
            let ops = random_op(&model.now, rng);
            model.write(&ops);
            log.write(&ops)?;
        }
        6..=8 => {
            log.sync()?;
            model.sync();
        }
        9 => {
            log.mark_idle()?;
            model.sync();
            log.set_write_heavy(rng.below(2) == 0);
        }
        _ => {
            let ops = flush_of_pressure(log, &model.now);
            model.write(&ops);
            log.write(&ops)?;
            log.reclaim()?;
            model.sync();
        }
    }
    Ok(())
}

/// Returns the number of crashes, segments and reused files.
fn run(seed: u64) -> (u64, usize, usize) {
    let mut rng = Rng::new(seed);
    let disk = FaultyDisk::new();
    let mut model = Model::default();
    let (mut log, state) = open(&disk);
    assert_eq!(state, model.now);
    let (mut crashes, mut reused, mut recycled) = (0, 0, 0_usize);
    for number in 0..STEPS {
        if rng.below(15) == 0 {
            disk.set_operation_limit(Some(rng.below(12)));
        }
        let waiting = model::recycled(&disk);
        reused += recycled.saturating_sub(waiting);
        recycled = waiting;
        let stopped = step(&mut log, &mut model, &mut rng).is_err() || rng.below(15) == 0;
        if stopped {
            crashes += 1;
            disk.crash(rng.below(u64::MAX));
            // The power may fail again while the log is opened.
            if rng.below(3) == 0 {
                disk.set_operation_limit(Some(rng.below(8)));
                let _ = Log::open(disk.clone(), crate::model::SMALL);
                disk.crash(rng.below(u64::MAX));
            }
            let (reopened, state) = open(&disk);
            assert_eq!(model::recycled(&disk), 0, "an open deletes recycled files");
            (log, recycled) = (reopened, 0);
            model.recover(state, &format!("seed {seed}, step {number}"));
        }
    }
    (crashes, log.stats().segments, reused)
}

#[test]
fn every_crash_leaves_a_prefix_with_all_synced_data() {
    let outcomes: Vec<_> = (0..SEEDS).map(run).collect();
    let crashes: u64 = outcomes.iter().map(|(crashes, ..)| crashes).sum();
    assert!(crashes > SEEDS * 5, "only {crashes} crashes");
    assert!(outcomes.iter().all(|(_, segments, _)| *segments < 30), "{outcomes:?}");
    let reused: usize = outcomes.iter().map(|(.., reused)| reused).sum();
    assert!(reused > 100, "only {reused} files were recycled");
}

#[test]
fn runs_are_deterministic() {
    assert_eq!(run(3), run(3));
}
