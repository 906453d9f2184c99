//! Watches a compacted topic, as the fetches of Kafka's consumers do.

use std::collections::BTreeMap;

use hcube_protocol::request::TopicRef;
use hcube_protocol::transaction::Isolation;
use hcube_protocol::{LocalRecords, ProbeMode, RequestId, WatchRequest, WatchedPartition, WatchedTopic};

use crate::invariants::check;
use crate::simulation::Simulation;
use crate::streams::once_in;

/// A leader relies on a confirmation for 100 ms of its own clock.
const CONFIRMATION_US: u64 = 110_000;

#[derive(Debug, Default)]
pub(crate) struct TableWatcher {
    /// The acknowledged end of each partition, by time.
    ends: BTreeMap<u64, Vec<u64>>,
    /// When each watch was sent, and its offsets.
    in_flight: BTreeMap<RequestId, (u64, Vec<u64>)>,
    /// How often a watch has reported that a partition is at its end.
    pub caught_up: u64,
}

impl TableWatcher {
    pub fn observe_ends(&mut self, now_us: u64, ends: Vec<u64>) {
        self.ends.insert(now_us, ends);
    }

    /// Watches all partitions from these offsets on.
    pub fn send(&mut self, sim: &mut Simulation, at: usize, topic: &TopicRef, offsets: Vec<u64>) {
        let rng = &mut sim.streams.clients;
        let is_polled = once_in(rng, 2);
        let partitions =
            (0..).zip(&offsets).map(|(partition, &from)| WatchedPartition { partition, from, is_polled });
        let request = WatchRequest {
            topics: vec![WatchedTopic { topic: topic.clone(), partitions: partitions.collect() }],
            mode: ProbeMode { isolation: Isolation::Committed, may_lag: once_in(rng, 2) },
            waits: !once_in(rng, 4),
        };
        let wait_us = rng.below(500_000);
        self.in_flight.insert(sim.watch(at, request, wait_us), (sim.time_us, offsets));
    }

    pub fn check_responses(&mut self, sim: &mut Simulation) {
        for (id, found) in sim.watched.drain(..) {
            let (sent_us, offsets) = self.in_flight.remove(&id).expect("a watch has one response");
            let ends = self.ends.range(..sent_us.saturating_sub(CONFIRMATION_US)).next_back();
            for (partition, from) in offsets.into_iter().enumerate() {
                let (end, is_at_end) = match found[partition] {
                    LocalRecords::AtEnd(bounds) => (bounds.end, true),
                    LocalRecords::Available { bounds, .. } => (bounds.end, false),
                    LocalRecords::Unknown => continue,
                };
                check!("responses are correct", is_at_end == (from >= end), "{found:?} from {from}");
                let acknowledged = ends.map_or(0, |(_, ends)| ends[partition]);
                check!(
                    "a watch of a compacted topic reports no old end",
                    end >= acknowledged,
                    "partition {partition} ends at {end}, but had reached {acknowledged}"
                );
                self.caught_up += u64::from(is_at_end);
            }
        }
    }
}
