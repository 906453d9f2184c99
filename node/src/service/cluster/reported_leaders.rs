//! Asks the members which slots they lead, before Kafka clients receive the leaders.
//!
//! A client may notice the end of a leader before this peer does, and librdkafka waits a second if it is sent there again. While
//! the request to such a member fails, this peer notices the broken link too.
//!
//! All peers must also name the same leader, with or without a replica of the slot. If librdkafka receives the leaders B and A in
//! quick succession while it is at A, it can stay at B for ever (its pull request 5593). The partition then stands still when B
//! is removed.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::request::ask;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::member_status::MemberStates;
use super::whole_view;
use crate::service::broker::BrokerClient;
use crate::service::error::RequestKind;

/// Timeout of a request. A paused member delays the response to a client by one or two of them, until its link counts as broken.
const TIMEOUT_MS: u32 = 100;

/// The last known leaders, and when the members were asked.
#[derive(Debug, Default)]
pub(crate) struct ReportedLeaders(Mutex<(Option<Instant>, BTreeMap<ShardId, NodeId>)>);

impl ReportedLeaders {
    /// Callers that wait at the same time share their requests. A slot whose leader does not respond keeps its last one.
    pub async fn get(&self, broker: &BrokerClient) -> BTreeMap<ShardId, NodeId> {
        let called_at = Instant::now();
        let (asked_at, leaders) = &mut *self.0.lock().await;
        if asked_at.is_none_or(|at| at < called_at) {
            *asked_at = Some(Instant::now());
            let view = broker.view();
            let report = |node| async move {
                let reply = broker.request_with(ask::NodeStatus { node }, RequestKind::Other, TIMEOUT_MS);
                Some((node, reply.await.ok()?.answer))
            };
            let requests = MemberStates::new(&view).to_ask().into_iter().map(report);
            let reports = join_all(requests).await.into_iter().flatten().collect();
            leaders.extend(whole_view::leaders(&view, &reports));
        }
        leaders.clone()
    }
}
