//! The table of requests in progress at this peer.

pub(crate) mod call;
pub(crate) mod pipelines;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};

use hcube_core::ids::NodeId;
use hcube_core::rng::Rng;

use self::call::{Call, CallId, CallState, Origin};
use self::pipelines::{Pipelines, TurnTarget};

const ENDED: &str = "the call is in progress";

/// All calls of a peer.
#[derive(Debug)]
pub(crate) struct Calls {
    all: BTreeMap<CallId, Call>,
    by_origin: BTreeMap<Origin, CallId>,
    wakes: BTreeSet<(u64, CallId)>,
    parked: BTreeSet<CallId>,
    /// The parked calls to dispatch next.
    queue: BTreeSet<CallId>,
    pub pipelines: Pipelines,
    bytes: usize,
    last: CallId,
}

impl Calls {
    /// IDs start at a random number, so that responses to calls of an earlier process match no call.
    pub fn new(rng: &mut Rng) -> Self {
        Self {
            all: BTreeMap::new(),
            by_origin: BTreeMap::new(),
            wakes: BTreeSet::new(),
            parked: BTreeSet::new(),
            bytes: 0,
            last: rng.next_u64() >> 1,
            queue: BTreeSet::new(),
            pipelines: Pipelines::new(rng.next_u64()),
        }
    }

    /// An ID that no call has.
    pub fn new_id(&mut self) -> CallId {
        self.last += 1;
        self.last
    }

    pub fn insert(&mut self, call: Call) -> CallId {
        let id = self.new_id();
        self.bytes += call.request.bytes();
        let before = self.by_origin.insert(call.origin, id);
        // A link may deliver the request of another peer twice.
        assert!(
            before.is_none() || matches!(call.origin, Origin::Peer(..)),
            "two calls of {:?}",
            call.origin
        );
        self.wakes.insert((call.wake_ms, id));
        self.pipelines.wait(id, &call);
        self.parked.insert(id);
        self.all.insert(id, call);
        self.queue.insert(id);
        id
    }

    pub fn remove(&mut self, id: CallId) -> Option<Call> {
        let call = self.all.remove(&id)?;
        self.bytes -= call.request.bytes();
        self.by_origin.remove(&call.origin);
        self.wakes.remove(&(call.wake_ms, id));
        self.pipelines.remove(id, &call);
        self.parked.remove(&id);
        assert!(self.bytes == 0 || !self.all.is_empty(), "the size of a request has changed");
        Some(call)
    }

    /// For an ID that was stored. Its call may have timed out or been cancelled since.
    pub fn get(&self, id: CallId) -> Option<&Call> {
        self.all.get(&id)
    }

    pub fn get_mut(&mut self, id: CallId) -> Option<&mut Call> {
        self.all.get_mut(&id)
    }

    pub fn set_state(&mut self, id: CallId, state: CallState) {
        let call = self.all.get_mut(&id).expect(ENDED);
        call.state = state;
        if state == CallState::Parked {
            self.pipelines.wait(id, call);
            self.parked.insert(id);
        } else {
            self.parked.remove(&id);
        }
    }

    pub fn wake_at(&mut self, id: CallId, wake_ms: u64) {
        let call = self.all.get_mut(&id).expect(ENDED);
        self.wakes.remove(&(call.wake_ms, id));
        call.wake_ms = wake_ms.min(call.deadline_ms);
        self.wakes.insert((call.wake_ms, id));
    }

    pub fn by_origin(&self, origin: Origin) -> Option<CallId> {
        self.by_origin.get(&origin).copied()
    }

    /// Calls whose `wake_ms` has passed.
    pub fn due(&self, now_ms: u64) -> Vec<CallId> {
        self.wakes.range(..=(now_ms, CallId::MAX)).map(|(_, id)| *id).collect()
    }

    /// Queues the parked calls that match.
    pub fn retry_parked(&mut self, matches: impl Fn(&Call) -> bool) {
        self.queue.extend(self.parked.iter().filter(|id| matches(&self.all[id])));
    }

    /// Parks a call and queues it. In a pipeline, the first waiting publish is queued.
    pub fn retry(&mut self, id: CallId) {
        self.set_state(id, CallState::Parked);
        if !self.pipelines.retry(&self.all[&id]) {
            self.queue.insert(id);
        }
    }

    /// The next call to dispatch.
    pub fn take_queued(&mut self) -> Option<CallId> {
        std::iter::from_fn(|| self.queue.pop_first().or_else(|| self.pipelines.take_due()))
            .find(|id| self.parked.contains(id))
    }

    /// See [`Pipelines::take_turn`].
    pub fn take_turn(&mut self, id: CallId, target: TurnTarget) -> bool {
        let number = self.new_id();
        self.pipelines.take_turn(id, self.all.get_mut(&id).expect(ENDED), number, target)
    }

    /// Lets the next publish follow a call that was just served or forwarded.
    pub fn end_turn(&mut self, id: CallId) {
        if let Some(call) = self.all.get(&id) {
            self.pipelines.end_turn(call);
        }
    }

    /// Calls of this peer that have not changed anything. They can be cancelled when the peer disconnects.
    pub fn reads_of(&self, node: NodeId) -> Vec<Origin> {
        let is_read = |call: &&Call| {
            let is_read = !call.request.properties().mutates || call.state == CallState::Group;
            matches!(call.origin, Origin::Peer(from, _) if from == node) && is_read
        };
        self.all.values().filter(is_read).map(|call| call.origin).collect()
    }

    pub fn find_all(&self, matches: impl Fn(&Call) -> bool) -> Vec<CallId> {
        self.all.iter().filter(|(_, call)| matches(call)).map(|(id, _)| *id).collect()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Memory use of the requests.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Index<CallId> for Calls {
    type Output = Call;

    fn index(&self, id: CallId) -> &Call {
        self.all.get(&id).expect(ENDED)
    }
}

impl IndexMut<CallId> for Calls {
    fn index_mut(&mut self, id: CallId) -> &mut Call {
        self.all.get_mut(&id).expect(ENDED)
    }
}
