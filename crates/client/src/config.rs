//! Settings of a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::error::Error;

#[derive(Debug, Clone)]
pub(crate) struct ClientConfig {
    /// Timeout of one attempt.
    pub(crate) request_timeout: Duration,
    /// Time limit for all attempts of a request.
    pub(crate) retry_timeout: Duration,
    /// Maximum time without data before a subscription reconnects.
    pub(crate) idle_timeout: Duration,
    /// See [`crate::ClientBuilder::proxy_delay`].
    pub(crate) proxy_delay: Duration,
    pub(crate) discover_members: bool,
    pub(crate) observer: Option<RetryObserver>,
}

/// Is called with the error of a request that will be retried, and the time since its first attempt.
#[derive(Clone)]
pub(crate) struct RetryObserver(pub(crate) Arc<ObserveRetry>);

type ObserveRetry = dyn Fn(&Error, Duration) + Send + Sync;

impl fmt::Debug for RetryObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RetryObserver")
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(12),
            retry_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(10),
            proxy_delay: Duration::ZERO,
            discover_members: true,
            observer: None,
        }
    }
}
