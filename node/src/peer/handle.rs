//! Requests to a running peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hcube_broker::Status;
use hcube_core::ids::{ClusterId, NodeId};
use hcube_log::identity::MemberIdentity;
use hcube_metadata::Meta;
use hcube_protocol::{
    Error, Event, LocalRecords, PublishConnection, Reply, Request, RequestId, WatchRequest,
};
use tokio::sync::{oneshot, watch};

use super::core_runtime::CoreRuntime;
use super::inbox::{ClientRequest, CoreInput, CoreSender};
use super::metrics::Metrics;

/// Limit of the client requests in flight. More are refused.
const REQUESTS_MAX: usize = 10_000;

/// A handle to a running peer, for the requests of its clients. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Handle {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    member: MemberIdentity,
    inputs: CoreSender,
    core: CoreRuntime,
    status: watch::Receiver<Arc<Status>>,
    meta: watch::Receiver<Arc<Meta>>,
    metrics: Arc<Metrics>,
    next_request: AtomicU64,
    in_flight: AtomicUsize,
    closing: AtomicBool,
}

impl Handle {
    pub(crate) fn new(
        member: MemberIdentity,
        inputs: CoreSender,
        core: CoreRuntime,
        status: watch::Receiver<Arc<Status>>,
        meta: watch::Receiver<Arc<Meta>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let shared = Shared {
            member,
            inputs,
            core,
            status,
            meta,
            metrics,
            next_request: AtomicU64::new(1),
            in_flight: AtomicUsize::new(0),
            closing: AtomicBool::new(false),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The runtime of the core, for connections that use the core constantly.
    pub(crate) fn core(&self) -> &CoreRuntime {
        &self.shared.core
    }

    /// Sends a request and waits for the reply, which arrives within `timeout_ms` plus one tick.
    ///
    /// Dropping the future cancels the request, but it may still be executed, like one that timed out. A node that
    /// shuts down accepts no requests, and replies to pending ones that their outcome is unknown.
    pub async fn request(&self, request: Request, timeout_ms: u32) -> Reply {
        self.send(request, timeout_ms, None).await
    }

    /// Like [`Self::request`], but the request is sent before this function returns. So requests reach the core in the order of
    /// the calls, in whatever order their futures are polled.
    pub(crate) fn send(
        &self,
        request: Request,
        timeout_ms: u32,
        connection: Option<PublishConnection>,
    ) -> impl Future<Output = Reply> + use<> {
        let began = Instant::now();
        let kind = request.properties().label;
        let sent = InFlight::begin(&self.shared, request.is_long_poll()).map(|in_flight| {
            let (reply, receiver) = oneshot::channel();
            let request = ClientRequest { id: in_flight.id, request, timeout_ms, connection, reply };
            self.shared.inputs.send(CoreInput::Request(request));
            (in_flight, receiver)
        });
        let handle = self.clone();
        async move {
            let reply = match sent {
                Some((mut in_flight, receiver)) => {
                    let reply = receiver.await;
                    in_flight.replied = true;
                    reply.unwrap_or_else(|_ended| handle.refusal(Error::OutcomeUnknown))
                }
                None => handle.refusal(Error::Overloaded),
            };
            handle.shared.metrics.request_ended(kind, &reply, began.elapsed());
            reply
        }
    }

    /// Probes partitions, and waits until one of them has records or `stop` completes. Returns a result for each partition, or
    /// none at all if the peer ends.
    pub(crate) async fn watch(
        &self,
        request: WatchRequest,
        stop: impl Future<Output = ()>,
    ) -> Vec<LocalRecords> {
        let id = RequestId(self.shared.next_request.fetch_add(1, Ordering::Relaxed));
        let (reply, mut found) = oneshot::channel();
        let waits = request.waits;
        self.shared.inputs.send(CoreInput::Watch { id, request, reply });
        if waits {
            let mut open = OpenWatch { inputs: &self.shared.inputs, id: Some(id) };
            tokio::select! {
                biased;
                found = &mut found => {
                    open.id = None;
                    return found.unwrap_or_default();
                }
                () = stop => {}
            }
        }
        found.await.unwrap_or_default()
    }

    fn refusal(&self, error: Error) -> Reply {
        Reply { result: Err(error), path: vec![self.shared.status.borrow().vertex] }
    }

    /// The current status, at most 50 ms old.
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.shared.status.borrow())
    }

