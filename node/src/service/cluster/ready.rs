//! Readiness of the peer. It becomes ready when it has joined a hypercube and caught up, and stays ready until it shuts
//! down or is drained.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hcube_api::Problem;
use hcube_broker::Status;
use tokio::sync::watch;

use super::member_status::majority;
use super::phase::{Phase, closed, enter, follow_drain};
use crate::Handle;
use crate::service::Service;
use crate::service::error::{left_cluster, not_ready, shutting_down};

#[derive(Debug, Default)]
pub(crate) struct Readiness {
    caught_up: AtomicBool,
}

/// Checks that the peer is ready for new clients.
///
/// # Errors
/// `not-ready`.
pub(crate) fn check(service: &Service) -> Result<(), Problem> {
    match *service.phases.borrow() {
        Phase::Serving if service.readiness.caught_up.load(Ordering::Relaxed) => Ok(()),
        Phase::Serving => Err(not_ready("the peer has not caught up with its replicas yet")),
        Phase::Leaving | Phase::Stopping | Phase::NotAccepting => {
            Err(not_ready("this peer was drained or is shutting down; use another peer"))
        }
        Phase::Closing => Err(shutting_down()),
    }
}

impl Service {
    /// The peer of a hypercube that this process runs.
    ///
    /// # Errors
    /// `not-ready` before it joins one, after it was removed, and during its shutdown.
    pub fn member(&self) -> Result<Handle, Problem> {
        if *self.phases.borrow() == Phase::Closing {
            return Err(shutting_down());
        }
        let handle = self.node.handle();
        let handle = handle.ok_or_else(|| not_ready("this peer does not belong to a hypercube yet"))?;
        check_member(&handle)?;
        Ok(handle)
    }
}

/// Checks that the peer was not removed from its hypercube.
///
/// # Errors
/// `not-ready`.
pub(crate) fn check_member(handle: &Handle) -> Result<(), Problem> {
    if handle.status().removed { Err(left_cluster()) } else { Ok(()) }
}

/// Sets the readiness when the peer has caught up. Begins [`Phase::Leaving`] when the peer was drained, and
/// [`Phase::Stopping`] when it shuts down. A Kubernetes Service then sends no new clients here. Requests that still arrive are served.
pub(crate) async fn watch(service: Arc<Service>, phases: watch::Sender<Phase>) {
    let mut closing = service.phases.clone();
    let serve = async {
        let handle = service.node.joined().await;
        let caught_up = async {
            if let Some(status) = handle.wait_for_status(has_caught_up).await {
                tracing::info!(shards = status.shards.len(), "ready");
                service.readiness.caught_up.store(true, Ordering::Relaxed);
            }
        };
        tokio::join!(caught_up, majority::log_changes(&handle), follow_drain(&handle, &phases));
    };
    tokio::select! {
        () = serve => {}
        () = service.node.handing_off() => {}
        () = closed(&mut closing) => {}
    }
    enter(&phases, Phase::Stopping);
}

/// Whether every local replica has a leader and has applied its committed entries.
fn has_caught_up(status: &Status) -> bool {
    let mut shards = status.shards.values();
    let caught_up =
        shards.all(|shard| shard.leader.is_some() && shard.indexes.applied >= shard.indexes.commit);
    // The administrator must be able to reach the peer.
    (caught_up && status.restoring.is_empty() && status.damage.untrusted_replicas == 0)
        || status.awaits_administrator
}
