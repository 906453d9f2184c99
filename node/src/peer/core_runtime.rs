//! Access to the core's runtime for other parts of the node.

use std::io;

use tokio::net::TcpStream;
use tokio::runtime;
use tokio::task::JoinSet;

/// The single-threaded runtime of the core. It also serves the connections that use the core constantly: on one thread,
/// a hand-over needs no thread wake-up, which would cost more than most of the work itself.
#[derive(Debug, Clone)]
pub(crate) struct CoreRuntime(runtime::Handle);

impl CoreRuntime {
    pub fn new(runtime: runtime::Handle) -> Self {
        Self(runtime)
    }

    /// Registers a connection with this runtime.
    ///
    /// # Errors
    /// If the system runs out of resources, or the core has ended.
    pub fn adopt(&self, stream: std::net::TcpStream) -> io::Result<TcpStream> {
        let _entered = self.0.enter();
        TcpStream::from_std(stream)
    }

    /// See [`run_on`].
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        run_on(&self.0, future).await
    }
}

/// Runs a future on another runtime. Dropping the returned future cancels it. Returns `None` if that runtime has ended.
pub(crate) async fn run_on<T: Send + 'static>(
    runtime: &runtime::Handle,
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let mut task = JoinSet::new();
    task.spawn_on(future, runtime);
    task.join_next().await?.ok()
}
