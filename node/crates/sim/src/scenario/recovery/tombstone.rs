//! Damage erases the tombstone of a replica, which then returns from the older frames of the log.

use hcube_log::disk::faulty::FileInjury;
use hcube_log::disk::{Disk as _, File as _};
use hcube_log::{HardState, Log};
use hcube_metadata::Change;
use hcube_protocol::Request;

use super::cluster::{RecoveringCluster, SECOND_US};
use crate::invariants::check;
use crate::scenario::Scenario;

const NAME: &str = "a replica that returns is not trusted";
/// Of a frame of the log: its header, and the kind of a tombstone.
const HEADER_BYTES: usize = 40;
const TOMBSTONE: u8 = 5;

/// Returns whether the destroyed replica was in the log again.
///
/// # Panics
/// If an invariant is violated.
pub fn run_with_erased_tombstone(scenario: &Scenario) -> bool {
    let mut run = RecoveringCluster::found(&Scenario { seed: 2 * scenario.seed + 1, ..*scenario }, true);
    let shard = run.shard((run.topics[0].id, 0));
    let reader = run.placement(shard).learners[0];
    let at = run.machine(reader.node);
    run.succeed(&Request::Change(Change::SetReadReplicas { topic: run.topics[0].name.clone(), count: 0 }));
    run.recover();
    run.settle();
    run.sim.crash(at);
    let machine = &mut run.sim.machines[at];
    for (path, bytes) in machine.disk.files().into_iter().filter(|(path, _)| path.ends_with(".wal")) {
        let mut content = vec![0; bytes as usize];
        machine
            .disk
            .open(&path)
            .and_then(|file| file.read_exact_at(&mut content, 0))
            .expect("the disk works");
        let is_tombstone = |header: &[u8]| {
            header[4] == TOMBSTONE
                && header[8..12] == shard.0.to_le_bytes()
                && header[24..32] == reader.id.0.to_le_bytes()
        };
        for (byte, _) in
            content.windows(HEADER_BYTES).enumerate().step_by(8).filter(|(_, header)| is_tombstone(header))
        {
            machine.injure(&path, &FileInjury::Zeros(byte..byte + HEADER_BYTES));
        }
    }
    let (_, recovery) =
        Log::open(machine.disk.fork(), run.sim.log_config.clone()).expect("a damaged log opens");
    let returned = recovery.shards.get(&shard).map(|found| found.hard_state);
    check!(NAME, returned.is_none_or(|found| found.vote == HardState::UNTRUSTED), "{returned:?}");
    run.start_all(SECOND_US);
    run.recover();
    run.check_outcome();
    returned.is_some()
}
