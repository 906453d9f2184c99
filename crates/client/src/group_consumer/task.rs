//! The background task of a group's consumer: pulls messages, acknowledges them and renews their leases.
//!
//! At most one request with acknowledgements is in flight, so that they arrive in order. Those that become due meanwhile
//! share the next request. Beside it, one pull can wait for messages.

use std::sync::Arc;
use std::time::Duration;

use hcube_api::groups::{GroupAcks, GroupDescription, PullGroup};
use hcube_core::consumer_group::GroupOrder;
use hcube_core::topic::Name;
use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::LeasedChunk;
use super::lease::LeaseTracker;
use super::shared::GroupShared;
use crate::client::{Client, LeasedBatch};
use crate::error::Error;

/// How long a pull waits for messages, in milliseconds.
const WAIT_MS: u32 = 20_000;
/// Maximum size of the messages in a pull, in bytes.
const PULL_BYTES: u32 = 4 << 20;
/// Maximum delay of the acknowledgements of a lease that has unfinished messages.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a closed consumer waits for the response to its last pull. The messages of a response that it does not receive
/// stay leased.
const LAST_PULL_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct GroupTask {
    client: Client,
    topic: Name,
    group: Name,
    is_ordered: bool,
    follow: bool,
    shared: Arc<GroupShared>,
    /// `None` after the consumer was closed.
    chunks: Option<mpsc::Sender<LeasedChunk>>,
    leases: Vec<OpenLease>,
    requests: JoinSet<Result<Reply, Error>>,
    /// The pull that waits for messages.
    waiting: Option<AbortHandle>,
    /// Whether an acknowledgement has overtaken that pull. It may have freed messages that the pull could not get.
    is_overtaken: bool,
    is_acknowledging: bool,
    /// Whether the last pull without a wait returned nothing.
    is_at_end: bool,
}

struct OpenLease {
    tracker: Arc<LeaseTracker>,
    /// When the lease began or was renewed.
    renewed: Instant,
}

/// Response to a request.
struct Reply {
    /// The acknowledgements of the request.
    acks: GroupAcks,
    batch: LeasedBatch,
    /// `None` for a request without a pull.
    permit: Option<OwnedPermit<LeasedChunk>>,
}

impl GroupTask {
    pub(super) fn new(
        client: Client,
        group: &GroupDescription,
        follow: bool,
        shared: Arc<GroupShared>,
        chunks: mpsc::Sender<LeasedChunk>,
    ) -> Self {
        Self {
            client,
            topic: group.topic.clone(),
            group: group.group.clone(),
            is_ordered: group.order == GroupOrder::Partition,
            follow,
            shared,
            chunks: Some(chunks),
            leases: Vec::new(),
            requests: JoinSet::new(),
            waiting: None,
            is_overtaken: false,
            is_acknowledging: false,
            is_at_end: false,
        }
    }

