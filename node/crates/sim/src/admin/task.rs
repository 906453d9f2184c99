//! An operation of the administrator, which may consist of several requests.

use hcube_core::ids::{Incarnation, NodeId, Vertex};
use hcube_core::meta::change::NewMember;
use hcube_metadata::{Change, ChangeError, Changed, Meta};
use hcube_protocol::{Answer, Error};

use crate::counters::AdminCounters;
use crate::invariants::check;
use crate::machine::address;

/// The next request of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AdminOperation {
    Join { machine: usize, vertex: Option<Vertex> },
    Replace { machine: usize, node: NodeId, vertex: Vertex },
    Drain { node: NodeId, cancel: bool },
    Cancel { node: NodeId },
    Remove { node: NodeId },
    Set(Change),
}

/// An operation and the time of its next request.
pub(super) struct Task {
    pub id: usize,
    pub operation: AdminOperation,
    pub not_before_us: u64,
    /// When the current request is considered lost.
    pub timeout_at_us: Option<u64>,
}

/// What to do after a reply.
pub(super) enum NextStep {
    Retry { after_us: u64 },
    Continue { operation: AdminOperation, after_us: u64 },
    Done,
}

impl AdminOperation {
    /// Whether the request changes the number of members.
    pub fn resizes(&self) -> bool {
        matches!(self, Self::Join { .. } | Self::Drain { .. } | Self::Cancel { .. } | Self::Remove { .. })
    }

    pub fn machine(&self) -> Option<usize> {
        match self {
            Self::Join { machine, .. } | Self::Replace { machine, .. } => Some(*machine),
            _ => None,
        }
    }

    /// The change to request.
    pub fn change(&self, meta: &Meta) -> Change {
        match self.clone() {
            Self::Join { machine, vertex } => {
                Change::AddMember(member(machine, vertex.unwrap_or(Vertex(meta.cube().peers())), None))
            }
            Self::Replace { machine, node, vertex } => Change::AddMember(member(machine, vertex, Some(node))),
            Self::Drain { node, .. } => Change::Drain { node },
            Self::Cancel { node } => Change::CancelDrain { node },
            Self::Remove { node } => Change::RemoveMember { node },
            Self::Set(change) => change,
        }
    }

    /// Handles a reply.
    pub fn handle_result(
        &mut self,
        result: Result<Answer, Error>,
        counters: &mut AdminCounters,
        finishing: bool,
    ) -> NextStep {
        match result {
            Ok(Answer::Changed(changed)) => self.handle_success(&changed, counters, finishing),
            Ok(other) => crate::invariants::violated(
                "responses are correct",
                &format!("{self:?} got the response {other:?}"),
            ),
            Err(Error::Change(rejection)) => {
                counters.rejections += 1;
                self.handle_rejection(&rejection)
            }
            Err(error) => {
                check!("responses are correct", error.is_transient(), "{self:?} failed permanently: {error}");
                NextStep::Retry { after_us: 100_000 }
            }
        }
    }

    fn handle_success(
        &mut self,
        changed: &Changed,
        counters: &mut AdminCounters,
        finishing: bool,
    ) -> NextStep {
        if let (Some(machine), Changed::Member(member)) = (self.machine(), changed) {
            let ours = member.incarnation == incarnation(machine);
            check!("responses are correct", ours, "{self:?} got the response {member:?}");
        }
        match self.clone() {
            Self::Join { .. } => counters.joins += 1,
            Self::Replace { .. } => counters.replacements += 1,
            Self::Drain { node, cancel: true } => {
                return NextStep::Continue { operation: Self::Cancel { node }, after_us: 800_000 };
            }
            Self::Drain { node, cancel: false } => {
                return NextStep::Continue { operation: Self::Remove { node }, after_us: 500_000 };
            }
            Self::Cancel { .. } => counters.cancels += 1,
            Self::Remove { .. } => counters.leaves += 1,
            Self::Set(Change::SetReplication { .. }) => counters.replications += 1,
            Self::Set(Change::SetReadReplicas { .. }) => counters.readers += 1,
            Self::Set(Change::SetPaused { paused: true }) => {
                counters.pauses += 1;
                let operation = Self::Set(Change::SetPaused { paused: false });
                return NextStep::Continue { operation, after_us: if finishing { 0 } else { 3_000_000 } };
            }
            Self::Set(_) => {}
        }
        NextStep::Done
    }

    fn handle_rejection(&mut self, rejection: &ChangeError) -> NextStep {
        match (self.clone(), rejection) {
            // Another request was faster, or the metadata was outdated.
            (Self::Join { machine, .. }, ChangeError::NotNext { next }) => NextStep::Continue {
                operation: Self::Join { machine, vertex: Some(*next) },
                after_us: 100_000,
            },
            (Self::Join { machine, .. }, ChangeError::VertexTaken { .. } | ChangeError::Draining(_)) => {
                NextStep::Continue { operation: Self::Join { machine, vertex: None }, after_us: 1_000_000 }
            }
            (Self::Remove { .. }, ChangeError::NotEmpty { .. } | ChangeError::NotHighest { .. }) => {
                NextStep::Retry { after_us: 500_000 }
            }
            // The leader has not noticed yet that the connection is lost.
            (Self::Replace { .. }, ChangeError::Alive(_)) => NextStep::Retry { after_us: 500_000 },
            _ => NextStep::Done,
        }
    }
}

/// Incarnations are assigned to machines from 1.
fn incarnation(machine: usize) -> Incarnation {
    Incarnation(machine as u128 + 1)
}

fn member(machine: usize, vertex: Vertex, replaces: Option<NodeId>) -> NewMember {
    NewMember {
        incarnation: incarnation(machine),
        vertex,
        zone: String::new(),
        peer_address: address("peer", incarnation(machine), 1),
        client_address: address("client", incarnation(machine), 1),
        replaces,
    }
}
