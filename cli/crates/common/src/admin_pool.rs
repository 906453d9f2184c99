//! Administration requests to a hypercube. Every administration port can serve them.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use hcube_api::admin::Members;
use hcube_api::{Code, Problem};
use hcube_client::{Admin, Error};
use hcube_core::ids::ClusterId;
use hcube_core::text;

use crate::connection::Connection;

/// Timeout per port, before the next one is tried.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Retry timeout per port. It is shorter than the other one, so that the last error is reported instead of a timeout.
const RETRY_TIMEOUT: Duration = Duration::from_millis(3500);

/// Clients for several administration ports of one hypercube.
#[derive(Debug, Clone)]
pub struct AdminPool {
    ports: Vec<(String, Admin)>,
    timeout: Duration,
    connection: Connection,
}

impl AdminPool {
    /// Creates a client for each endpoint of `ports`. Through a proxy, each of them has a connection of its own.
    pub fn new(ports: &Connection, token: &str) -> anyhow::Result<Self> {
        let client = |endpoint: &String| {
            let builder = ports.with_endpoints([endpoint.clone()]).builder()?.retry_timeout(RETRY_TIMEOUT);
            Ok((endpoint.clone(), Admin::from_builder(builder, token)?))
        };
        let timeout = TIMEOUT + ports.proxy_delay();
        let connection = ports.clone();
        let ports = ports.endpoints.iter().map(client).collect::<anyhow::Result<Vec<_>>>()?;
        anyhow::ensure!(!ports.is_empty(), "no peer is running; start the hypercube with `hcube local up`");
        Ok(Self { ports, timeout, connection })
    }

    /// The same ports with another token.
    pub fn with_token(&self, token: &str) -> anyhow::Result<Self> {
        Self::new(&self.connection, token)
    }

    /// Whether the peers use TLS. Only then do they authenticate their clients.
    pub fn has_tls(&self) -> bool {
        self.connection.scheme() == "https"
    }

    /// The same ports, for requests that take this much longer.
    pub fn waiting(&self, longer: Duration) -> Self {
        Self { timeout: self.timeout + longer, ..self.clone() }
    }

    /// Sends a request to one port after the other, until one succeeds or fails permanently. Ports of another
    /// hypercube are skipped.
    ///
    /// The request must be idempotent: a port may still process it after its timeout.
    pub async fn call<T>(&self, request: impl AsyncFn(&Admin) -> Result<T, Error>) -> Result<T, Error> {
        let mut last = None;
        for (endpoint, admin) in &self.ports {
            let error = match tokio::time::timeout(self.timeout, request(admin)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(error)) if !error.is_retriable() && error.code() != Some(Code::WrongCluster) => {
                    return Err(error);
                }
                Ok(Err(error)) => error,
                Err(_) => Error::Timeout { endpoint: endpoint.clone(), timeout: self.timeout },
            };
            // Prefer a peer's own error to a connection error.
            if last.as_ref().is_none_or(|known: &Error| known.problem().is_none()) {
                last = Some(error);
            }
        }
        let last = last.expect("there is at least one port");
        if last.code() == Some(Code::NoLeader) {
            // Most peers wait longer for a leader than this pool waits for them. One that is cut off does not; the exit code is the same.
            return Err(Error::Unreachable { endpoint: "a leader".into(), reason: last.to_string() });
        }
        Err(last)
    }
}

/// Reads a token from a file.
pub fn read_token(file: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&text::decode(&bytes)).trim().to_owned())
}

/// Requests the members. Fails if the peer belongs to another hypercube.
pub async fn members_of(admin: &Admin, cluster: ClusterId) -> Result<Members, Error> {
    let members = admin.members().await?;
    if members.cluster_id == cluster {
        return Ok(members);
    }
    let detail = format!("this peer belongs to hypercube {}, not to {cluster}", members.cluster_id);
    Err(Problem::new(Code::WrongCluster, detail).into())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn pool() -> AdminPool {
        let ports = [1, 2, 3].map(|port| format!("http://127.0.0.1:{port}"));
        AdminPool::new(&Connection::direct(ports), "token").unwrap()
    }

    #[tokio::test]
    async fn retriable_errors_lead_to_the_next_port() {
        let calls = AtomicUsize::new(0);
        let result = pool()
            .call(async |_| match calls.fetch_add(1, Ordering::Relaxed) {
                0 => Err(Error::from(Problem::new(Code::NotReady, "starting"))),
                count => Ok(count),
            })
            .await;
        assert_eq!(result.unwrap(), 1);
    }

    #[tokio::test]
    async fn permanent_errors_are_returned_at_once() {
        let calls = AtomicUsize::new(0);
        let result: Result<(), Error> = pool()
            .call(async |_| {
                calls.fetch_add(1, Ordering::Relaxed);
                Err(Problem::new(Code::NotEmpty, "drain first").into())
            })
            .await;
        assert_eq!(result.unwrap_err().code(), Some(Code::NotEmpty));
        assert_eq!(calls.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn peers_of_another_hypercube_are_skipped() {
        let calls = AtomicUsize::new(0);
        let result = pool()
            .call(async |_| match calls.fetch_add(1, Ordering::Relaxed) {
                count @ 2.. => Ok(count),
                _ => Err(Error::from(Problem::new(Code::WrongCluster, "another"))),
            })
            .await;
        assert_eq!(result.unwrap(), 2);
    }

    #[tokio::test]
    async fn a_problem_is_preferred_to_connection_errors() {
        let calls = AtomicUsize::new(0);
        let error = pool()
            .call(async |_| match calls.fetch_add(1, Ordering::Relaxed) {
                1 => Err::<(), _>(Error::from(Problem::new(Code::NoLeader, "election"))),
                _ => Err(Error::Unreachable { endpoint: "e".into(), reason: "refused".into() }),
            })
            .await
            .unwrap_err();
        assert!(error.to_string().contains("election"), "{error}");
        assert_eq!(crate::exit::code_of(&error.into()), crate::exit::UNREACHABLE);
        assert_eq!(calls.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn a_pool_needs_a_port() {
        assert!(AdminPool::new(&Connection::default(), "token").is_err());
    }

    #[test]
    fn the_token_is_not_sent_to_another_host_without_tls() {
        let pool = |endpoint: &str| AdminPool::new(&Connection::direct([endpoint.to_owned()]), "token");
        assert!(pool("localhost:8200").is_ok());
        let error = pool("http://far:8200").unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(Error::InvalidArgument(_))), "{error:?}");
    }
}
