//! Injects faults into the simulation and ends them.

mod flip;
pub(crate) mod injury;

use crate::admin::Administrator;
use crate::fault_kind::FaultKind;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

/// Injects a random fault, or ends existing ones.
pub(crate) fn inject(sim: &mut Simulation, admin: &mut Administrator) {
    reconnect_replaced(sim);
    if once_in(&mut sim.streams.faults, 3) {
        return repair(sim);
    }
    let fault = random_fault(sim);
    if inject_fault(sim, admin, fault) {
        let kind = FaultKind::ALL.iter().position(|other| *other == fault).expect("all kinds are listed");
        sim.counters.faults[kind] += 1;
    }
}

/// Injects a fault, unless acknowledged records could be lost. Returns whether it was injected.
fn inject_fault(sim: &mut Simulation, admin: &mut Administrator, fault: FaultKind) -> bool {
    let up: Vec<usize> = (0..sim.machines.len()).filter(|at| !sim.machines[*at].is_off()).collect();
    let Some(at) = pick(&mut sim.streams.faults, &up) else { return false };
    match fault {
        FaultKind::Crash => sim.crash(at),
        FaultKind::NewAddress => {
            sim.crash(at);
            sim.machines[at].addresses += 1;
            sim.start(at);
        }
        FaultKind::PowerOutage | FaultKind::NewAddresses => {
            for at in &up {
                sim.crash(*at);
                sim.machines[*at].addresses += u64::from(fault == FaultKind::NewAddresses);
            }
            for at in up {
                sim.start(at);
            }
        }
        FaultKind::OneWayPartition | FaultKind::TwoWayPartition => {
            let Some(other) = pick(&mut sim.streams.faults, &up).filter(|other| *other != at) else {
                return false;
            };
            sim.network.sever(at, other);
            if fault == FaultKind::TwoWayPartition {
                sim.network.sever(other, at);
            }
        }
        FaultKind::Isolation => sim.network.isolate(at, sim.machines.len()),
        FaultKind::Pause => sim.machines[at].paused = true,
        FaultKind::SlowDisk if once_in(&mut sim.streams.faults, 3) => sim.hung_disk = Some(at),
        FaultKind::SlowDisk => sim.machines[at].disk_latency_us = 2_000 + sim.streams.faults.below(200_000),
        FaultKind::FullDisk => {
            let room = sim.streams.faults.below(100_000);
            fill(sim, at, room);
        }
        FaultKind::SyncError => sim.machines[at].disk.fail_next_sync(),
        FaultKind::Damage => {
            let is_old = sim.machines[at]
                .peer()
                .is_some_and(|peer| peer.meta().feature_level < hcube_core::feature::REPAIR);
            return if is_old && !sim.machines[at].is_injured {
                flip::flip(sim, admin, at)
            } else {
                injury::injure(sim, at)
            };
        }
        FaultKind::WipedDisk | FaultKind::RemovedDisk | FaultKind::ZombiePeer => {
            return lose_disk(sim, admin, at, fault);
        }
        FaultKind::RemovedDiskRestarted => return restart_removed_disk(sim),
        FaultKind::ClockJump => sim.set_random_clock(sim.wrong_clock.unwrap_or(at)),
    }
    true
}

/// Limits the free space of a disk.
fn fill(sim: &mut Simulation, at: usize, room_bytes: u64) {
    let used: u64 = sim.machines[at].disk.files().iter().map(|(_, bytes)| bytes).sum();
    if room_bytes.is_multiple_of(2) {
        sim.machines[at].disk.set_capacity(Some(used + room_bytes));
    } else {
        sim.machines[at].disk.set_quota(used + room_bytes);
    }
}

/// Permanently removes the disk of a peer, or disconnects the peer as if it were lost.
fn lose_disk(sim: &mut Simulation, admin: &mut Administrator, at: usize, fault: FaultKind) -> bool {
    let member = sim.machines[at].node.filter(|node| sim.newest_meta().members.contains_key(node));
    let Some(node) = member else { return false };
    if sim.machines[at].lost || !sim.may_lose(at) {
        return false;
    }
    sim.machines[at].lost = true;
    match fault {
        FaultKind::ZombiePeer => sim.network.disconnect(at),
        FaultKind::WipedDisk => {
            sim.switch_off(at);
            sim.machines[at].disk.wipe();
            sim.machines[at].wiped = true;
        }
        _ => sim.switch_off(at),
    }
    admin.replace(sim, node);
    true
}

/// Reconnects disconnected processes whose peer was replaced. Reconnecting them earlier would make them normal peers
/// again, and a later replacement could lose what they have received since.
pub(crate) fn reconnect_replaced(sim: &mut Simulation) {
    let members: Vec<usize> = (0..sim.machines.len()).filter(|at| sim.is_member(*at)).collect();
    sim.network.reconnect_except(|at| members.contains(&at));
}

/// Starts a removed disk again after its peer was replaced.
fn restart_removed_disk(sim: &mut Simulation) -> bool {
    let removed = |at: &usize| {
        let machine = &sim.machines[*at];
        let back =
            machine.lost && machine.is_off() && !machine.wiped && !machine.corrupted && !machine.refused;
        back && !sim.is_member(*at)
    };
    let removed: Vec<usize> = (0..sim.machines.len()).filter(removed).collect();
    let Some(at) = pick(&mut sim.streams.faults, &removed) else { return false };
    sim.start(at);
    true
}

/// Ends faults: starts a machine, or repairs all connections, pauses or disks.
fn repair(sim: &mut Simulation) {
    let off: Vec<usize> = (0..sim.machines.len()).filter(|at| is_down(sim, *at)).collect();
    if let Some(at) = pick(&mut sim.streams.faults, &off).filter(|_| !once_in(&mut sim.streams.faults, 3)) {
        return sim.start(at);
    }
    match sim.streams.faults.below(4) {
        0 => {
            for machine in &mut sim.machines {
                machine.paused = false;
            }
        }
        1 => sim.network.repair(),
        2 => {
            let all: Vec<usize> = (0..sim.machines.len()).collect();
            let at = pick(&mut sim.streams.faults, &all);
            at.into_iter().for_each(|at| sim.network.repair_machine(at));
        }
        _ => {
            sim.hung_disk = None;
            for machine in &mut sim.machines {
                machine.disk_latency_us = 2_000;
                machine.disk.set_capacity(None);
            }
        }
    }
}

/// Whether a machine is off but should be running.
pub(crate) fn is_down(sim: &Simulation, at: usize) -> bool {
    let machine = &sim.machines[at];
    machine.is_off() && !machine.lost && !machine.refused
}

fn random_fault(sim: &mut Simulation) -> FaultKind {
    let total = FaultKind::ALL.iter().map(|fault| fault.weight()).sum();
    let mut at = sim.streams.faults.below(total);
    for fault in FaultKind::ALL {
        match at.checked_sub(fault.weight()) {
            Some(rest) => at = rest,
            None => return fault,
        }
    }
    FaultKind::Crash
}
