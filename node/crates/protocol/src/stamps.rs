//! Keeps a late request of Kafka's older protocol out of the next transaction of its producer.
//!
//! Such a request does not name its transaction. So its connection adds a *stamp*: a log index of the coordinator, after which the
//! client has sent the request. The coordinator knows the lowest valid stamp of each [`RequestLane`]. A request with a lower one has no
//! effect, and gets a temporary error with that stamp. Only a client that still waits repeats it, and the repeat has the new stamp.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use hcube_core::ids::Slot;
use serde::{Deserialize, Serialize};

use crate::transaction::ProducerEpoch;

/// Lanes that a connection remembers, and refused requests in each of them. Another refusal replaces what is forgotten.
const LANES_MAX: usize = 16;
const REFUSALS_MAX: usize = 64;

/// The requests of a producer that share a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestLane {
    Changes,
    Offsets,
    Batches,
}

/// The lowest valid stamps in the current epoch of a producer. An abort raises all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ValidStamps {
    /// Each accepted request raises this and the next one, so none of its copies follows it.
    pub changes: u64,
    pub offsets: u64,
    /// After a commit, all batches are stored, and their sequences identify the copies.
    pub batches: u64,
}

/// Identifies a request and its repeats on a connection.
#[derive(Debug, Clone, Copy)]
pub struct StampKey {
    /// That of the coordinator.
    slot: Slot,
    lane: (ProducerEpoch, RequestLane),
    content: u64,
}

impl StampKey {
    pub fn new(slot: Slot, producer: ProducerEpoch, lane: RequestLane, content: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        Self { slot, lane: (producer, lane), content: hasher.finish() }
    }
}

/// The last stamp that a peer has received from each coordinator. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct KnownStamps(Arc<BTreeMap<Slot, u64>>);

impl KnownStamps {
    pub fn accepted(&mut self, key: StampKey, stamp: u64) {
        Arc::make_mut(&mut self.0).insert(key.slot, stamp);
    }
}

/// The stamps that one connection has earned.
#[derive(Debug, Default)]
pub struct ConnectionStamps {
    /// All its requests were sent after these.
    before: KnownStamps,
    lanes: BTreeMap<(ProducerEpoch, RequestLane), LaneStamps>,
}

#[derive(Debug, Default)]
struct LaneStamps {
    stamp: u64,
    /// The stamps for the repeats of refused requests. Other requests may have been sent before the refusal.
    refusals: BTreeMap<u64, u64>,
}

impl ConnectionStamps {
    /// The stamps of a connection that was opened after these.
    pub fn new(known: &KnownStamps) -> Self {
        Self { before: known.clone(), lanes: BTreeMap::new() }
    }

    /// The stamp of a request that has arrived.
    pub fn arrived(&mut self, key: StampKey) -> u64 {
        let before = self.before.0.get(&key.slot).copied().unwrap_or_default();
        let Some(lane) = self.lanes.get_mut(&key.lane) else { return before };
        if let Some(stamp) = lane.refusals.remove(&key.content) {
            lane.stamp = lane.stamp.max(stamp);
        }
        lane.stamp.max(before)
    }

    pub fn accepted(&mut self, key: StampKey, stamp: u64) {
        self.lane(key).stamp = stamp;
    }

    pub fn refused(&mut self, key: StampKey, stamp: u64) {
        let refusals = &mut self.lane(key).refusals;
        if refusals.len() >= REFUSALS_MAX {
            refusals.pop_first();
        }
        refusals.insert(key.content, stamp);
    }

    fn lane(&mut self, key: StampKey) -> &mut LaneStamps {
        if self.lanes.len() >= LANES_MAX && !self.lanes.contains_key(&key.lane) {
            self.lanes.pop_first();
        }
        self.lanes.entry(key.lane).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(lane: RequestLane, content: &str) -> StampKey {
        StampKey::new(Slot(0), ProducerEpoch::first(2), lane, content)
    }

    #[test]
    fn only_the_repeat_of_a_refused_request_earns_its_stamp() {
        let mut stamps = ConnectionStamps::default();
        stamps.refused(key(RequestLane::Batches, "first"), 7);
        assert_eq!(stamps.arrived(key(RequestLane::Batches, "sent behind it")), 0);
        assert_eq!(stamps.arrived(key(RequestLane::Changes, "first")), 0);
        assert_eq!(stamps.arrived(key(RequestLane::Batches, "first")), 7);
        assert_eq!(stamps.arrived(key(RequestLane::Batches, "sent behind it")), 7);
    }

    #[test]
    fn a_connection_has_the_stamps_from_before_it_was_opened() {
        let mut known = KnownStamps::default();
        known.accepted(key(RequestLane::Changes, "abort"), 7);
        let mut stamps = ConnectionStamps::new(&known);
        known.accepted(key(RequestLane::Changes, "join"), 9);
        assert_eq!(stamps.arrived(key(RequestLane::Batches, "batch")), 7);
    }

    #[test]
    fn a_connection_forgets_old_producers() {
        let mut stamps = ConnectionStamps::default();
        for number in 0..100 {
            let key = StampKey::new(Slot(0), ProducerEpoch::first(2 * number), RequestLane::Changes, ());
            stamps.accepted(key, number);
            assert_eq!(stamps.arrived(key), number);
        }
        assert_eq!(stamps.lanes.len(), LANES_MAX);
    }
}
