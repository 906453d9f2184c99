//! A client that fills the state of all slots: it registers publishers with long names without a limit, and removes
//! them after the faults have ended. It also creates as many topics as the quota of its namespace allows.

use std::collections::BTreeMap;

use hcube_core::ids::{ProducerId, TopicId};
use hcube_core::topic::{Name, Retention};
use hcube_protocol::command::PreviousRegistration;
use hcube_protocol::{Request, RequestId};

use crate::invariants::access::GREEDY_NAMESPACE;
use crate::simulation::Simulation;
use crate::streams::pick;

/// Number of registrations per call.
const REGISTRATIONS: usize = 2;
/// Maximum number of concurrent requests to remove a name.
const REMOVALS_MAX: usize = 60;
const TIMEOUT_MS: u32 = 2_000;
/// Number of registrations for each new topic.
const REGISTRATIONS_PER_TOPIC: usize = 8;

/// The client and its registered names.
#[derive(Debug, Default)]
pub(crate) struct Greedy {
    names: Vec<Name>,
    /// Pending requests to remove a name, with their timeouts.
    removals: BTreeMap<RequestId, (Name, u64)>,
}

impl Greedy {
    /// Registers a few more publishers, and sometimes creates a topic. The requests may fail.
    pub fn register(&mut self, sim: &mut Simulation, targets: &[usize]) {
        let number = self.names.len();
        if number.is_multiple_of(REGISTRATIONS_PER_TOPIC)
            && let Some(at) = pick(&mut sim.streams.clients, targets)
        {
            let request = Request::CreateTopic {
                name: format!("greedy-{number}").parse().expect("a valid name"),
                id: TopicId(1_000_000 + number as u128),
                partitions: 1,
                retention: Retention::default(),
                owner: GREEDY_NAMESPACE.into(),
            };
            sim.send_request(at, request, TIMEOUT_MS);
        }
        for _ in 0..REGISTRATIONS {
            let Some(at) = pick(&mut sim.streams.clients, targets) else { return };
            let name: Name = format!("{:0>200}", self.names.len()).parse().expect("a valid name");
            let request = Request::RegisterPublisher {
                name: name.clone(),
                id: ProducerId(1),
                previous: PreviousRegistration::default(),
            };
            sim.send_request(at, request, TIMEOUT_MS);
            self.names.push(name);
        }
    }

    /// Removes the remaining publishers.
    pub fn remove(&mut self, sim: &mut Simulation, targets: &[usize]) {
        self.removals.retain(|_, (_, timeout_at_us)| *timeout_at_us > sim.time_us);
        let in_flight: Vec<Name> = self.removals.values().map(|(name, _)| name.clone()).collect();
        let left: Vec<Name> = self.names.iter().filter(|name| !in_flight.contains(name)).cloned().collect();
        for name in left.into_iter().take(REMOVALS_MAX.saturating_sub(in_flight.len())) {
            let Some(at) = pick(&mut sim.streams.clients, targets) else { return };
            let id = sim.send_request(at, Request::UnregisterPublisher { name: name.clone() }, TIMEOUT_MS);
            self.removals.insert(id, (name, sim.time_us + 1000 * u64::from(TIMEOUT_MS)));
        }
    }

    /// Handles the response to a removal. Returns false for other requests.
    pub fn handle_result(&mut self, id: RequestId, is_ok: bool) -> bool {
        let Some((removed, _)) = self.removals.remove(&id) else { return false };
        self.names.retain(|name| !is_ok || *name != removed);
        true
    }

    /// Whether all publishers are removed.
    pub fn is_done(&self) -> bool {
        self.names.is_empty()
    }
}
