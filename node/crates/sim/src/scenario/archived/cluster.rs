//! A cluster with an archive, and its clients.

use std::cell::RefMut;
use std::sync::Arc;

use hcube_core::ids::{ShardId, TopicId};
use hcube_core::setting_names::{CLEANUP_POLICY, COMPACTED, LAG_MAX, TOMBSTONE_RETENTION};
use hcube_core::topic::{Retention, slot_of};
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveSettings, ArchiveState};
use hcube_protocol::archive::{ArchiveCommand, ArchiveOutcome};
use hcube_protocol::request::{TopicInfo, TopicRef};
use hcube_protocol::{Answer, Error, Request, RequestId};

use super::cold_clients::ColdClients;
use super::producers::ArchivedProducers;
use crate::admin::Administrator;
use crate::clients::random_changes::{QUEUE, TABLE, find_topic, random_change, write_keys};
use crate::clients::send_until_ok;
use crate::convergence::differences;
use crate::invariants::history::LogHistory;
use crate::invariants::ledger::HELD_PARTITION;
use crate::invariants::restored::RestoredCluster;
use crate::invariants::{check, violated};
use crate::scenario::HEALING_US;
use crate::scenario::single_topic::{SLOTS, create_topic, round_us, wait_for_reply};
use crate::simulation::Simulation;
use crate::store::{SimStore, location};
use crate::streams::{once_in, pick};