    /// Runs until the consumer is closed and all messages have an outcome, or a request fails.
    pub(super) async fn run(mut self, lease_time: Duration) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let mut flushes = interval(FLUSH_INTERVAL);
        flushes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut flush = false;
        let mut last_pull = std::pin::pin!(sleep(Duration::ZERO));
        loop {
            if !self.is_acknowledging {
                let acks = self.due_acks(flush, lease_time / 3);
                flush = false;
                if !acks.is_empty() {
                    self.acknowledge(acks);
                }
            }
            self.pull_ahead();
            let is_idle = self.leases.is_empty() && self.requests.is_empty();
            if is_idle && (self.chunks.is_none() || self.is_at_end) {
                return Ok(());
            }
            tokio::select! {
                Some(ended) = self.requests.join_next() => match ended {
                    Ok(reply) => self.receive(reply?),
                    Err(ended) => if let Ok(panic) = ended.try_into_panic() {
                        std::panic::resume_unwind(panic);
                    },
                },
                () = shared.changed() => {}
                _ = flushes.tick(), if !self.leases.is_empty() => flush = true,
                () = closed(self.chunks.as_ref()) => {
                    self.chunks = None;
                    last_pull.as_mut().reset(Instant::now() + LAST_PULL_TIMEOUT);
                }
                () = &mut last_pull, if self.chunks.is_none() && self.waiting.is_some() => {
                    self.waiting.take().inspect(AbortHandle::abort);
                }
            }
        }
    }

    /// Returns the outcomes of complete leases, with `flush` also those of the others, and the leases to renew.
    fn due_acks(&mut self, flush: bool, renew_after: Duration) -> GroupAcks {
        let (mut acks, now) = (GroupAcks::default(), Instant::now());
        self.leases.retain_mut(|lease| {
            if !flush && !lease.tracker.is_complete() {
                return true;
            }
            if lease.tracker.acknowledge(&mut acks) {
                // The peer renews the rest of the lease.
                lease.renewed = now;
            } else if now - lease.renewed >= renew_after {
                lease.renewed = now;
                acks.renew.push(lease.tracker.id());
            }
            !lease.tracker.is_acknowledged()
        });
        acks
    }

    /// Sends acknowledgements, together with a pull if the caller needs messages.
    fn acknowledge(&mut self, acks: GroupAcks) {
        self.is_acknowledging = true;
        if let Some(permit) = self.permit() {
            // Without any wait, the peer would first ask the leaders of all partitions.
            self.pull(1, acks, permit);
            return;
        }
        let (client, topic, group) = (self.client.clone(), self.topic.clone(), self.group.clone());
        let repeater = self.repeater();
        self.requests.spawn(async move {
            let lost = repeater.run(|| client.acknowledge(&topic, &group, &acks)).await?.lost;
            Ok(Reply { acks, batch: LeasedBatch { lost, ..LeasedBatch::default() }, permit: None })
        });
    }

    /// Starts a pull that waits for messages, unless there is one.
    fn pull_ahead(&mut self) {
        if self.waiting.is_some() || self.is_at_end {
            return;
        }
        if let Some(permit) = self.permit() {
            let wait_ms = if self.follow { WAIT_MS } else { 0 };
            self.is_overtaken = false;
            self.waiting = Some(self.pull(wait_ms, GroupAcks::default(), permit));
        }
    }

    /// Returns a place in the buffer if the caller needs messages.
    fn permit(&self) -> Option<OwnedPermit<LeasedChunk>> {
        let chunks = self.chunks.as_ref().filter(|_| self.shared.wanted() > 0)?;
        chunks.clone().try_reserve_owned().ok()
    }

    fn pull(&mut self, wait_ms: u32, acks: GroupAcks, permit: OwnedPermit<LeasedChunk>) -> AbortHandle {
        let (client, topic, group) = (self.client.clone(), self.topic.clone(), self.group.clone());
        let pull = PullGroup::new(self.shared.wanted().max(1), wait_ms, acks.clone());
        let pull = PullGroup { max_bytes: PULL_BYTES, ..pull };
        let repeater = self.repeater();
        self.requests.spawn(async move {
            let batch = repeater.run(|| client.pull_group(&topic, &group, &pull)).await?;
            Ok(Reply { acks, batch, permit: Some(permit) })
        })
    }

    fn repeater(&self) -> Repeater {
        Repeater { client: self.client.clone(), chunks: self.chunks.clone().filter(|_| self.follow) }
    }

    fn receive(&mut self, reply: Reply) {
        let Reply { acks, batch, permit } = reply;
        let LeasedBatch { messages, lease, attempt, lost } = batch;
        if acks.is_empty() {
            self.waiting = None;
            self.is_at_end = !self.follow && lease.is_none() && !self.is_overtaken;
        } else {
            self.is_overtaken = true;
            self.is_acknowledging = false;
            self.is_at_end = false;
        }
        for lost in lost {
            if acks.renew.contains(&lost) {
                let open = self.leases.iter().find(|open| open.tracker.id() == lost);
                open.inspect(|open| open.tracker.lose());
            } else if !acks.release.contains(&lost) {
                tracing::warn!(topic = %self.topic, group = %self.group, lease = %lost, "acknowledged too late");
                self.shared.add_lost(lost.end - lost.first);
            }
        }
        let Some(lease) = lease else { return };
        let tracker = Arc::new(LeaseTracker::new(lease, self.is_ordered, Arc::clone(&self.shared)));
        tracker.skip_holes(&messages);
        self.leases.push(OpenLease { tracker: Arc::clone(&tracker), renewed: Instant::now() });
        let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
        let messages = messages.into_iter();
        let chunk = LeasedChunk { messages, attempt, lease: tracker, count, begun: Instant::now() };
        // Without a buffer, the chunk is dropped, which releases its messages.
        if let Some(permit) = permit.filter(|_| self.chunks.is_some()) {
            self.shared.end_wait();
            permit.send(chunk);
        }
    }
}

/// Repeats requests after the retry timeout, as long as the consumer is open.
struct Repeater {
    client: Client,
    /// `None` if the consumer does not follow the topic.
    chunks: Option<mpsc::Sender<LeasedChunk>>,
}

impl Repeater {
    async fn run<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        loop {
            match request().await {
                Err(error) if self.is_open() && self.client.may_repeat(&error) => {}
                result => return result,
            }
        }
    }

    fn is_open(&self) -> bool {
        self.chunks.as_ref().is_some_and(|chunks| !chunks.is_closed())
    }
}

/// Waits until the consumer is closed.
async fn closed(chunks: Option<&mpsc::Sender<LeasedChunk>>) {
    match chunks {
        Some(chunks) => chunks.closed().await,
        None => std::future::pending().await,
    }
}
