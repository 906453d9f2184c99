//! Damage of any kind to any file, on a machine whose disk the others could do without.

use hcube_log::disk::faulty::{FaultyDisk, FileInjury};
use hcube_log::small_file::{self, METADATA_COPY};
use hcube_log::{Log, Recovery};

use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

/// Injures a running peer, or one that restarts. Returns whether it did.
pub(crate) fn injure(sim: &mut Simulation, at: usize) -> bool {
    let machine = &sim.machines[at];
    let has_copy = small_file::load(&machine.disk.durable_fork(), METADATA_COPY).is_ok();
    if !has_copy || machine.peer().is_none() || machine.lost || !sim.is_member(at) || !sim.may_lose(at) {
        return false;
    }
    let restarts = once_in(&mut sim.streams.faults, 2);
    if restarts {
        sim.crash(at);
    }
    let injuries = (0..=sim.streams.faults.below(3)).filter_map(|_| injure_file(sim, at)).count();
    if restarts {
        sim.start(at);
    }
    injuries > 0
}

fn injure_file(sim: &mut Simulation, at: usize) -> Option<()> {
    let machine = &mut sim.machines[at];
    let rng = &mut sim.streams.faults;
    let durable = machine.disk.durable_fork();
    let open = |disk: FaultyDisk| {
        small_file::load(&disk, METADATA_COPY).ok()?;
        hcube_storage::load_identity(&disk).ok()?;
        Log::open(disk, sim.log_config.clone()).ok().map(|(_, recovery)| recovery)
    };
    let before = open(durable.fork())?;
    let files = before.shards.values().flat_map(|shard| &shard.base.files);
    let prefix = match rng.below(8) {
        0..3 => "log/0".to_owned(),
        3..7 => format!("sorted/{}", pick(rng, &files.collect::<Vec<_>>())?.id),
        // A repair needs the copy and the end mark.
        _ if machine.is_injured => "identity".to_owned(),
        _ => pick(rng, &["identity", "scrub", METADATA_COPY, "log/end"])?.to_owned(),
    };
    let content = machine.disk.content();
    let in_use = durable.files();
    let matching = content.iter().filter(|(path, bytes)| {
        path.starts_with(&prefix)
            && !path.ends_with(".tmp")
            && *bytes > 0
            && in_use.iter().any(|(other, length)| other == path && length >= bytes)
    });
    let (path, bytes) = pick(rng, &matching.collect::<Vec<_>>())?;
    let byte = rng.below(*bytes) as usize;
    let injury = match rng.below(8) {
        // A running peer ends when its log is deleted.
        0 if machine.is_off() || !path.ends_with(".wal") => FileInjury::Missing,
        1 => FileInjury::Truncated(byte),
        2 => FileInjury::ReadError(byte),
        3 | 4 => FileInjury::Zeros(byte / 512 * 512..byte / 512 * 512 + 512),
        _ => FileInjury::FlippedBit(byte, rng.below(8) as u8),
    };
    durable.injure(path, &injury);
    if path != METADATA_COPY && !is_noticed(&before, &open(durable).expect("a damaged log opens")) {
        return None;
    }
    machine.injure(path, &injury);
    Some(())
}

/// Whether the damage does not look like a write that a crash has interrupted.
fn is_noticed(before: &Recovery, after: &Recovery) -> bool {
    let salvage = |recovery: &Recovery| {
        recovery.damage.as_ref().map(|damage| damage.shards.clone()).unwrap_or_default()
    };
    let places = |recovery: &Recovery| recovery.damage.as_ref().map(|damage| damage.positions.clone());
    (places(before) != places(after) && after.damage.as_ref().is_some_and(|damage| !damage.shards.is_empty()))
        || (before.shards == after.shards
            && salvage(before) == salvage(after)
            && before.tombstones == after.tombstones)
}
