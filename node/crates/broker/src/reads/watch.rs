//! Watches: one event probes many partitions, and waits until any of them has records.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{ShardId, TopicId};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Pull, StartPosition, TopicRef};
use hcube_protocol::transaction::Isolation;
use hcube_protocol::{Action, LocalRecords, PartitionId, Request, RequestId, WatchRequest, WatchedTopic};

use super::probe::probe;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// How long watches wait for the confirmation of a leadership.
const CONFIRMATION_TIMEOUT_MS: u64 = 1_000;

#[derive(Debug)]
struct Watch {
    request: WatchRequest,
    began_ms: u64,
    found: Vec<LocalRecords>,
    /// The number of shards whose confirmation it waits for.
    unconfirmed: usize,
    /// False once a confirmation has failed.
    may_confirm: bool,
}

impl Watch {
    /// Probes all partitions. Returns a request for each shard to confirm.
    fn probe_all(&mut self, cx: &Context<'_>, may_confirm: bool) -> BTreeMap<ShardId, Pull> {
        let mut confirmations = BTreeMap::new();
        self.found.clear();
        for WatchedTopic { topic, partitions } in &self.request.topics {
            for watched in partitions {
                let probed =
                    probe(cx, topic, watched.partition, watched.from, self.request.mode, self.began_ms);
                let found = probed.unwrap_or(LocalRecords::Unknown);
                match probed {
                    Err(shard) if may_confirm => {
                        confirmations.entry(shard).or_insert_with(|| confirmation(topic, watched.partition));
                    }
                    _ => self.request.waits &= watched.is_idle(found),
                }
                self.found.push(found);
            }
        }
        confirmations
    }

    fn is_over(&self) -> bool {
        !self.request.waits && self.unconfirmed == 0
    }
}

/// A leader confirms its leadership before it returns the latest offset.
fn confirmation(topic: &TopicRef, partition: u16) -> Pull {
    Pull {
        topic: topic.clone(),
        partition,
        from: StartPosition::Latest,
        max_records: 0,
        max_bytes: 1,
        wait_ms: 0,
        replica: None,
        leader: true,
        isolation: Isolation::Visible,
        may_lag: false,
    }
}

/// The watches that wait.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_id: BTreeMap<RequestId, Watch>,
    /// With the index of the topic in the request, and that of its first partition in the result.
    by_topic: BTreeMap<(TopicId, RequestId), (usize, usize)>,
    /// A shard has one confirmation at a time, which these watches wait for.
    confirming: BTreeMap<ShardId, Vec<RequestId>>,
    /// The partitions with a new batch or marker since the last [`Self::wake`].
    appended: BTreeSet<PartitionId>,
    /// Whether a replica has lost its leadership or its state since then.
    is_outdated: bool,
}

impl Watches {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match notice {
            PeerNotice::Applied { command: SlotCommand::Publish { partition, .. }, .. }
                if !self.by_id.is_empty() =>
            {
                self.appended.insert(*partition);
            }
            PeerNotice::Resigned(_) | PeerNotice::Restored { .. } | PeerNotice::Destroyed { .. } => {
                self.is_outdated = true
            }
            PeerNotice::Answered { origin: Origin::Watches(shard), result } => {
                for id in self.confirming.remove(shard).expect("watches have asked") {
                    let watch = self.by_id.get_mut(&id).expect("a watch outlasts its confirmations");
                    watch.unconfirmed -= 1;
                    watch.may_confirm &= result.is_ok();
                    if watch.unconfirmed == 0 {
                        let watch = self.remove(id);
                        self.serve(cx, id, watch);
                    }
                }
            }
            _ => {}
        }
    }

    pub fn begin(&mut self, cx: &mut Context<'_>, id: RequestId, request: WatchRequest) {
        let found = Vec::with_capacity(request.topics.iter().map(|watched| watched.partitions.len()).sum());
        let began_ms = cx.env.now.mono_ms;
        self.serve(cx, id, Watch { request, began_ms, found, unconfirmed: 0, may_confirm: true });
    }

    /// Responds to a watch, or lets it wait.
    fn serve(&mut self, cx: &mut Context<'_>, id: RequestId, mut watch: Watch) {
        for (shard, pull) in watch.probe_all(cx, watch.may_confirm) {
            let waiting = self.confirming.entry(shard).or_default();
            if waiting.is_empty() {
                cx.call(Origin::Watches(shard), Request::Pull(pull), CONFIRMATION_TIMEOUT_MS);
            }
            waiting.push(id);
            watch.unconfirmed += 1;
        }
        if watch.is_over() {
            return cx.actions.push(Action::Watched { id, found: watch.found });
        }
        let mut first = 0;
        for (index, watched) in watch.request.topics.iter().enumerate() {
            self.by_topic.insert((watched.topic.id, id), (index, first));
            first += watched.partitions.len();
        }
        self.by_id.insert(id, watch);
    }

    /// Ends the watches that have news. It runs once for many entries, so that a response has all their partitions.
    pub fn wake(&mut self, cx: &mut Context<'_>) {
        let mut ready = BTreeSet::new();
        if std::mem::take(&mut self.is_outdated) {
            for (id, watch) in self.by_id.iter_mut().filter(|(_, watch)| watch.unconfirmed == 0) {
                watch.probe_all(cx, false);
                ready.extend(watch.is_over().then_some(*id));
            }
        }
        for (topic, partition) in std::mem::take(&mut self.appended) {
            let watching = self.by_topic.range((topic, RequestId(0))..=(topic, RequestId(u64::MAX)));
            for ((_, id), (index, first)) in watching {
                let Watch { request, found, began_ms, .. } = self.by_id.get_mut(id).expect("the watch waits");
                let WatchedTopic { topic, partitions } = &request.topics[*index];
                // The watch has other partitions of the topic.
                let Some(at) = partitions.iter().position(|watched| watched.partition == partition) else {
                    continue;
                };
                let probed = probe(cx, topic, partition, partitions[at].from, request.mode, *began_ms);
                found[first + at] = probed.unwrap_or(LocalRecords::Unknown);
                if !partitions[at].is_idle(found[first + at]) {
                    ready.insert(*id);
                }
            }
        }
        ready.into_iter().for_each(|id| self.end(cx, id));
    }

    /// Ends the wait for records, unless the watch has its response already.
    pub fn end(&mut self, cx: &mut Context<'_>, id: RequestId) {
        // Records have ended the watch first.
        let Some(watch) = self.by_id.get_mut(&id) else { return };
        watch.request.waits = false;
        if watch.is_over() {
            cx.actions.push(Action::Watched { id, found: self.remove(id).found });
        }
    }

    fn remove(&mut self, id: RequestId) -> Watch {
        let watch = self.by_id.remove(&id).expect("the watch waits");
        for watched in &watch.request.topics {
            self.by_topic.remove(&(watched.topic.id, id));
        }
        watch
    }
}

#[cfg(test)]
mod tests;
