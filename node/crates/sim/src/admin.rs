//! The simulated administrator. It starts random operations on the cluster and retries each request until the result
//! is known.

mod task;

use std::collections::BTreeMap;

use hcube_core::feature;
use hcube_core::ids::NodeId;
use hcube_core::topic::Name;
use hcube_metadata::placement::NodeStatus;
use hcube_metadata::{Change, Meta};
use hcube_protocol::{Answer, Error, Request, RequestId};

use crate::counters::AdminCounters;
use crate::simulation::Simulation;
use crate::streams::pick;
use task::{AdminOperation, NextStep, Task};

/// Maximum number of peers.
const PEERS_MAX: usize = 9;
/// Time in microseconds without disk losses after replication is reduced to one. Slots could otherwise move to a disk
/// that is already lost.
const SHRINKING_US: u64 = 10_000_000;
/// Request timeout in milliseconds.
const TIMEOUT_MS: u32 = 2_000;

/// The simulated administrator.
#[derive(Default)]
pub(crate) struct Administrator {
    tasks: Vec<Task>,
    requests: BTreeMap<RequestId, usize>,
    next_task: usize,
    /// Whether no new operations are started.
    finishing: bool,
    pub counters: AdminCounters,
}

impl Administrator {
    /// Starts a random operation, unless too many are in progress.
    pub fn start_random_operation(&mut self, sim: &mut Simulation, topics: &[Name]) {
        if self.tasks.len() >= 6 {
            return;
        }
        let meta = sim.newest_meta().clone();
        let resizes = self.tasks.iter().any(|task| task.operation.resizes());
        let sets = self.tasks.iter().any(|task| matches!(task.operation, AdminOperation::Set(_)));
        match sim.streams.admin.below(11) {
            0..=3 if !resizes && meta.members.len() < PEERS_MAX => self.join(sim),
            4..=6 if !resizes => self.drain(sim, &meta),
            7 if !sets => {
                let replication = pick(&mut sim.streams.admin, &[1, 3, 3, 5]).unwrap_or(3);
                // The only replica could be placed on a lost disk that is not yet marked as lost in the metadata.
                if replication == 1 && sim.has_unreplaced_loss() {
                    return;
                }
                // With a single replica, a wrong clock could not be corrected by others.
                let replication = if sim.wrong_clock.is_some() { replication.max(3) } else { replication };
                self.add_task(sim, AdminOperation::Set(Change::SetReplication { replication }));
            }
            8 if !sets => {
                let topic = topics
                    [usize::try_from(sim.streams.admin.below(topics.len() as u64)).unwrap_or(0)]
                .clone();
                let count = u8::try_from(sim.streams.admin.below(3)).unwrap_or(0);
                self.add_task(sim, AdminOperation::Set(Change::SetReadReplicas { topic, count }));
            }
            9 if !sets => self.add_task(sim, AdminOperation::Set(Change::SetPaused { paused: true })),
            10 => self.repeat_address_change(sim, &meta),
            _ => {}
        }
    }

    /// Sends a change of addresses like a peer's own request that was delayed. The disk may have been replaced since.
    fn repeat_address_change(&mut self, sim: &mut Simulation, meta: &Meta) {
        let replaced: Vec<NodeId> = meta.lost.keys().copied().collect();
        let members: Vec<NodeId> = meta.members.keys().copied().collect();
        let nodes = if replaced.is_empty() { members } else { replaced };
        let Some(node) = pick(&mut sim.streams.admin, &nodes) else { return };
        let Some(at) = sim.machine_of_node(node).filter(|_| meta.feature_level >= feature::ADDRESSES) else {
            return;
        };
        let addresses = sim.machines[at].member_addresses(node);
        self.add_task(sim, AdminOperation::Set(Change::SetAddresses(addresses)));
    }

    fn add_task(&mut self, sim: &Simulation, operation: AdminOperation) {
        self.next_task += 1;
        self.tasks.push(Task {
            id: self.next_task,
            operation,
            not_before_us: sim.time_us,
            timeout_at_us: None,
        });
    }

    pub fn join(&mut self, sim: &mut Simulation) {
        let machine = sim.add_machine();
        sim.start(machine);
        self.add_task(sim, AdminOperation::Join { machine, vertex: None });
    }

