//! A run in which all three replicas of a partition are damaged at once: in different places, and at last in the same one.

use hcube_core::ids::{NodeId, ProducerId};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_log::disk::faulty::FileInjury;
use hcube_protocol::damage::RepairOrder;
use hcube_protocol::request::{StartPosition, TopicRef};
use hcube_protocol::{Answer, Error, Request};

use super::single_topic::{SLOTS, create_topic, wait_for_reply};
use super::{HEALING_US, Scenario, initial_meta, simulation};
use crate::clients::pull;
use crate::convergence::differences;
use crate::invariants::{check, tables, violated};
use crate::machine::NEW_LEVEL;
use crate::simulation::Simulation;
use crate::streams::once_in;

const PEERS: usize = 3;
/// Records between the injuries of two replicas. They are more than a step in the index of a sorted file.
const DISTANCE: u64 = 14;
const VALUE_BYTES: usize = 2_000;
const SECOND_US: u64 = 1_000_000;

/// Returns the number of repaired disks.
///
/// # Panics
/// If an invariant is violated.
pub fn run_damaged(scenario: &Scenario) -> u64 {
    let mut sim = simulation(scenario, |setup| {
        setup.meta = initial_meta(PEERS as u16, SLOTS, 3, 1);
        setup.meta.feature_level = NEW_LEVEL;
        setup.wrong_clock = None;
    });
    let topic = create_topic(&mut sim, "damaged", 1, &[]);
    let mut run = DamagedRun { sim, topic, end: 0, skipped: None };
    for _ in 0..3 {
        run.damage_all_replicas();
    }
    run.damage_half_of_a_majority();
    run.lose_a_record();
    run.sim.counters.repairs
}

struct DamagedRun {
    sim: Simulation,
    topic: TopicRef,
    end: u64,
    skipped: Option<u64>,
}

fn value(offset: u64) -> String {
    format!("{:-<VALUE_BYTES$}", format!("record {offset}."))
}

impl DamagedRun {
    fn damage_all_replicas(&mut self) {
        self.publish(PEERS as u64 * DISTANCE);
        self.heal();
        // A power failure within a second of the last write, with damage at the end of most logs, needs the administrator.
        self.wait(2 * SECOND_US);
        let faults = &mut self.sim.streams.faults;
        let first =
            if once_in(faults, 2) { 0 } else { self.end - PEERS as u64 * DISTANCE } + 2 + faults.below(8);
        let turn = faults.below(PEERS as u64);
        let restarts = !once_in(faults, 3);
        for at in 0..PEERS {
            let kind = self.sim.streams.faults.below(4);
            self.injure(at, first + (turn + at as u64) % PEERS as u64 * DISTANCE, |byte| match kind {
                0 => FileInjury::ReadError(byte),
                1 => FileInjury::Zeros(byte.saturating_sub(400)..byte + 400),
                _ => FileInjury::FlippedBit(byte, 1),
            });
        }
        // Later restarts interrupt the repair.
        for _ in 0..if restarts { 1 + self.sim.streams.faults.below(3) } else { 0 } {
            for at in 0..PEERS {
                self.sim.crash(at);
                self.sim.start(at);
            }
            let pause_us = self.sim.streams.faults.below(3 * SECOND_US);
            self.wait(pause_us);
        }
        self.read_all(None);
        self.heal();
    }

    /// Only two replicas have the last records. One of them is away while the other starts without them.
    fn damage_half_of_a_majority(&mut self) {
        self.sim.crash(2);
        self.publish(4);
        self.wait(SECOND_US);
        self.sim.crash(0);
        self.sim.crash(1);
        self.injure(0, self.end - 3, |byte| FileInjury::FlippedBit(byte, 1));
        self.sim.start(0);
        self.sim.start(2);
        self.wait(10 * SECOND_US);
        self.sim.start(1);
        self.heal();
    }

