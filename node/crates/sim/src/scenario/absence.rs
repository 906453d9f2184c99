//! Keeps one peer at a time away for so long that it needs a snapshot.

use crate::faults;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

/// A peer that is kept paused or off.
#[derive(Clone, Copy)]
pub(super) struct Absence {
    at: usize,
    is_pause: bool,
    until_us: u64,
}

/// Begins, continues or ends an absence. Its end also ends most other faults, so that the peer catches up.
pub(super) fn keep_away(sim: &mut Simulation, absence: &mut Option<Absence>, longest_us: u64) {
    match *absence {
        Some(Absence { at, is_pause: true, until_us }) if sim.time_us < until_us => {
            // In the end it runs for a while without news from the others.
            sim.machines[at].paused = sim.time_us + 2_000_000 < until_us;
            sim.network.isolate(at, sim.machines.len());
        }
        Some(Absence { at, until_us, .. }) if sim.time_us < until_us => sim.switch_off(at),
        Some(_) => {
            *absence = None;
            sim.network.repair();
            for at in 0..sim.machines.len() {
                sim.machines[at].paused = false;
                sim.machines[at].disk.set_capacity(None);
                if faults::is_down(sim, at) {
                    sim.start(at);
                }
            }
        }
        None if once_in(&mut sim.streams.faults, 40) => {
            let running = sim.running_members();
            let rng = &mut sim.streams.faults;
            let until_us = sim.time_us + rng.below(longest_us);
            *absence = pick(rng, &running).map(|at| Absence { at, is_pause: once_in(rng, 2), until_us });
        }
        None => {}
    }
}
