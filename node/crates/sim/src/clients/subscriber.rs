//! Subscribers that read a partition from the beginning and must receive every record.

use hcube_protocol::request::{StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Error, Request};

use super::publisher::{pull, values};
use crate::invariants::check;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

/// Long-poll and request timeouts in milliseconds.
const WAIT_MS: u32 = 500;
pub(super) const TIMEOUT_MS: u32 = 2_000;
/// One in this many polls is sent to another machine.
const MOVES: u64 = 40;

/// A subscriber of one partition.
pub(super) struct SimSubscriber {
    pub topic: TopicRef,
    pub partition: u16,
    /// The machine that receives the polls.
    machine: Option<usize>,
    /// The next offset to read.
    pub next: u64,
    pub stopped: bool,
}

impl SimSubscriber {
    pub fn new(topic: TopicRef, partition: u16) -> Self {
        Self { topic, partition, machine: None, next: 0, stopped: false }
    }

    /// The next poll, and the machine to send it to.
    pub fn poll(&mut self, sim: &mut Simulation, targets: &[usize]) -> Option<(usize, Request)> {
        let rng = &mut sim.streams.clients;
        let stays = self.machine.filter(|machine| targets.contains(machine) && !once_in(rng, MOVES));
        self.machine = stays.or_else(|| pick(rng, targets));
        let request = pull(&self.topic, self.partition, StartPosition::Offset(self.next), WAIT_MS, None);
        Some((self.machine?, request))
    }

    /// Handles the result of a poll.
    pub fn handle_batches(&mut self, from: u64, batches: &[StoredBatch]) {
        let next = self.next;
        check!(
            "subscribers receive every record",
            from == next,
            "a poll from {next} got records from {from}"
        );
        let values = values(from, batches);
        let first = values.first().map_or(next, |(offset, _)| *offset);
        check!("subscribers receive every record", first == next, "expected offset {next}, got {first}");
        self.next += values.len() as u64;
    }

    /// Handles a failed poll. The next one goes to another machine.
    pub fn handle_error(&mut self, error: &Error) {
        check!("polls are not rejected", error.is_transient(), "a poll from {} failed: {error}", self.next);
        self.machine = None;
    }
}
