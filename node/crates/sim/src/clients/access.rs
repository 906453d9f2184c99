//! A client that changes the access rules: it blocks identities and creates static tokens, users, ACLs and quotas, and removes them later.

use std::collections::VecDeque;

use hcube_protocol::{Answer, Error, RequestId};

use crate::invariants::access::AccessEntry;
use crate::invariants::violated;
use crate::simulation::Simulation;
use crate::streams::pick;

/// Number of blocks and tokens that exist at the same time.
const ENTRIES_MAX: usize = 5;
const TIMEOUT_MS: u32 = 2_000;

/// A change that is repeated until it is acknowledged.
#[derive(Debug, Clone, Copy)]
struct PendingChange {
    entry: AccessEntry,
    adds: bool,
    /// Number of requests sent.
    attempts: u32,
    /// The current request and its timeout.
    request: Option<(RequestId, u64)>,
}

/// The client and the entries that it has added.
#[derive(Debug, Default)]
pub(crate) struct AccessClient {
    /// Oldest first, with the number of requests that added them.
    entries: VecDeque<(AccessEntry, u32)>,
    pending: Option<PendingChange>,
    next: u64,
    /// Number of acknowledged changes.
    pub acknowledged: u64,
}

impl AccessClient {
    /// Sends the pending change again if its request has failed, or a new change if `new` is set.
    pub fn run(&mut self, sim: &mut Simulation, targets: &[usize], new: bool) {
        if self.pending.is_none() && new {
            self.pending = Some(self.next_change(sim));
        }
        let Some(change) = &mut self.pending else { return };
        if change.request.is_some_and(|(_, timeout_at_us)| timeout_at_us > sim.time_us) {
            return;
        }
        let Some(at) = pick(&mut sim.streams.clients, targets) else { return };
        let request = change.entry.request(change.adds);
        // Like a node, which refuses the request while it knows a lower level.
        if sim.machines[at].peer().is_none_or(|peer| peer.meta().feature_level < change.entry.level()) {
            return;
        }
        let id = sim.send_request(at, request, TIMEOUT_MS);
        change.attempts += 1;
        change.request = Some((id, sim.time_us + 1000 * u64::from(TIMEOUT_MS) + 500_000));
    }

    fn next_change(&mut self, sim: &mut Simulation) -> PendingChange {
        let change = |entry, adds| PendingChange { entry, adds, attempts: 0, request: None };
        if self.entries.len() == ENTRIES_MAX
            && let Some((oldest, _)) = self.entries.front()
        {
            sim.invariants.access.forget(*oldest);
            return change(*oldest, false);
        }
        self.next += 1;
        let kinds = [
            AccessEntry::Block,
            AccessEntry::Token,
            AccessEntry::Acls,
            AccessEntry::User,
            AccessEntry::Right,
            AccessEntry::Quota,
            AccessEntry::KafkaQuota,
        ];
        let level = sim.newest_meta().feature_level;
        let usable: Vec<_> =
            kinds.iter().map(|kind| kind(self.next)).filter(|entry| entry.level() <= level).collect();
        change(usable[usize::try_from(self.next).expect("small") % usable.len()], true)
    }

    /// Whether the client waits for the response to this request.
    pub fn sent(&self, id: RequestId) -> bool {
        let request = self.pending.and_then(|change| change.request);
        request.is_some_and(|(sent, _)| sent == id)
    }

    /// Handles the response to the current request.
    pub fn handle_result(&mut self, sim: &mut Simulation, result: Result<Answer, Error>) {
        let Some(change) = &mut self.pending else { return };
        change.request = None;
        let version = match result {
            Ok(Answer::Access { version }) => version,
            Err(error) if error.is_transient() => return,
            other => {
                let message = format!("{change:?} got the response {other:?}");
                violated("responses are correct", &message)
            }
        };
        let PendingChange { entry, adds, attempts, .. } = *change;
        self.pending = None;
        self.acknowledged += 1;
        sim.invariants.access.acknowledge(entry, adds, version);
        if adds {
            self.entries.push_back((entry, attempts));
        } else if self.entries.pop_front().is_some_and(|(_, attempts)| attempts > 1) {
            // A late request may add the entry again.
            sim.invariants.access.forget(entry);
        }
    }

    /// Whether all changes are acknowledged.
    pub fn is_done(&self) -> bool {
        self.pending.is_none()
    }
}
