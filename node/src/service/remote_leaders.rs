//! The leaders of the slots of which this peer has no replica, as the other members report them.
//!
//! All peers must name the same leader to Kafka clients. If librdkafka receives the leaders B and A in quick succession while it is
//! at A, it can stay at B for ever (its pull request 5593). The partition then stands still when B is removed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hcube_broker::{Answer, Request};
use hcube_core::ids::{NodeId, ShardId};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::broker::BrokerClient;
use super::error::RequestKind;
use super::member_status::MemberStates;
use super::whole_view;

/// Clients that ask within this time get the same leaders.
const AGE_MAX: Duration = Duration::from_millis(100);
/// A paused member delays the response to a client by this many milliseconds.
const TIMEOUT_MS: u32 = 100;

/// The last known leaders, and when the members were asked.
#[derive(Debug, Default)]
pub(crate) struct RemoteLeaders(Mutex<(Option<Instant>, BTreeMap<ShardId, NodeId>)>);

impl RemoteLeaders {
    /// Empty if this peer has a replica of every slot. A slot whose leader does not respond keeps its last one.
    pub async fn get(&self, broker: &BrokerClient) -> BTreeMap<ShardId, NodeId> {
        let view = broker.view();
        if view.slots().all(|(shard, _)| view.status.shards.contains_key(&shard)) {
            return BTreeMap::new();
        }
        let (asked_at, leaders) = &mut *self.0.lock().await;
        if asked_at.is_none_or(|at| at.elapsed() >= AGE_MAX) {
            let states = MemberStates::new(&view);
            let nodes = view.meta.members.keys().copied().filter(|node| states.is_up(*node) != Some(false));
            let report = |node| async move {
                let reply = broker.request_with(Request::NodeStatus { node }, RequestKind::Other, TIMEOUT_MS);
                let Answer::NodeStatus(slots) = reply.await.ok()?.answer else { return None };
                Some((node, slots))
            };
            let requests: Vec<_> = nodes.map(report).collect();
            let reports = join_all(requests).await.into_iter().flatten().collect();
            leaders.extend(whole_view::leaders(&view, &reports));
            *asked_at = Some(Instant::now());
        }
        leaders.clone()
    }
}