    /// Whether the peer is ill in a way that also delays the requests that it forwards.
    pub(crate) fn has_bad_links(&self) -> bool {
        self.shared.status.borrow().observations.illness.is_some_and(hcube_protocol::Illness::affects_links)
    }

    /// Waits for a status that satisfies the condition. Returns `None` if the peer ends before.
    pub async fn wait_for_status(&self, condition: impl Fn(&Status) -> bool) -> Option<Arc<Status>> {
        let mut status = self.shared.status.clone();
        status.wait_for(|status| condition(status)).await.ok().map(|status| Arc::clone(&status))
    }

    /// The metadata as this peer has applied it: members, placement and topics.
    pub fn meta(&self) -> Arc<Meta> {
        Arc::clone(&self.shared.meta.borrow())
    }

    /// Waits for metadata that satisfies the condition. Returns `None` if the peer ends before.
    pub async fn wait_for_meta(&self, condition: impl Fn(&Meta) -> bool) -> Option<Arc<Meta>> {
        let mut meta = self.shared.meta.clone();
        meta.wait_for(|meta| condition(meta)).await.ok().map(|meta| Arc::clone(&meta))
    }

    pub fn cluster(&self) -> ClusterId {
        self.shared.member.cluster
    }

    pub fn node(&self) -> NodeId {
        self.shared.member.node
    }

    /// Number of client requests in flight on this peer.
    pub fn requests_in_flight(&self) -> usize {
        self.shared.in_flight.load(Ordering::Relaxed)
    }

    /// Transfers leadership to other peers and waits until that is done. Returns the number of shards that are left
    /// after the timeout.
    pub(crate) async fn hand_off(&self, timeout: Duration) -> usize {
        self.shared.inputs.event(Event::ShuttingDown);
        let handed_over = self.wait_for_status(|status| transferable_shards(status) == 0);
        match tokio::time::timeout(timeout, handed_over).await {
            Ok(_) => 0,
            Err(_elapsed) => transferable_shards(&self.status()),
        }
    }

    pub(crate) fn close(&self) {
        self.shared.closing.store(true, Ordering::Relaxed);
    }
}

/// Shards led by this peer that another connected peer could lead.
fn transferable_shards(status: &Status) -> usize {
    let led = status.shards.iter().filter(|(_, shard)| shard.leader == Some(status.node));
    let placements = led.filter_map(|(shard, _)| status.meta.placement_of(*shard));
    placements.filter(|placement| placement.voting_nodes().any(|node| status.links.contains(&node))).count()
}

/// Ends a watch if it is dropped with an ID.
struct OpenWatch<'h> {
    inputs: &'h CoreSender,
    id: Option<RequestId>,
}

impl Drop for OpenWatch<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            self.inputs.send(CoreInput::EndWatch(id));
        }
    }
}

/// Counts a request in flight. Cancels it if dropped without a reply.
struct InFlight {
    shared: Arc<Shared>,
    id: RequestId,
    replied: bool,
}

impl InFlight {
    /// Long polls may use only half of the limit, so that other requests still get through.
    fn begin(shared: &Arc<Shared>, is_long_poll: bool) -> Option<Self> {
        let limit = if is_long_poll { REQUESTS_MAX / 2 } else { REQUESTS_MAX };
        let before = shared.in_flight.fetch_add(1, Ordering::Relaxed);
        if before >= limit || shared.closing.load(Ordering::Relaxed) {
            shared.in_flight.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        let id = RequestId(shared.next_request.fetch_add(1, Ordering::Relaxed));
        Some(Self { shared: Arc::clone(shared), id, replied: false })
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.shared.in_flight.fetch_sub(1, Ordering::Relaxed);
        if !self.replied {
            self.shared.inputs.event(Event::Cancel(self.id));
        }
    }
}
