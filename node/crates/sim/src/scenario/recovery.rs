//! A run with one disaster that exceeds what Raft tolerates, and with what an administrator does afterwards.

mod cluster;
mod damage;
mod full_disk;
mod groups;
mod lost_disks;
mod old_disks;
mod outcome;
mod tombstone;

use super::Scenario;
use cluster::RecoveringCluster;
pub use tombstone::run_with_erased_tombstone;

/// What happens to the hypercube.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryDisaster {
    /// One disk returns from a snapshot, while the other peers run or are behind.
    OneOldDisk,
    /// Most or all disks return from snapshots of different ages.
    OldDisks,
    /// All disks but one return from the same instant, and continue without that one.
    UnnoticedOldDisks,
    /// The state of one replica changes, with valid checksums.
    WrongState,
    /// A disk stays full until a deletion frees it.
    FullDisk,
    /// Each copy of a batch is damaged in another place.
    DamagedCopies,
    /// Most logs have gaps, in which most slots had nothing.
    GapsInLogs,
    /// No voter can read an entry, which may be the newest one.
    LostEntry,
    /// Most disks are gone.
    LostDisks,
}

impl RecoveryDisaster {
    /// All of them, in the order of their seeds.
    pub const ALL: [Self; 9] = [
        Self::OneOldDisk,
        Self::OldDisks,
        Self::UnnoticedOldDisks,
        Self::WrongState,
        Self::FullDisk,
        Self::DamagedCopies,
        Self::GapsInLogs,
        Self::LostEntry,
        Self::LostDisks,
    ];

    /// The disaster of a seed.
    pub fn of_seed(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }
}

/// Returns the hash of all events.
///
/// # Panics
/// If an invariant is violated.
pub fn run_recovery(scenario: &Scenario) -> u64 {
    let disaster = RecoveryDisaster::of_seed(scenario.seed);
    let mut run = RecoveringCluster::found(scenario, disaster != RecoveryDisaster::LostDisks);
    match disaster {
        RecoveryDisaster::OneOldDisk => old_disks::restore_one(&mut run),
        RecoveryDisaster::OldDisks => old_disks::restore_several(&mut run),
        RecoveryDisaster::UnnoticedOldDisks => old_disks::restore_unnoticed(&mut run),
        RecoveryDisaster::WrongState => old_disks::falsify_state(&mut run),
        RecoveryDisaster::FullDisk => full_disk::fill_and_delete(&mut run),
        RecoveryDisaster::DamagedCopies => damage::damage_each_copy(&mut run),
        RecoveryDisaster::GapsInLogs => damage::tear_gaps(&mut run),
        RecoveryDisaster::LostEntry => damage::lose_an_entry(&mut run),
        RecoveryDisaster::LostDisks => lost_disks::lose_most(&mut run),
    }
    run.recover();
    run.check_outcome();
    run.sim.trace()
}
