//! Finds out whether DNS is the cause, while the peer in a pod waits for other peers.

use std::io;
use std::pin::pin;
use std::time::Duration;

use hcube_api::admin::FailedLookup;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
/// A link does not wait longer for an address either.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The last look-up if it failed, with the start of the first one that failed. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct DnsCheck(watch::Sender<Option<(FailedLookup, Instant)>>);

impl DnsCheck {
    pub fn failure(&self) -> Option<FailedLookup> {
        let (mut failure, since) = self.0.borrow().clone()?;
        failure.seconds = since.elapsed().as_secs();
        Some(failure)
    }

    /// Repeats a look-up whenever the peer is waiting, until the future is dropped.
    pub async fn run<F>(self, host: String, is_waiting: impl Fn() -> bool, resolve: impl Fn(String) -> F)
    where
        F: Future<Output = io::Result<()>>,
    {
        loop {
            sleep(INTERVAL).await;
            let began = Instant::now();
            let mut lookup = pin!(resolve(host.clone()));
            let result = if is_waiting() { timeout(LOOKUP_TIMEOUT, &mut lookup).await } else { Ok(Ok(())) };
            match result {
                Ok(Ok(())) => drop(self.0.send_replace(None)),
                Ok(Err(error)) => self.fail(&host, error.to_string(), began),
                Err(_elapsed) => {
                    self.fail(&host, format!("no response within {} s", LOOKUP_TIMEOUT.as_secs()), began);
                    // Each look-up blocks a thread, and cannot be cancelled.
                    let _too_late = lookup.await;
                }
            }
        }
    }

    fn fail(&self, host: &str, error: String, began: Instant) {
        let since = self.0.borrow().as_ref().map(|(_, since)| *since);
        if since.is_none() {
            tracing::warn!(
                host,
                error,
                "cannot resolve the names of the peers; check the DNS of the cluster"
            );
        }
        let mut failure = FailedLookup::default();
        failure.host = host.to_owned();
        failure.error = error;
        self.0.send_replace(Some((failure, since.unwrap_or(began))));
    }
}

/// Looks a name up as a link does.
pub(crate) async fn resolve(host: String) -> io::Result<()> {
    tokio::net::lookup_host((host, 0)).await.map(drop)
}

/// The name of the headless Service in a pod's address. It resolves as long as this pod exists. The names of other pods may not,
/// and the pod's own name is in `/etc/hosts`.
pub(crate) fn service_of(peer_address: &str) -> Option<&str> {
    let (host, _port) = peer_address.rsplit_once(':')?;
    host.split_once('.').map(|(_pod, service)| service).filter(|service| service.contains(".svc."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_of_a_pod_has_a_service() {
        assert_eq!(service_of("a-0.a-peers.n.svc.cluster.local:8100"), Some("a-peers.n.svc.cluster.local"));
        assert_eq!(service_of("10.0.0.1:8100"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn failure_lasts_from_the_first_failed_lookup_to_the_next_success() {
        let (check, began) = (DnsCheck::default(), Instant::now());
        let resolve = move |_host| async move {
            match began.elapsed().as_secs() {
                ..20 => return Err(io::Error::other("refused")),
                20..40 => sleep(Duration::from_secs(20)).await,
                _ => {}
            }
            Ok(())
        };
        let is_waiting = move || began.elapsed().as_secs() >= 10;
        tokio::spawn(check.clone().run("peers".into(), is_waiting, resolve));
        for (second, failed_for) in [(6, None), (16, Some(6)), (41, Some(31)), (46, None)] {
            tokio::time::sleep_until(began + Duration::from_secs(second)).await;
            assert_eq!(check.failure().map(|failure| failure.seconds), failed_for, "at {second} s");
        }
    }
}
