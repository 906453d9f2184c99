//! What the runs of a compacted topic and of transactions share: the cluster with its topic, the faults, and the requests in flight.

use std::collections::BTreeMap;

use hcube_broker::Config;
use hcube_core::ids::TopicId;
use hcube_core::topic::Retention;
use hcube_protocol::request::{TopicInfo, TopicRef};
use hcube_protocol::{Answer, Error, Request, RequestId};

use super::absence::{Absence, keep_away};
use super::{Scenario, known_machines, simulation};
use crate::admin::Administrator;
use crate::clients::send_until_ok;
use crate::faults;
use crate::invariants::access::set_quotas;
use crate::machine::NEW_LEVEL;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

/// Two of three partitions share a slot.
pub(super) const SLOTS: u16 = 2;

/// A cluster that compacts and fetches in small steps.
pub(super) fn cluster(scenario: &Scenario, adjust: impl FnOnce(&mut Config)) -> Simulation {
    simulation(&Scenario { slots: SLOTS, ..scenario.clone() }, |setup| {
        setup.meta.feature_level = NEW_LEVEL;
        setup.config.compaction_step_bytes = 1 << 10;
        setup.config.fetch_bytes = 2 << 10;
        adjust(&mut setup.config);
    })
}

pub(super) fn create_topic(
    sim: &mut Simulation,
    name: &str,
    partitions: u16,
    annotations: &[(&str, &str)],
) -> TopicRef {
    let topic = TopicRef { name: name.parse().expect("a valid name"), id: TopicId(1), version: 2 };
    let info = TopicInfo {
        id: topic.id,
        name: topic.name.clone(),
        partitions,
        retention: Retention::default(),
        version: topic.version,
        owner: String::new(),
        groups: Vec::new(),
    };
    let annotations = annotations.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    send_until_ok(sim, &Request::ChangeAccess(set_quotas()));
    send_until_ok(sim, &Request::PutTopic { topic: Box::new(info), is_new: true, annotations });
    topic
}

/// The phase of a run with faults. It has rounds, in which the clients send their requests.
pub(super) struct FaultPhase {
    end_us: u64,
    absence: Option<Absence>,
    absence_us_max: u64,
}

impl FaultPhase {
    pub fn new(sim: &Simulation, scenario: &Scenario, absence_us_max: u64) -> Self {
        Self { end_us: sim.time_us + 2_000 * scenario.chaos_ms, absence: None, absence_us_max }
    }

    /// Injects the faults of a round, and returns the machines that clients know. `None` after the last round.
    pub fn next_round(
        &mut self,
        sim: &mut Simulation,
        admin: &mut Administrator,
        topic: &TopicRef,
    ) -> Option<Vec<usize>> {
        if sim.time_us >= self.end_us {
            return None;
        }
        let targets = known_machines(sim);
        if once_in(&mut sim.streams.admin, 40) {
            admin.start_random_operation(sim, std::slice::from_ref(&topic.name));
        }
        admin.run(sim, &targets);
        if once_in(&mut sim.streams.faults, 25) {
            faults::inject(sim, admin);
        }
        if once_in(&mut sim.streams.faults, 50)
            && let Some(at) = pick(&mut sim.streams.faults, &targets)
        {
            faults::injury::injure(sim, at);
        }
        keep_away(sim, &mut self.absence, self.absence_us_max);
        Some(targets)
    }
}

/// A random duration of a round.
pub(super) fn round_us(sim: &mut Simulation) -> u64 {
    10_000 + sim.streams.clients.below(100_000)
}

/// The requests that clients wait for.
pub(super) struct ClientRequests {
    /// The client of each request, and when it was sent.
    in_flight: BTreeMap<RequestId, (usize, u64)>,
    timeout_ms: u32,
}

impl ClientRequests {
    pub fn new(timeout_ms: u32) -> Self {
        Self { in_flight: BTreeMap::new(), timeout_ms }
    }

    pub fn send(&mut self, sim: &mut Simulation, client: usize, at: usize, request: Request) {
        let id = sim.send_request(at, request, self.timeout_ms);
        self.in_flight.insert(id, (client, sim.time_us));
    }

    /// The client of a request, and when it was sent.
    pub fn remove(&mut self, id: RequestId) -> Option<(usize, u64)> {
        self.in_flight.remove(&id)
    }

    /// Gives up the requests whose reply is lost, and returns the clients without a request.
    pub fn idle_clients(&mut self, clients: usize, now_us: u64) -> Vec<usize> {
        let wait_us = 1_000 * u64::from(self.timeout_ms + 100);
        self.in_flight.retain(|_, (_, sent_us)| *sent_us + wait_us > now_us);
        (0..clients).filter(|client| self.in_flight.values().all(|(busy, _)| busy != client)).collect()
    }
}

/// Runs the simulation until the reply to a request arrives. `None` if that takes longer than `wait_us`.
pub(super) fn wait_for_reply(
    sim: &mut Simulation,
    id: RequestId,
    wait_us: u64,
) -> Option<Result<Answer, Error>> {
    let until = sim.time_us + wait_us;
    while !sim.replies.contains_key(&id) && sim.step(until) {}
    sim.replies.remove(&id).map(|reply| reply.result)
}
