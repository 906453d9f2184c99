//! Keeps a late request of Kafka's older protocol out of the next transaction of its producer.
//!
//! Such a request does not name its transaction. So its connection adds a *stamp*: a log index of the coordinator, after which the
//! client has sent the request. The coordinator knows the lowest valid stamp of each [`RequestLane`]. A request with a lower one has no
//! effect, and gets a temporary error with that stamp. Only a client that still waits repeats it, and the repeat has the new stamp.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use serde::{Deserialize, Serialize};

use crate::transaction::{Participant, ProducerEpoch};

/// Lanes that a connection remembers, and refused requests in each of them. Another refusal replaces what is forgotten.
const LANES_MAX: usize = 16;
const REFUSALS_MAX: usize = 64;

/// A request that the coordinator applies if its stamp is valid.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StampedRequest {
    Join(Vec<Participant>),
    Decide {
        commits: bool,
    },
    /// Precedes the offsets for a group. They are held with the stamp of the response, which is valid in this transaction only.
    Offsets(Participant),
}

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
    lane: (ProducerEpoch, RequestLane),
    content: u64,
}

impl StampKey {
    pub fn new(producer: ProducerEpoch, lane: RequestLane, content: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        Self { lane: (producer, lane), content: hasher.finish() }
    }
}

/// The stamps that one connection has earned.
#[derive(Debug, Default)]
pub struct ConnectionStamps(BTreeMap<(ProducerEpoch, RequestLane), LaneStamps>);

#[derive(Debug, Default)]
struct LaneStamps {
    stamp: u64,
    /// The stamps for the repeats of refused requests. Other requests may have been sent before the refusal.
    refusals: BTreeMap<u64, u64>,
}

impl ConnectionStamps {
    /// The stamp of a request that has arrived.
    pub fn arrived(&mut self, key: StampKey) -> u64 {
        let Some(lane) = self.0.get_mut(&key.lane) else { return 0 };
        if let Some(stamp) = lane.refusals.remove(&key.content) {
            lane.stamp = lane.stamp.max(stamp);
        }
        lane.stamp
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
        if self.0.len() >= LANES_MAX && !self.0.contains_key(&key.lane) {
            self.0.pop_first();
        }
        self.0.entry(key.lane).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(lane: RequestLane, content: &str) -> StampKey {
        StampKey::new(ProducerEpoch::first(2), lane, content)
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
    fn a_connection_forgets_old_producers() {
        let mut stamps = ConnectionStamps::default();
        for number in 0..100 {
            let key = StampKey::new(ProducerEpoch::first(2 * number), RequestLane::Changes, ());
            stamps.accepted(key, number);
            assert_eq!(stamps.arrived(key), number);
        }
        assert_eq!(stamps.0.len(), LANES_MAX);
    }
}
