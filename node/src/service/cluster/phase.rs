//! The phases of the ports for clients.

use std::time::Duration;

use hcube_metadata::Meta;
use hcube_metadata::placement::NodeStatus;
use tokio::sync::watch;

use crate::Handle;

/// A peer that ends a connection first waits until it has been idle for this long. Otherwise the client loses a request that it
/// sends at that moment. Many clients pause for whole seconds between requests, so this must not be a whole number of seconds.
pub(crate) const IDLE_BEFORE_CLOSE: Duration = Duration::from_millis(1500);

/// What clients are to do with their connections to this peer, in the order of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// The peer was drained. Requests are served, but clients are asked to move to other peers. Idle connections are closed.
    Leaving,
    /// The peer shuts down. Like `Leaving`, but idle connections stay open, because a client may be sending a request.
    Stopping,
    /// Like `Stopping`, and the listeners are closed.
    NotAccepting,
    /// New requests are refused, and connections are closed.
    Closing,
}

/// Changes the phase. A shutdown cannot be cancelled.
pub(crate) fn enter(phases: &watch::Sender<Phase>, next: Phase) {
    phases.send_if_modified(|phase| {
        let changes = next > *phase || (*phase, next) == (Phase::Leaving, Phase::Serving);
        if changes {
            *phase = next;
        }
        changes
    });
}

/// Waits until the server shuts down.
pub(crate) async fn closed(phases: &mut watch::Receiver<Phase>) {
    // An error means that the sender is gone, so the server has ended as well.
    let _ended = phases.wait_for(|phase| *phase == Phase::Closing).await;
}

/// Waits until the listeners must be closed.
pub(crate) async fn not_accepting(phases: &mut watch::Receiver<Phase>) {
    let _ended = phases.wait_for(|phase| *phase >= Phase::NotAccepting).await;
}

/// Asks clients to move once this peer was drained or removed. A drain can be cancelled.
pub(crate) async fn follow_drain(handle: &Handle, phases: &watch::Sender<Phase>) {
    let node = handle.node();
    let has_left = |meta: &Meta| {
        let member = meta.members.get(&node);
        member.is_none_or(|member| member.status == NodeStatus::Draining && meta.replicas_hosted(node) == 0)
    };
    let mut is_leaving = false;
    while handle.wait_for_meta(|meta| has_left(meta) != is_leaving).await.is_some() {
        is_leaving = !is_leaving;
        enter(phases, if is_leaving { Phase::Leaving } else { Phase::Serving });
    }
}
