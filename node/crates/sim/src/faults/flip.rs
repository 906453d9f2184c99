//! Bit flips in the log below [`hcube_core::feature::REPAIR`], limited so that no acknowledged record may be lost.

use std::collections::BTreeSet;

use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Certainty, Log};

use crate::admin::Administrator;
use crate::machine::durable::unreadable_slots;
use crate::simulation::Simulation;
use crate::streams::pick;

/// Maximum number of attempts to find a bit.
const TRIES: usize = 6;

/// A bit in a file.
struct Bit {
    path: String,
    byte: u64,
    bit: u8,
}

/// Turns a machine off, flips a bit of its log and starts it again. Returns whether a bit was flipped.
pub(super) fn flip(sim: &mut Simulation, admin: &mut Administrator, at: usize) -> bool {
    let member = sim.machines[at].node.filter(|node| sim.newest_meta().members.contains_key(node));
    let Some(node) = member else { return false };
    if sim.machines[at].lost {
        return false;
    }
    sim.crash(at);
    let mut flipped = None;
    for _ in 0..TRIES {
        let Some(bit) = random_bit(sim, at) else { break };
        let Some(effect) = effect(sim, at, &bit) else { continue };
        let harmless = matches!(&effect, Effect::Replicas(hit) if hit.is_empty());
        flipped = Some((bit, effect));
        if !harmless {
            break;
        }
    }
    let Some((bit, effect)) = flipped else {
        sim.start(at);
        return false;
    };
    sim.machines[at].disk.flip_bit(&bit.path, bit.byte, bit.bit);
    sim.machines[at].was_injured = true;
    match effect {
        Effect::Replicas(hit) => {
            sim.counters.damaged += hit.len() as u64;
            sim.machines[at].damaged.extend(hit);
            sim.start(at);
        }
        Effect::Records => {
            sim.machines[at].is_injured = true;
            sim.start(at);
        }
        Effect::WholeDisk => {
            sim.machines[at].corrupted = true;
            sim.machines[at].lost = true;
            sim.start(at);
            admin.replace(sim, node);
        }
    }
    true
}

/// The effect of a bit flip.
enum Effect {
    /// These replicas are damaged.
    Replicas(Vec<ReplicaId>),
    /// Flushed records in a pinned segment are damaged. The scan skips those, and a repair restores them.
    Records,
    /// The whole disk is unusable.
    WholeDisk,
}

/// Chooses a random bit of the log.
fn random_bit(sim: &mut Simulation, at: usize) -> Option<Bit> {
    let files = sim.machines[at].disk.content();
    let files: Vec<(&str, u64)> = files
        .iter()
        .filter(|(path, bytes)| path.starts_with("log/") && *bytes > 0)
        .map(|(path, bytes)| (path.as_str(), *bytes))
        .collect();
    let (path, bytes) = pick(&mut sim.streams.faults, &files)?;
    let byte = sim.streams.faults.below(bytes);
    let bit = u8::try_from(sim.streams.faults.below(8)).expect("below 8");
    Some(Bit { path: path.to_owned(), byte, bit })
}

/// Determines the effect of a bit flip. Returns `None` if too many replicas would be affected, or if the damage looks
/// like a torn write. Acknowledged records could be lost then.
fn effect(sim: &Simulation, at: usize, bit: &Bit) -> Option<Effect> {
    let whole = sim.machines[at].disk.fork();
    let damaged = sim.machines[at].disk.fork();
    damaged.flip_bit(&bit.path, bit.byte, bit.bit);
    let open = |disk: &FaultyDisk| Log::open(disk.clone(), sim.log_config.clone());
    let (_, before) = open(&whole).ok()?;
    let whole_disk = || sim.may_lose(at).then_some(Effect::WholeDisk);
    let Ok((log, after)) = open(&damaged) else { return whole_disk() };
    let shards = match &after.damage {
        Some(damage) if damage.unseen != Certainty::Exact || damage.concerns(ShardId::META) => {
            return whole_disk();
        }
        Some(damage) => damage.shards.keys().copied().collect(),
        None => BTreeSet::new(),
    };
    if unreadable_slots(&damaged, &log, &after).iter().any(|shard| !shards.contains(shard)) {
        // With edges only, the feature level stays too low to tell when the disk is whole again.
        return (after.damage.is_none()
            && after.shards == before.shards
            && sim.may_lose(at)
            && !sim.edges_only)
            .then_some(Effect::Records);
    }
    let others_stay = before
        .shards
        .keys()
        .chain(after.shards.keys())
        .all(|shard| shards.contains(shard) || before.shards.get(shard) == after.shards.get(shard));
    let tombstones_stay = before.tombstones == after.tombstones;
    let survives = shards.iter().all(|shard| sim.may_lose_replica(*shard, at));
    // If the first frame of a shard is damaged, the log may not contain its replica any more.
    let hit = shards.iter().filter_map(|shard| before.shards.get(shard)).map(|found| found.replica);
    (others_stay && tombstones_stay && survives).then(|| Effect::Replicas(hit.collect()))
}