const TIMEOUT_MS: u32 = 4_000;
pub(super) const COMPACTION: [(&str, &str); 4] =
    [(CLEANUP_POLICY, "compact"), (COMPACTED, "true"), (LAG_MAX, "100"), (TOMBSTONE_RETENTION, "300")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SimLoad {
    Idle,
    /// A few writes to the compacted topic.
    Keys,
    All,
}

pub(super) struct ArchivedCluster {
    pub sim: Simulation,
    pub admin: Administrator,
    pub producers: ArchivedProducers,
    pub load: SimLoad,
    /// Only with tiering.
    pub cold: Option<ColdClients>,
}

pub(super) fn settings() -> ArchiveSettings {
    ArchiveSettings { location: location(), interval_ms: 1_000, window_ms: 3_000 }
}

impl ArchivedCluster {
    pub fn new(sim: Simulation, producers: ArchivedProducers) -> Self {
        Self { sim, admin: Administrator::default(), producers, load: SimLoad::Idle, cold: None }
    }

    /// Creates the topics, and enables the archive.
    pub fn found(mut sim: Simulation) -> Self {
        sim.invariants.history = Some(LogHistory::new(RestoredCluster::new(sim.newest_meta().clone())));
        let annotations = if once_in(&mut sim.streams.shape, 4) { &COMPACTION[..] } else { &[] };
        let ledger = create_topic(&mut sim, "ledger", HELD_PARTITION + 1, annotations);
        for (id, name, partitions, annotations) in
            [(TopicId(2), TABLE, 1, &COMPACTION[..]), (TopicId(3), QUEUE, 2, &[])]
        {
            let name = name.parse().expect("a valid name");
            let topic = TopicInfo {
                id,
                name,
                partitions,
                retention: Retention::default(),
                version: 0,
                owner: String::new(),
                groups: Vec::new(),
            };
            let group =
                Request::PutGroup { topic: topic.name.clone(), id, name: topic.name.clone(), settings: None };
            let annotations =
                annotations.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
            send_until_ok(&mut sim, &Request::PutTopic { topic: Box::new(topic), is_new: true, annotations });
            send_until_ok(&mut sim, &group);
        }
        let mut run = Self::new(sim, ArchivedProducers::new(ledger));
        run.succeed(&ArchiveCommand::Enable(Box::new(settings())));
        run
    }

    pub fn store(&self) -> RefMut<'_, SimStore> {
        self.sim.store.store.borrow_mut()
    }

    /// The newest metadata of the running peers.
    pub fn running_meta(&self) -> Option<Arc<Meta>> {
        let peers = self.sim.machines.iter().filter_map(|machine| machine.peer());
        Some(
            peers
                .max_by_key(|peer| peer.indexes(ShardId::META).map(|indexes| indexes.applied))?
                .meta()
                .clone(),
        )
    }

    pub fn meta(&self) -> Arc<Meta> {
        self.running_meta().expect("the faults have ended")
    }

    pub fn state(&self) -> Arc<ArchiveState> {
        self.meta().archive.clone()
    }

    pub fn topic(&self, name: &str) -> TopicRef {
        find_topic(&self.meta(), name).expect("the topic is never deleted")
    }

    pub fn send(&mut self, request: Request) -> Option<RequestId> {
        let running = self.sim.running_members();
        pick(&mut self.sim.streams.clients, &running).map(|at| self.sim.send_request(at, request, TIMEOUT_MS))
    }

    pub fn attempt(&mut self, request: &Request) -> Option<Result<Answer, Error>> {
        let id = self.send(request.clone())?;
        wait_for_reply(&mut self.sim, id, 1_000 * u64::from(TIMEOUT_MS))
    }

    /// Repeats a request until it has an answer.
    pub fn request(&mut self, request: &Request) -> Answer {
        for _ in 0..100 {
            match self.attempt(request) {
                Some(Ok(Answer::Archive(Err(problem)))) if problem.cause == ArchiveCause::Unavailable => {}
                Some(Ok(answer)) => return answer,
                _ => {}
            }
            self.run_for(100_000);
        }
        violated("requests succeed", &format!("{request:?} failed"))
    }

    pub fn command(&mut self, command: &ArchiveCommand) -> ArchiveOutcome {
        match self.request(&Request::Archive(command.clone())) {
            Answer::Archive(outcome) => outcome,
            other => violated("responses are correct", &format!("{command:?} got the response {other:?}")),
        }
    }

    pub fn succeed(&mut self, command: &ArchiveCommand) -> u64 {
        self.command(command)
            .unwrap_or_else(|problem| violated("requests succeed", &format!("{command:?}: {problem}")))
    }

    pub fn run_for(&mut self, us: u64) {
        let until_us = self.sim.time_us + us;
        while self.sim.step(until_us) {
            for (id, reply) in std::mem::take(&mut self.sim.replies) {
                if let Some(cold) = &mut self.cold {
                    cold.handle_result(&self.sim, id, &reply.result);
                }
                if !self.admin.handle_result(&mut self.sim, id, reply.result.clone()) {
                    self.producers.handle_result(&mut self.sim, id, reply.result);
                }
            }
        }
    }

    /// One round of the clients.
    pub fn step(&mut self) {
        let mut rng = self.sim.streams.clients.split();
        match (self.load, self.running_meta()) {
            (SimLoad::Keys, _) if once_in(&mut rng, 4) => {
                _ = self.send(write_keys(self.topic(TABLE), 0, self.sim.time_us, &mut rng))
            }
            (SimLoad::All, Some(meta)) => {
                self.producers.send_all(&mut self.sim);
                for _ in 0..2 {
                    let end_of = |topic: &TopicRef, partition| {
                        let state = self.sim.newest_partition(
                            slot_of(&topic.name, partition, SLOTS).into(),
                            (topic.id, partition),
                        );
                        state.map_or(0, |state| state.next_offset())
                    };
                    if let Some(request) = random_change(&meta, self.sim.time_us, &mut rng, end_of) {
                        self.send(request);
                    }
                }
            }
            _ => {}
        }
        if let Some(cold) = &mut self.cold {
            cold.step(&mut self.sim, self.load == SimLoad::All);
        }
        let us = round_us(&mut self.sim);
        self.run_for(us);
    }

    pub fn wait(&mut self, invariant: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let end_us = self.sim.time_us + HEALING_US;
        while !is_done(self) {
            check!(invariant, self.sim.time_us < end_us, "{:?}; {:?}", differences(&self.sim), self.state());
            self.step();
        }
    }

    /// Returns the number of a restore point with all that is committed now.
    pub fn wait_for_restore_point(&mut self) -> u64 {
        let number = self.succeed(&ArchiveCommand::Checkpoint);
        let newest = |run: &Self| run.state().summary.newest.map_or(0, |newest| newest.number);
        self.wait("checkpoints complete", |run| newest(run) >= number);
        newest(self)
    }
}