    fn drain(&mut self, sim: &mut Simulation, meta: &Meta) {
        let active = meta.members.values().filter(|member| member.status == NodeStatus::Active);
        let Some(highest) = active.max_by_key(|member| member.vertex) else { return };
        let cancel = sim.streams.admin.below(4) == 0;
        self.add_task(sim, AdminOperation::Drain { node: highest.node, cancel });
    }

    /// Replaces a peer whose disk is lost by a new machine.
    pub fn replace(&mut self, sim: &mut Simulation, node: NodeId) {
        let replaces = |task: &Task| match task.operation {
            AdminOperation::Replace { node: other, .. } => other == node,
            _ => false,
        };
        let Some(member) = sim.newest_meta().members.get(&node) else { return };
        if self.tasks.iter().any(replaces) {
            return;
        }
        let vertex = member.vertex;
        let machine = sim.add_machine();
        sim.start(machine);
        self.add_task(sim, AdminOperation::Replace { machine, node, vertex });
    }

    /// Sends all requests that are due.
    pub fn run(&mut self, sim: &mut Simulation, targets: &[usize]) {
        let now = sim.time_us;
        let meta = sim.newest_meta().clone();
        if self.finishing {
            self.revert_late_requests(sim, &meta);
        }
        for at in 0..self.tasks.len() {
            let task = &self.tasks[at];
            if task.timeout_at_us.is_some_and(|timeout_at| timeout_at > now) || task.not_before_us > now {
                continue;
            }
            let change = task.operation.change(&meta);
            let Some(peer) = pick(&mut sim.streams.admin, targets) else { return };
            if change == (Change::SetReplication { replication: 1 }) {
                sim.no_losses_before_us = now + SHRINKING_US;
            }
            let id = sim.send_request(peer, Request::Change(change), TIMEOUT_MS);
            self.requests.insert(id, self.tasks[at].id);
            let task = &mut self.tasks[at];
            self.counters.retries += u64::from(task.timeout_at_us.is_some());
            task.timeout_at_us = Some(now + 1000 * u64::from(TIMEOUT_MS) + 500_000);
        }
    }

    /// Reverts the effect of delayed requests, such as a drain that was cancelled or a pause that has ended.
    fn revert_late_requests(&mut self, sim: &Simulation, meta: &Meta) {
        let resume = AdminOperation::Set(Change::SetPaused { paused: false });
        if meta.paused && !self.tasks.iter().any(|task| task.operation == resume) {
            self.add_task(sim, resume);
        }
        if self.tasks.iter().any(|task| {
            matches!(task.operation, AdminOperation::Drain { .. } | AdminOperation::Cancel { .. })
        }) {
            return;
        }
        for member in meta.members.values().filter(|member| member.status == NodeStatus::Draining) {
            let node = member.node;
            if !self.tasks.iter().any(|task| task.operation == AdminOperation::Remove { node }) {
                self.add_task(sim, AdminOperation::Cancel { node });
            }
        }
    }

    /// Handles a reply, if it belongs to the administrator.
    pub fn handle_result(
        &mut self,
        sim: &mut Simulation,
        id: RequestId,
        result: Result<Answer, Error>,
    ) -> bool {
        let Some(task) = self.requests.remove(&id) else { return false };
        let Some(at) = self.tasks.iter().position(|other| other.id == task) else { return true };
        let next = self.tasks[at].operation.handle_result(result, &mut self.counters, self.finishing);
        let now = sim.time_us;
        let task = &mut self.tasks[at];
        task.timeout_at_us = None;
        match next {
            NextStep::Retry { after_us } => task.not_before_us = now + after_us,
            NextStep::Continue { operation, after_us } => {
                (task.operation, task.not_before_us) = (operation, now + after_us)
            }
            NextStep::Done => _ = self.tasks.remove(at),
        }
        true
    }

    /// Stops starting operations and completes those in progress.
    pub fn finish(&mut self, sim: &Simulation) {
        self.finishing = true;
        for task in &mut self.tasks {
            task.not_before_us = sim.time_us;
        }
        self.add_task(sim, AdminOperation::Set(Change::SetPaused { paused: false }));
    }

    /// Unfinished operations, for failure messages.
    pub fn unfinished(&self) -> Vec<String> {
        self.tasks.iter().map(|task| format!("{:?}", task.operation)).collect()
    }
}
