//! Keeps long computations away from the threads that serve requests.

use std::sync::LazyLock;
use std::thread::available_parallelism;

use futures_util::FutureExt as _;
use hcube_api::{Code, Problem};
use tokio::sync::{Semaphore, oneshot};

use crate::peer::blocking_task::spawn_blocking;

/// Input of at least this size is processed on a blocking thread.
const BLOCKING_BYTES: usize = 256 << 10;

/// One computation for each processor. More of them would not end sooner, and need memory.
static RUNNING: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(2, usize::from)));

/// Computations that need tens of megabytes, whatever the size of their input.
static EXPANDING: Semaphore = Semaphore::const_new(1);

/// Runs a computation on a blocking thread if its input is large, so that it does not delay other requests.
pub(crate) async fn run_blocking<T, F>(bytes: usize, run: F) -> Result<T, Problem>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, Problem> + Send + 'static,
{
    if bytes < BLOCKING_BYTES {
        return run();
    }
    run_with(&RUNNING, run).await
}

/// Runs a computation that decompresses a large batch. Only one of them runs at a time.
pub(crate) async fn run_expanding<T, F>(run: F) -> Result<T, Problem>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, Problem> + Send + 'static,
{
    run_with(&EXPANDING, run).await
}

async fn run_with<T, F>(permits: &'static Semaphore, run: F) -> Result<T, Problem>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, Problem> + Send + 'static,
{
    // A task, because a request whose client reads nothing is not continued, and would keep its permit.
    let (sender, ended) = oneshot::channel();
    let task = async move {
        let permit = permits.acquire().await;
        let run = move || {
            let _permit = permit;
            run()
        };
        let result = spawn_blocking(run).await;
        let _ = sender.send(result.inspect_err(|error| tracing::error!(%error, "a blocking task failed")));
    };
    tokio::spawn(task.boxed());
    match ended.await {
        Ok(Ok(result)) => result,
        _ => Err(Problem::new(Code::Internal, "processing the request failed")),
    }
}
