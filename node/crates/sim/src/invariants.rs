//! The invariants. Each file checks one of them; this file dispatches the observed events.

pub(crate) mod access;
mod acknowledged;
mod alarms;
pub(crate) mod clocks;
mod committed;
mod committed_reads;
mod configurations;
pub(crate) mod erased;
pub(crate) mod history;
mod leaders;
pub(crate) mod ledger;
mod members;
mod metadata;
mod offsets;
mod placement;
mod replicas;
pub(crate) mod restored;
mod starts;
pub(crate) mod states;
pub(crate) mod tables;
pub(crate) mod tiers;
mod votes;

use hcube_consensus::{Envelope, Write};
use hcube_core::ids::ReplicaId;
use hcube_log::Recovery;
use hcube_metadata::Meta;

use crate::machine::Machine;

pub(crate) use acknowledged::AcknowledgedRecords;

/// Fails the run because an invariant is violated.
pub(crate) fn violated(invariant: &str, message: &str) -> ! {
    panic!("[{invariant}] {message}")
}

/// Fails the run unless the condition is true.
macro_rules! check {
    ($invariant:expr, $condition:expr, $($message:tt)+) => {
        if !$condition {
            $crate::invariants::violated($invariant, &format!($($message)+));
        }
    };
}
pub(crate) use check;

/// All observations so far.
pub(crate) struct Invariants {
    pub access: access::AcknowledgedAccess,
    pub acknowledged: AcknowledgedRecords,
    pub leaders: leaders::Leaders,
    pub offsets: offsets::Offsets,
    pub configurations: configurations::Configurations,
    pub committed: committed::CommittedEntries,
    pub placement: placement::Placements,
    /// Only in runs with an archive.
    pub history: Option<history::LogHistory>,
    /// Set after a forced recovery, and in a copy of a cluster. Their logs contradict the observations.
    pub is_suspended: bool,
    votes: votes::Votes,
    replicas: replicas::SeenReplicas,
    pub members: members::MemberIds,
    metadata: metadata::Metadata,
    states: states::States,
}

impl Invariants {
    pub fn new(genesis: &Meta) -> Self {
        let mut placement = placement::Placements::default();
        placement.observe(genesis);
        let mut members = members::MemberIds::default();
        members.observe(genesis);
        Self {
            access: access::AcknowledgedAccess::default(),
            acknowledged: AcknowledgedRecords::default(),
            leaders: leaders::Leaders::default(),
            offsets: offsets::Offsets::default(),
            configurations: configurations::Configurations::default(),
            committed: committed::CommittedEntries::default(),
            placement,
            history: None,
            is_suspended: false,
            votes: votes::Votes::default(),
            replicas: replicas::SeenReplicas::default(),
            members,
            metadata: metadata::Metadata::default(),
            states: states::States::default(),
        }
    }

    /// A process was started from the data on its disk.
    pub fn on_start(&mut self, at: usize, machine: &Machine, recovery: &Recovery) {
        if self.is_suspended {
            return;
        }
        starts::on_start(machine, recovery);
        self.committed.on_start(at, machine, recovery);
        self.replicas.on_start(at, recovery);
    }

    /// A process has refused to start.
    pub fn on_refused_start(&self, machine: &Machine, reason: &str) {
        starts::on_refused_start(machine, self.placement.newest(), reason);
    }

    /// A process has ended.
    pub fn on_end(&mut self, at: usize) {
        self.committed.on_end(at);
    }

    /// A peer has handled an event. Its actions have not been executed yet.
    pub fn on_event(&mut self, at: usize, machine: &Machine) {
        let Some(peer) = machine.peer() else { return };
        if self.placement.has_changed(at, machine.boot_id, peer.meta()) {
            self.placement.observe(peer.meta());
            self.members.observe(peer.meta());
        }
    }

    /// A peer requests a write.
    pub fn on_write(&mut self, at: usize, machine: &Machine, write: &Write) {
        let Some(peer) = machine.peer().filter(|_| !self.is_suspended) else { return };
        for op in &write.ops {
            self.placement.on_write(machine, peer, op);
            alarms::on_write(op);
            self.replicas.on_write(at, op);
            self.committed.on_write(at, op);
            self.history.iter_mut().for_each(|history| history.on_write(op));
        }
    }

    /// The peer of a machine, unless a barrier holds back some of its actions.
    fn settled<'m>(&self, machine: &'m Machine) -> Option<&'m hcube_broker::Peer> {
        machine.peer().filter(|peer| !peer.is_at_barrier() && !self.is_suspended)
    }

    /// The actions of a peer have been started.
    pub fn on_actions_done(&mut self, at: usize, machine: &Machine) {
        let Some(peer) = self.settled(machine) else { return };
        self.history.iter_mut().for_each(|history| history.on_commits(peer));
        for (shard, commit) in peer.commit_indexes() {
            self.committed.on_commit(at, shard, commit);
        }
    }

    /// A peer sends a message.
    pub fn on_send(&mut self, machine: &Machine, envelope: &Envelope) {
        if self.is_suspended {
            return;
        }
        self.replicas.on_send(machine, envelope);
        self.votes.on_send(machine, envelope);
    }

    /// The writes of a peer are durable.
    pub fn on_sync(&mut self, destroyed: Vec<ReplicaId>) {
        self.replicas.on_sync(destroyed);
    }

    /// Checks a peer between events. A thorough check compares complete states.
    pub fn check(&mut self, at: usize, machine: &Machine, thorough: bool) {
        let Some(peer) = self.settled(machine) else { return };
        self.leaders.check(machine, peer);
        self.placement.check(machine, peer);
        if thorough {
            let status = peer.status();
            self.metadata.check(at, peer, &status);
            self.access.check(at, peer);
            self.configurations.check(&self.committed, machine, peer, &status);
            self.states.check(peer, &status);
            alarms::check(machine, &status);
            clocks::check(peer, &status);
        }
    }
}
