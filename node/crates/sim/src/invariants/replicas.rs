//! A replica id is only used on one disk, and never again after the replica was destroyed.

use std::collections::{BTreeMap, BTreeSet};

use hcube_consensus::Envelope;
use hcube_core::ids::ReplicaId;
use hcube_log::{HardState, Op, Recovery};

use super::check;
use crate::machine::Machine;

const NAME: &str = "replica ids are never reused";

/// The machine of each replica.
#[derive(Default)]
pub(crate) struct SeenReplicas {
    machines: BTreeMap<ReplicaId, usize>,
    /// Replicas whose tombstones are durable.
    destroyed: BTreeSet<ReplicaId>,
}

impl SeenReplicas {
    pub fn on_start(&mut self, at: usize, recovery: &Recovery) {
        // Damage can erase a tombstone. The replica then returns without trust, until the metadata destroys it again.
        for found in recovery.shards.values().filter(|found| found.hard_state.vote == HardState::UNTRUSTED) {
            self.destroyed.remove(&found.replica);
        }
        self.destroyed.extend(recovery.tombstones.iter().map(|(_, replica)| *replica));
        // Damaged replicas are listed for inspection, even if they were destroyed.
        let whole = |shard| recovery.damage.as_ref().is_none_or(|damage| !damage.concerns(shard));
        for found in recovery.shards.iter().filter(|(shard, _)| whole(**shard)).map(|(_, found)| found) {
            self.check_machine(at, found.replica, "recovered");
        }
    }

    pub fn on_write(&mut self, at: usize, op: &Op) {
        if let Op::Base { replica, .. } | Op::Reset { replica, .. } = op {
            self.check_machine(at, *replica, "written");
        }
    }

    pub fn on_sync(&mut self, destroyed: Vec<ReplicaId>) {
        self.destroyed.extend(destroyed);
    }

    pub fn on_send(&mut self, machine: &Machine, envelope: &Envelope) {
        let gone = self.destroyed.contains(&envelope.from);
        check!(
            NAME,
            !gone,
            "replica {} was destroyed, but sends a message on {}",
            envelope.from,
            machine.incarnation
        );
    }

    fn check_machine(&mut self, at: usize, replica: ReplicaId, how: &str) {
        let machine = *self.machines.entry(replica).or_insert(at);
        check!(NAME, machine == at, "replica {replica} is on machines {machine} and {at}");
        check!(
            NAME,
            !self.destroyed.contains(&replica),
            "replica {replica} was destroyed, but is {how} again"
        );
    }
}
