//! A disk fills with a large topic, while its peer is behind or damaged. Only a deletion frees it.

use hcube_log::disk::Disk as _;
use hcube_log::disk::faulty::FileInjury;
use hcube_protocol::{Answer, Request};

use super::cluster::{RecoveringCluster, SECOND_US};
use crate::invariants::check;
use crate::scenario::HEALING_US;
use crate::streams::once_in;

/// The room on the small disk, in segments. The large topic has half as much again.
const ROOM_SEGMENTS: u64 = 14;
const MESSAGE_BYTES: u64 = 8 << 10;

pub(super) fn fill_and_delete(run: &mut RecoveringCluster) {
    let at = run.voters()[0];
    let large = run.create_topic("large", 4, 4);
    let room_bytes = ROOM_SEGMENTS * run.sim.log_config.segment_bytes;
    let disk = run.sim.machines[at].disk.clone();
    disk.set_capacity(Some(u64::MAX));
    disk.set_capacity(Some(u64::MAX - disk.free_bytes().expect("the disk works") + room_bytes));

    let mut ends = [0; 4];
    for number in 0..2 * room_bytes / MESSAGE_BYTES {
        let partition = (number % 4) as u16;
        let (request, _) = run.message(&large, partition, MESSAGE_BYTES as usize);
        if let Some(Ok(Answer::Published { base_offset, .. })) = run.attempt(&request) {
            ends[usize::from(partition)] = base_offset + 1;
        }
        if number % 10 == 0 {
            let _refused_by_a_full_leader = run.try_publish(&run.topics[0].clone(), 0, 100);
        }
    }
    match run.sim.streams.faults.below(3) {
        0 => {}
        1 => run.sim.crash(at),
        _ => {
            run.sim.crash(at);
            let files = disk.content();
            let mut segments = files.iter().filter(|(path, bytes)| path.ends_with(".wal") && *bytes > 4096);
            if let Some((path, bytes)) = segments.next_back() {
                run.sim.machines[at].injure(path, &FileInjury::Truncated(*bytes as usize / 2));
            }
        }
    }
    // Each snapshot then needs more room than the disk has.
    for number in 0..16 {
        let _refused_by_a_full_leader =
            run.try_publish(&run.topics[1].clone(), number % 4, MESSAGE_BYTES as usize);
    }
    if once_in(&mut run.sim.streams.faults, 2) {
        // The outcome of the first attempt may be unknown.
        let _deleted = run.request(&Request::DeleteTopic { name: large.name.clone(), id: large.id });
    } else {
        for (partition, before) in (0..).zip(ends) {
            run.succeed(&Request::DeleteRecords { topic: large.clone(), partition, before });
        }
    }

    let end_us = run.sim.time_us + HEALING_US;
    run.start_all(SECOND_US);
    while run.sim.machines[at].peer().is_none_or(|peer| peer.status().disk_full) {
        check!(
            "deleting frees space",
            run.sim.time_us < end_us,
            "{:?}; {:?}",
            run.sim.machines[at].process().map(|process| (
                process.stuck,
                disk.free_bytes(),
                process.log.stats()
            )),
            disk.files()
        );
        run.wait(SECOND_US);
    }
    run.recover();
    run.settle();
}
