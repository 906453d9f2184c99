//! The metric of the traffic between zones.

use hcube_protocol::Frame;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TrafficLabel {
    traffic: &'static str,
}

/// Counts the frames that arrive from other zones.
#[derive(Debug, Clone)]
pub(crate) struct CrossZoneBytes {
    family: Family<TrafficLabel, Counter>,
    replication: Counter,
    forwarding: Counter,
}

impl Default for CrossZoneBytes {
    fn default() -> Self {
        let family = Family::<TrafficLabel, Counter>::default();
        let counter = |traffic| family.get_or_create(&TrafficLabel { traffic }).clone();
        let replication = counter("replication");
        let forwarding = counter("forwarding");
        Self { family, replication, forwarding }
    }
}

impl CrossZoneBytes {
    #[rustfmt::skip] // One metric a line.
    pub(super) fn register(&self, r: &mut Registry) {
        r.register_with_unit("cross_zone", "Bytes received from peers in other zones, by traffic: replication by Raft, or forwarding of requests, responses and the records for new replicas", Unit::Bytes, self.family.clone());
    }

    pub fn count(&self, frame: &Frame, bytes: usize) {
        let counter = match frame {
            Frame::Raft(_) | Frame::Clock { .. } | Frame::Pulse(_) => &self.replication,
            Frame::Request(_) | Frame::Response(_) | Frame::Cancel(_) => &self.forwarding,
        };
        counter.inc_by(bytes as u64);
    }
}
