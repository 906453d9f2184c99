//! The input queue of the core.

use std::sync::Arc;

use hcube_core::ids::{Incarnation, NodeId};
use hcube_protocol::genesis::Invitation;
use hcube_protocol::{
    Event, Frame, LocalRecords, PublishConnection, Reply, Request, RequestId, WatchRequest,
};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::metrics::{Metrics, Queue};

#[derive(Debug)]
pub(crate) enum CoreInput {
    Event(Event),
    /// Several events at once.
    Events(Vec<Event>),
    /// A frame from another peer.
    Frame {
        /// The sender, authenticated by its link.
        from: NodeId,
        frame: Frame,
        /// Part of the link's read-ahead limit, released once the core has processed the frame.
        permit: OwnedSemaphorePermit,
    },
    /// A request of a client of this peer.
    Request(ClientRequest),
    /// Begins a watch, see [`Event::Watch`].
    Watch {
        id: RequestId,
        request: WatchRequest,
        reply: oneshot::Sender<Vec<LocalRecords>>,
    },
    /// Ends the wait of a watch.
    EndWatch(RequestId),
    /// Creates the invitation for an unbound disk that has connected.
    Invitation {
        incarnation: Incarnation,
        /// Receives the invitation, or `None` if the disk is not a member's.
        reply: oneshot::Sender<Option<Invitation>>,
    },
    /// Stops the core.
    Stop,
}

/// A request of a client of this peer.
#[derive(Debug)]
pub(crate) struct ClientRequest {
    pub id: RequestId,
    pub request: Request,
    pub timeout_ms: u32,
    pub connection: Option<PublishConnection>,
    pub reply: oneshot::Sender<Reply>,
}

/// Sends inputs to the core, from any thread.
#[derive(Debug, Clone)]
pub(crate) struct CoreSender {
    sender: UnboundedSender<CoreInput>,
    metrics: Arc<Metrics>,
}

/// The receiving end, owned by the core.
pub(crate) type CoreReceiver = UnboundedReceiver<CoreInput>;

impl CoreSender {
    pub(crate) fn new(metrics: Arc<Metrics>) -> (Self, CoreReceiver) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender, metrics }, receiver)
    }

    /// Sends an input. Does nothing after the core has ended.
    pub fn send(&self, input: CoreInput) {
        if self.sender.send(input).is_ok() {
            self.metrics.enqueued(Queue::Core);
        }
    }

    pub fn event(&self, event: Event) {
        self.send(CoreInput::Event(event));
    }
}
