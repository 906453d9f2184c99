//! The state of one client connection: requests in flight, memory in use, and whether the client reads its responses.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::caller::Caller;

/// Clients choose their names, so only this many characters are kept.
const NAME_CHARS_MAX: usize = 200;
/// A connection is closed when its client has read nothing of its responses for this long.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The address that a client has called, if it stands for all peers together.
#[derive(Debug)]
pub(crate) struct SharedAddress {
    pub host: String,
    pub port: u16,
}

/// A name that a client gives itself. The first one counts.
#[derive(Debug, Default)]
pub(crate) struct ClientName(OnceLock<String>);

impl ClientName {
    pub fn set(&self, name: &[u8]) {
        if !name.is_empty() {
            self.0.get_or_init(|| String::from_utf8_lossy(name).chars().take(NAME_CHARS_MAX).collect());
        }
    }

    pub fn get(&self) -> Option<String> {
        self.0.get().cloned()
    }
}

/// What a connection was used for.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionUsage {
    /// The sender of the last request with a valid token.
    pub caller: Option<Arc<Caller>>,
    pub requests: u64,
    /// The value of the label `operation` in metrics.
    pub last_operation: Option<&'static str>,
}

/// Shared by the connection's task and its requests.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    /// Memory in use by the bodies of requests, in bytes.
    pub request_bytes: AtomicUsize,
    /// Memory in use by the bodies of responses, in bytes.
    pub response_bytes: AtomicUsize,
    /// The `client.id` of a Kafka client.
    pub client_id: ClientName,
    /// The program or library of the client.
    pub software: ClientName,
    activity: Mutex<Activity>,
    eviction: Notify,
    /// Whether each response asks the client to move to another connection.
    pub is_leaving: AtomicBool,
    /// Whether a response has asked the client to do so.
    has_left: AtomicBool,
}

#[derive(Debug)]
struct Activity {
    /// Requests in flight.
    requests: usize,
    /// Chunks of responses that the client has not read yet.
    unread_chunks: usize,
    /// While there are unread chunks: when the client last read one, or when the first one was queued. Otherwise the time of
    /// the last request.
    last_progress: Instant,
    is_evicted: bool,
    /// Whether a request had a sender with rights. Until then, the connection can be evicted with requests in flight, so that
    /// strangers cannot keep out clients.
    is_trusted: bool,
    usage: ConnectionUsage,
}

impl Default for ConnectionState {
    fn default() -> Self {
        let activity = Activity {
            requests: 0,
            unread_chunks: 0,
            last_progress: Instant::now(),
            is_evicted: false,
            is_trusted: false,
            usage: ConnectionUsage::default(),
        };
        Self {
            request_bytes: AtomicUsize::new(0),
            response_bytes: AtomicUsize::new(0),
            client_id: ClientName::default(),
            software: ClientName::default(),
            activity: Mutex::new(activity),
            eviction: Notify::new(),
            is_leaving: AtomicBool::new(false),
            has_left: AtomicBool::new(false),
        }
    }
}

impl ConnectionState {
    /// Counts a request in flight. Returns false if the connection has `requests_max` of them or was evicted.
    pub fn begin_request(&self, requests_max: usize) -> bool {
        let mut activity = self.activity();
        let is_admitted = !activity.is_evicted && activity.requests < requests_max;
        activity.requests += usize::from(is_admitted);
        is_admitted
    }

    pub fn end_request(&self) {
        let mut activity = self.activity();
        activity.requests -= 1;
        if activity.unread_chunks == 0 {
            activity.last_progress = Instant::now();
        }
    }

    /// Counts a chunk of a response that waits for the client.
    pub fn chunk_queued(&self) {
        let mut activity = self.activity();
        if activity.unread_chunks == 0 {
            activity.last_progress = Instant::now();
        }
        activity.unread_chunks += 1;
    }

    /// Counts a chunk that was written to the socket, or dropped with its response.
    pub fn chunk_done(&self) {
        let mut activity = self.activity();
        activity.unread_chunks -= 1;
        activity.last_progress = Instant::now();
    }

    /// Protects the connection from eviction while it has requests in flight.
    pub fn trust(&self) {
        self.activity().is_trusted = true;
    }

    /// Records the sender of a request, and trusts the connection.
    pub fn identify(&self, caller: &Arc<Caller>) {
        self.trust();
        self.activity().usage.caller = Some(Arc::clone(caller));
    }

    /// The tenant of the last request.
    pub fn tenant(&self) -> Option<Arc<str>> {
        self.activity().usage.caller.as_ref()?.tenant().cloned()
    }

