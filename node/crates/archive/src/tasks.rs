//! Runs async functions without a runtime. They wait only for the results of their outputs, and for the time of the caller.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::{Either, LocalBoxFuture, select};
use hcube_core::rng::Rng;
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveLocation, ArchiveProblem};
use hcube_protocol::archive::{ArchiveOutput, PeerResult};
use hcube_protocol::request::{Ask, FromAnswer};
use hcube_protocol::{Error, Now};

use crate::config::Config;
use crate::operation::{StoreOperation, StoreRequest, StoreResult};

pub(crate) type Result<T, E = ArchiveProblem> = std::result::Result<T, E>;
pub(crate) type LocalTask<T> = LocalBoxFuture<'static, T>;

/// How far a job is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobProgress {
    pub done_bytes: u64,
    /// 0 while it is unknown.
    pub total_bytes: u64,
    /// How much longer a takeover watches for checkpoints of the old hypercube.
    pub wait_ms: Option<u64>,
}

/// What tasks and their caller exchange.
#[derive(Default)]
pub(crate) struct Mailbox {
    /// `None` in a job.
    pub meta: Option<Arc<Meta>>,
    pub store: Vec<StoreRequest>,
    pub peer: Vec<ArchiveOutput>,
    pub warnings: Vec<String>,
    pub progress: JobProgress,
    now: Now,
    last_id: u64,
    waits: BTreeMap<u64, Wait>,
}

#[derive(Default)]
struct Wait {
    due_ms: Option<u64>,
    completion: Option<Completion>,
    waker: Option<Waker>,
}

enum Completion {
    Time,
    Store(StoreResult),
    Peer(PeerResult),
}

impl Wait {
    fn complete(&mut self, completion: Completion) {
        self.due_ms = None;
        self.completion = Some(completion);
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// All that a task can reach.
#[derive(Clone)]
pub(crate) struct TaskIo {
    pub config: Config,
    mailbox: Rc<RefCell<Mailbox>>,
    rng: Rc<RefCell<Rng>>,
}

/// If it is dropped, its result is ignored.
struct Waiting<'i> {
    io: &'i TaskIo,
    id: u64,
}

impl Future for Waiting<'_> {
    type Output = Completion;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Completion> {
        let mut mailbox = self.io.mailbox();
        let wait = mailbox.waits.get_mut(&self.id).expect("a wait ends with its future");
        wait.waker = Some(cx.waker().clone());
        wait.completion.take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.io.mailbox().waits.remove(&self.id);
    }
}

impl TaskIo {
    pub fn new(config: Config, seed: u64) -> Self {
        Self { config, mailbox: Rc::default(), rng: Rc::new(RefCell::new(Rng::new(seed))) }
    }

    pub fn mailbox(&self) -> RefMut<'_, Mailbox> {
        self.mailbox.borrow_mut()
    }

    pub fn now(&self) -> Now {
        self.mailbox().now
    }

    pub fn random(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    pub fn meta(&self) -> Arc<Meta> {
        self.mailbox().meta.clone().expect("the peer sends a view first")
    }

    pub fn warn(&self, warning: String) {
        self.mailbox().warnings.push(warning);
    }

    pub fn advance(&self, now: Now, results: Vec<(u64, StoreResult)>) {
        let mut mailbox = self.mailbox();
        mailbox.now = now;
        for (id, result) in results {
            mailbox.waits.entry(id).and_modify(|wait| wait.complete(Completion::Store(result)));
        }
        let due = mailbox.waits.values_mut().filter(|wait| wait.due_ms.is_some_and(|ms| ms <= now.mono_ms));
        due.for_each(|wait| wait.complete(Completion::Time));
    }

    pub fn peer_result(&self, id: u64, result: PeerResult) {
        self.mailbox().waits.entry(id).and_modify(|wait| wait.complete(Completion::Peer(result)));
    }

    fn wait(&self, due_ms: Option<u64>) -> Waiting<'_> {
        let mut mailbox = self.mailbox();
        mailbox.last_id += 1;
        let id = mailbox.last_id;
        mailbox.waits.insert(id, Wait { due_ms, ..Wait::default() });
        Waiting { io: self, id }
    }

    /// Returns to the caller, which executes the outputs. Continues with its next input.
    pub async fn next_turn(&self) {
        self.sleep(0).await;
    }

    pub async fn sleep(&self, ms: u64) {
        self.wait(Some(self.now().mono_ms + ms)).await;
    }

    pub async fn timeout<T>(&self, ms: u64, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), pin!(self.sleep(ms))).await {
            Either::Left((value, _)) => Some(value),
            Either::Right(_) => None,
        }
    }

    pub async fn store(&self, location: Arc<ArchiveLocation>, operation: StoreOperation) -> StoreResult {
        let waiting = self.wait(None);
        self.mailbox().store.push(StoreRequest { id: waiting.id, location, operation });
        let Completion::Store(result) = waiting.await else { unreachable!("the store has this ID") };
        result
    }

    /// Sends an output with an ID to the peer.
    pub async fn peer(&self, output: impl FnOnce(u64) -> ArchiveOutput) -> PeerResult {
        let waiting = self.wait(None);
        self.mailbox().peer.push(output(waiting.id));
        let Completion::Peer(result) = waiting.await else { unreachable!("the peer has this ID") };
        result
    }

    pub async fn request<A: Ask>(&self, ask: A, timeout_ms: u64) -> Result<A::Answer, Error> {
        let request = Box::new(ask.into_request());
        let PeerResult::Reply(result) =
            self.peer(|id| ArchiveOutput::Request { id, request, timeout_ms }).await
        else {
            unreachable!("a request has a reply")
        };
        A::Answer::from_answer((*result)?).ok_or_else(|| Error::Invalid("answer of another kind".to_owned()))
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a task until it needs a result or more time.
pub(crate) fn run<T>(task: &mut LocalTask<T>) -> Poll<T> {
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(woken.clone());
    loop {
        let result = task.as_mut().poll(&mut Context::from_waker(&waker));
        if result.is_ready() || !woken.0.swap(false, Ordering::Relaxed) {
            return result;
        }
    }
}

/// Work on an archive that needs no hypercube.
pub struct ArchiveJob<T> {
    io: TaskIo,
    task: LocalTask<Result<T>>,
}

impl<T> ArchiveJob<T> {
    pub(crate) fn new(io: TaskIo, work: impl Future<Output = Result<T>> + 'static) -> Self {
        Self { io, task: Box::pin(work) }
    }

    /// Continues with the results of requests, by their IDs. Do not call it again after the job has ended.
    pub fn poll(&mut self, now: Now, results: Vec<(u64, StoreResult)>) -> Poll<Result<T>> {
        self.io.advance(now, results);
        run(&mut self.task)
    }

    pub fn take_requests(&mut self) -> Vec<StoreRequest> {
        std::mem::take(&mut self.io.mailbox().store)
    }

    /// When to poll again without a result, on the clock of [`Now::mono_ms`].
    pub fn wake_ms(&self) -> Option<u64> {
        self.io.mailbox().waits.values().filter_map(|wait| wait.due_ms).min()
    }

    pub fn progress(&self) -> JobProgress {
        self.io.mailbox().progress
    }
}
