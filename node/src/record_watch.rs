//! Watches: one input of the core probes many partitions, and waits until any of them has records.

use std::collections::{BTreeMap, BTreeSet};

use hcube_broker::request::TopicRef;
use hcube_broker::{LocalRecords, Peer, ProbeMode, RequestId};
use hcube_core::ids::TopicId;
use tokio::sync::oneshot;

/// What to watch.
#[derive(Debug)]
pub(crate) struct WatchRequest {
    /// Each topic at most once.
    pub topics: Vec<WatchedTopic>,
    pub mode: ProbeMode,
    /// Whether to wait while all partitions are at their end.
    pub waits: bool,
}

#[derive(Debug)]
pub(crate) struct WatchedTopic {
    pub topic: TopicRef,
    /// Each partition at most once.
    pub partitions: Vec<WatchedPartition>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct WatchedPartition {
    pub partition: u16,
    pub from: u64,
    /// Whether the reader waits for it at another peer too. [`LocalRecords::Unknown`] then does not end the wait.
    pub is_polled: bool,
}

impl WatchedPartition {
    fn is_idle(self, found: LocalRecords) -> bool {
        matches!(found, LocalRecords::AtEnd(_)) || (self.is_polled && found == LocalRecords::Unknown)
    }
}

/// The watches that wait. The core owns them.
#[derive(Debug, Default)]
pub(crate) struct WaitingWatches {
    by_id: BTreeMap<RequestId, WaitingWatch>,
    /// With the index of the topic in the request, and that of its first partition in the result.
    by_topic: BTreeMap<(TopicId, RequestId), (usize, usize)>,
}

#[derive(Debug)]
struct WaitingWatch {
    request: WatchRequest,
    found: Vec<LocalRecords>,
    reply: oneshot::Sender<Vec<LocalRecords>>,
}

impl WaitingWatches {
    /// The reply has a result for each partition, in the order of the request.
    pub fn begin(
        &mut self,
        peer: &mut Peer,
        id: RequestId,
        request: WatchRequest,
        reply: oneshot::Sender<Vec<LocalRecords>>,
    ) {
        let mut found =
            Vec::with_capacity(request.topics.iter().map(|watched| watched.partitions.len()).sum());
        let mut waits = request.waits;
        for WatchedTopic { topic, partitions } in &request.topics {
            for watched in partitions {
                let records = peer.probe(topic, watched.partition, watched.from, request.mode);
                waits &= watched.is_idle(records);
                found.push(records);
            }
        }
        if !waits {
            let _gone = reply.send(found);
            return;
        }
        let mut first = 0;
        for (index, watched) in request.topics.iter().enumerate() {
            self.by_topic.insert((watched.topic.id, id), (index, first));
            first += watched.partitions.len();
        }
        self.by_id.insert(id, WaitingWatch { request, found, reply });
    }

    /// Ends the watches whose partitions have received records.
    pub fn wake(&mut self, peer: &mut Peer) {
        let mut ready = BTreeSet::new();
        for (topic, partition) in peer.take_appended() {
            let watching = self.by_topic.range((topic, RequestId(0))..=(topic, RequestId(u64::MAX)));
            for ((_, id), (index, first)) in watching {
                let Some(WaitingWatch { request, found, .. }) = self.by_id.get_mut(id) else { continue };
                let WatchedTopic { topic, partitions } = &request.topics[*index];
                let Some(at) = partitions.iter().position(|watched| watched.partition == partition) else {
                    continue;
                };
                found[first + at] = peer.probe(topic, partition, partitions[at].from, request.mode);
                if !partitions[at].is_idle(found[first + at]) {
                    ready.insert(*id);
                }
            }
        }
        ready.into_iter().for_each(|id| self.end(id));
    }

    /// Sends the reply of a watch, if it still waits.
    pub fn end(&mut self, id: RequestId) {
        let Some(WaitingWatch { request, found, reply }) = self.by_id.remove(&id) else { return };
        for watched in &request.topics {
            self.by_topic.remove(&(watched.topic.id, id));
        }
        let _gone = reply.send(found);
    }
}
