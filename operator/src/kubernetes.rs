//! Clients of the Kubernetes API that notice a lost connection within a minute.
//!
//! A server or load balancer that disappears sends nothing, and TCP waits for up to half an hour. A request therefore fails
//! after some time without any data, and each watch ends before that.

use std::time::Duration;

use kube::runtime::watcher;
use kube::{Client, Config};

/// Admission webhooks may delay a response for half of this time.
pub const TIMEOUT: Duration = Duration::from_secs(55);
/// The API server ends a watch after this time, and the next one continues.
const WATCH_SECONDS: u32 = 50;

/// Creates a client whose requests fail after `timeout` without data.
///
/// # Errors
/// The credentials cannot be used.
pub fn client(mut config: Config, timeout: Duration) -> kube::Result<Client> {
    config.connect_timeout = Some(timeout);
    config.read_timeout = Some(timeout);
    // The time that a connection was idle before a request does not count.
    config.reset_reader_on_write = true;
    Client::try_from(config)
}

/// Settings of a watch with a client that has [`TIMEOUT`].
pub fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}