    fn lose_a_record(&mut self) {
        const NAME: &str = "readers learn which records are lost";
        let offset = 1 + self.sim.streams.faults.below(DISTANCE);
        self.sim.crash(2);
        for at in 0..PEERS {
            self.injure(at, offset, |byte| FileInjury::FlippedBit(byte, 1));
        }
        // The others cannot know yet that the third copy is damaged too.
        self.wait(20 * SECOND_US);
        self.sim.expects_loss = true;
        self.sim.start(2);
        let read = self.request(&pull(&self.topic, 0, StartPosition::Offset(offset), 0, None));
        check!(
            NAME,
            read == Err(Error::Damaged { partition: 0, first: offset, end: offset + 1 }),
            "{offset}: {read:?}"
        );
        for from in [offset - 1, offset + 1] {
            let read = self.request(&pull(&self.topic, 0, StartPosition::Offset(from), 0, None));
            check!(NAME, read.is_ok(), "{from}: {read:?}");
        }
        for node in (1..=PEERS as u64).map(NodeId) {
            let skipped =
                self.request(&Request::Repair { node, order: RepairOrder::Skip((self.topic.id, 0)) });
            check!(NAME, skipped.is_ok(), "{skipped:?}");
        }
        self.skipped = Some(offset);
        self.heal();
    }

    /// Damages a record in all files of a machine.
    fn injure(&mut self, at: usize, offset: u64, injury: impl Fn(usize) -> FileInjury) {
        self.sim.machines[at].injure_text(value(offset).trim_end_matches('-').as_bytes(), injury);
    }

    fn wait(&mut self, us: u64) {
        self.sim.run_until(self.sim.time_us + us);
    }

    /// Repeats a request until its result is final.
    fn request(&mut self, request: &Request) -> Result<Answer, Error> {
        let end_us = self.sim.time_us + HEALING_US;
        while self.sim.time_us < end_us {
            let id = self.sim.send_request(0, request.clone(), 2_000);
            match wait_for_reply(&mut self.sim, id, 3 * SECOND_US) {
                Some(result) if !result.as_ref().is_err_and(Error::is_transient) => return result,
                _ => self.wait(SECOND_US / 10),
            }
        }
        let shard = hcube_core::topic::slot_of(&self.topic.name, 0, SLOTS).into();
        violated(
            "requests succeed",
            &format!("{}; {}", self.sim.describe(shard), differences(&self.sim).join("; ")),
        )
    }

    fn publish(&mut self, records: u64) {
        for _ in 0..records {
            let producer = BatchProducer { id: ProducerId(1), epoch: 0, sequence: self.end };
            let batch =
                Batch::build(producer, &[Record { value: value(self.end).into(), ..Record::default() }])
                    .expect("a small batch");
            let result = self.request(&Request::Publish { topic: self.topic.clone(), partition: 0, batch });
            let is_next =
                matches!(result, Ok(Answer::Published { base_offset, .. }) if base_offset == self.end);
            check!("publishes are not rejected", is_next, "{}: {result:?}", self.end);
            self.end += 1;
        }
    }

    /// Waits until all disks are whole, and reads each replica.
    fn heal(&mut self) {
        let end_us = self.sim.time_us + HEALING_US;
        while let open = differences(&self.sim)
            && !open.is_empty()
        {
            check!("the cluster recovers", self.sim.time_us < end_us, "{open:?}");
            self.wait(SECOND_US);
        }
        (1..=PEERS as u64).for_each(|node| self.read_all(Some(NodeId(node))));
    }

    fn read_all(&mut self, replica: Option<NodeId>) {
        const NAME: &str = "no reader notices a bad copy";
        let end_us = self.sim.time_us + HEALING_US;
        let mut next = 0;
        while next < self.end {
            let result = self.request(&pull(&self.topic, 0, StartPosition::Offset(next), 500, replica));
            let Ok(Answer::Pulled { batches, .. }) = result else {
                violated(NAME, &format!("{next} on {replica:?}: {result:?}"))
            };
            check!(NAME, self.sim.time_us < end_us, "{replica:?} ends at {next} of {}", self.end);
            for (offset, record) in tables::records(next, &batches).0 {
                next += u64::from(self.skipped == Some(next));
                check!(
                    NAME,
                    offset == next && record.value == value(next),
                    "{replica:?} has {offset} for {next}"
                );
                next += 1;
            }
        }
    }
}