    /// Counts a request that has arrived, whether it is admitted or not.
    pub fn count_request(&self, operation: &'static str) {
        let usage = &mut self.activity().usage;
        usage.requests += 1;
        usage.last_operation = Some(operation);
    }

    pub fn usage(&self) -> ConnectionUsage {
        self.activity().usage.clone()
    }

    /// Like [`Self::idle`], but zero whenever a request is in flight.
    pub fn unused(&self) -> Duration {
        let activity = self.activity();
        if activity.requests == 0 { activity.last_progress.elapsed() } else { Duration::ZERO }
    }

    /// How long the connection has had no request. `None` if it has one in flight or was evicted.
    pub fn idle(&self) -> Option<Duration> {
        self.activity().idle()
    }

    /// Closes the connection if it has been idle for this long. Returns whether it did.
    ///
    /// A request that arrives at the same time either prevents the eviction or is not processed.
    pub fn evict_if_idle(&self, idle_min: Duration) -> bool {
        let mut activity = self.activity();
        let is_idle = activity.idle().is_some_and(|idle| idle >= idle_min);
        if is_idle {
            activity.is_evicted = true;
            self.eviction.notify_one();
        }
        is_idle
    }

    /// Closes the connection to free its memory for other clients.
    pub fn evict(&self) {
        self.activity().is_evicted = true;
        self.eviction.notify_one();
    }

    /// Waits until the connection has been idle for this long.
    pub async fn idle_for(&self, idle_min: Duration) {
        loop {
            match idle_min.checked_sub(self.idle().unwrap_or_default()) {
                None | Some(Duration::ZERO) => return,
                Some(rest) => sleep(rest).await,
            }
        }
    }

    /// Ends the connection after its current requests. Called before a response is sent, which wakes the connection's task.
    pub fn leave(&self) {
        self.has_left.store(true, Ordering::Release);
    }

    /// Waits for [`Self::leave`] in the connection's task.
    pub async fn left(&self) {
        poll_fn(|_| if self.has_left.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }

    /// Waits until the connection must be closed, because it was evicted or its client reads nothing.
    pub async fn aborted(&self) {
        loop {
            let timeout = match *self.activity() {
                Activity { unread_chunks: 1.., last_progress, .. } => {
                    READ_TIMEOUT.saturating_sub(last_progress.elapsed())
                }
                _ => READ_TIMEOUT,
            };
            if timeout.is_zero() {
                return;
            }
            tokio::select! {
                () = sleep(timeout) => {}
                () = self.eviction.notified() => return,
            }
        }
    }

    fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock()
    }
}

impl Activity {
    fn idle(&self) -> Option<Duration> {
        let is_waiting = self.requests == 0 && self.unread_chunks == 0;
        let is_idle = (is_waiting || !self.is_trusted) && !self.is_evicted;
        is_idle.then(|| self.last_progress.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const ALMOST: Duration = Duration::from_secs(29);

    #[tokio::test(start_paused = true)]
    async fn only_a_client_that_reads_nothing_is_disconnected() {
        let state = ConnectionState::default();
        let mut aborted = std::pin::pin!(state.aborted());
        // An idle subscription has nothing to read.
        assert!(tokio::time::timeout(10 * READ_TIMEOUT, aborted.as_mut()).await.is_err());
        state.chunk_queued();
        for _ in 0..10 {
            state.chunk_queued();
            assert!(tokio::time::timeout(ALMOST, aborted.as_mut()).await.is_err());
            state.chunk_done();
        }
        aborted.await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_idle_connections_are_evicted_for_new_ones() {
        const IDLE_MIN: Duration = Duration::from_secs(2);
        let stranger = ConnectionState::default();
        assert!(stranger.begin_request(1));
        tokio::time::advance(IDLE_MIN).await;
        assert!(stranger.evict_if_idle(IDLE_MIN), "its request has no sender with rights");
        let state = ConnectionState::default();
        assert!(state.begin_request(1) && !state.begin_request(1));
        state.trust();
        tokio::time::advance(IDLE_MIN).await;
        assert!(!state.evict_if_idle(IDLE_MIN), "a request is in flight");
        state.end_request();
        assert!(!state.evict_if_idle(IDLE_MIN), "the request has just ended");
        tokio::time::advance(IDLE_MIN).await;
        assert!(state.evict_if_idle(IDLE_MIN) && !state.evict_if_idle(IDLE_MIN));
        assert!(!state.begin_request(1), "an evicted connection processes no further request");
        assert!(state.aborted().now_or_never().is_some());
    }

    #[tokio::test]
    async fn an_eviction_before_the_wait_is_not_lost() {
        let state = ConnectionState::default();
        state.evict();
        assert!(state.aborted().now_or_never().is_some());
    }
}
