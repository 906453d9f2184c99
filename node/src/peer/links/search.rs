//! Searches peers at the configured addresses while this node lacks links, for example because all peers have returned
//! with other addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::dialer::{self, CONNECT_TIMEOUT};

/// Time for the dialers to link all peers at their known addresses.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// Interval at which all names are resolved and all addresses are tried.
const INTERVAL: Duration = Duration::from_secs(2);

/// Limit for ignoring the address of a peer that is linked through another one, in case the address changes its owner.
const IGNORED_FOR: Duration = Duration::from_secs(600);

/// A connection that ends this early was refused.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);
/// Pause before another attempt at the address of a peer that was refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(15);

/// Addresses with an attempt or a connection in progress, and those that are ignored.
type Busy = Arc<Mutex<BTreeSet<SocketAddr>>>;

/// Runs until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    if shared.peers.is_empty() {
        return;
    }
    let mut members = shared.local_member.subscribe();
    if members.wait_for(Option::is_some).await.is_err() {
        return;
    }
    // Dropped with the future, which closes every connection.
    let (mut attempts, busy) = (JoinSet::new(), Busy::default());
    sleep(FIRST_DELAY).await;
    loop {
        while attempts.try_join_next().is_some() {}
        if !shared.missing_peers().is_empty() {
            for address in shared.peers.iter().filter(|address| **address != shared.address) {
                for target in resolve(address).await {
                    let is_new = busy.lock().insert(target);
                    if is_new {
                        attempts.spawn(attempt(Arc::clone(&shared), Arc::clone(&busy), target).boxed());
                    }
                }
            }
        }
        sleep(INTERVAL).await;
    }
}

/// All addresses of a host name, which may stand for several peers.
async fn resolve(address: &str) -> Vec<SocketAddr> {
    match timeout(CONNECT_TIMEOUT, lookup_host(address)).await {
        Ok(Ok(targets)) => targets.collect(),
        Ok(Err(error)) => {
            tracing::debug!(address, %error, "cannot resolve the address of a peer");
            Vec::new()
        }
        Err(_elapsed) => Vec::new(),
    }
}

/// Links the peer at an address, unless there is a link already.
async fn attempt(shared: Arc<Shared>, busy: Busy, target: SocketAddr) {
    if !shared.table.has_dialled(target)
        && let Some(connected) = dialer::connect(&shared, &target.to_string()).await
    {
        let hello = connected.hello.clone();
        let is_linked = || {
            let is_dialled = hello.member.is_some_and(|member| shared.table.is_dialled(member.node));
            hello.incarnation == shared.incarnation || is_dialled
        };
        let began = Instant::now();
        if is_linked() {
            drop(connected);
            while is_linked() && began.elapsed() < IGNORED_FOR {
                sleep(INTERVAL).await;
            }
        } else {
            dialer::serve(&shared, connected, None).await;
            if began.elapsed() < REFUSED_WITHIN {
                // Probably not a member.
                sleep(REFUSED_PAUSE).await;
            }
        }
    }
    busy.lock().remove(&target);
}
