//! Runs blocking functions as one type of task, because tokio compiles a hundred functions for each type. For the same
//! reason, futures are boxed before they are spawned.

use std::any::Any;

use tokio::task::JoinError;

type AnyJob = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Like [`tokio::task::spawn_blocking`].
pub(crate) fn spawn_blocking<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    let job: AnyJob = Box::new(move || Box::new(run()));
    let task = tokio::task::spawn_blocking(job);
    async { Ok(*task.await?.downcast().expect("the job returns the result of the function")) }
}
