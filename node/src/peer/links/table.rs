//! The table of established connections. It reports changes to the core.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use hcube_core::ids::NodeId;
use hcube_protocol::{Event, Frame};
use parking_lot::{Mutex, MutexGuard};

use super::outbox::Outbox;
use crate::peer::inbox::CoreSender;
use crate::peer::metrics::Metrics;

/// The side that made the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Dialled,
    Accepted,
}

/// The connections of all peers.
#[derive(Debug, Default)]
pub(super) struct LinkTable {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    connections: BTreeMap<NodeId, PeerConnections>,
    serial: u64,
}

/// What this node knows about the other end of a connection.
#[derive(Debug, Clone, Default)]
pub(super) struct RemoteEnd {
    /// The newest feature level of the peer.
    pub feature_level: u32,
    /// The address that the peer advertises. Empty if it does not know its own.
    pub address: String,
    /// Where this node has connected to.
    pub target: Option<SocketAddr>,
}

/// At most one connection per direction. A new one replaces the old, which the peer must have closed.
#[derive(Debug, Default)]
struct PeerConnections {
    dialled: Option<Connection>,
    accepted: Option<Connection>,
}

#[derive(Debug)]
struct Connection {
    serial: u64,
    remote: RemoteEnd,
    outbox: Arc<Outbox>,
}

/// Removes its connection from the table when dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard<'t> {
    table: &'t LinkTable,
    core: &'t CoreSender,
    node: NodeId,
    direction: Direction,
    serial: u64,
}

impl LinkTable {
    /// Adds an established connection. Frames to the peer may use it from now on.
    pub fn insert<'t>(
        &'t self,
        node: NodeId,
        direction: Direction,
        outbox: &Arc<Outbox>,
        remote: RemoteEnd,
        core: &'t CoreSender,
    ) -> ConnectionGuard<'t> {
        let mut state = self.lock();
        state.serial += 1;
        let serial = state.serial;
        let connections = state.connections.entry(node).or_default();
        let first = connections.dialled.is_none() && connections.accepted.is_none();
        let feature_level = remote.feature_level;
        let connection = Connection { serial, remote, outbox: Arc::clone(outbox) };
        let replaced = connections.of(direction).replace(connection);
        if let Some(old) = &replaced {
            old.outbox.close();
            core.event(Event::LinkDown(node));
        }
        // Send events under the lock, so that the core receives them in order.
        if first || replaced.is_some() {
            core.event(Event::LinkUp { node, feature_level });
        }
        ConnectionGuard { table: self, core, node, direction, serial }
    }

    /// Whether there is a connection to the node in any direction.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.lock().connections.contains_key(&node)
    }

    /// Whether this node has a connection to the node that it made itself.
    pub fn is_dialled(&self, node: NodeId) -> bool {
        self.lock().connections.get(&node).is_some_and(|connections| connections.dialled.is_some())
    }

    /// Whether this node has a connection to this address.
    pub fn has_dialled(&self, target: SocketAddr) -> bool {
        let state = self.lock();
        let mut dialled = state.connections.values().filter_map(|connections| connections.dialled.as_ref());
        dialled.any(|connection| connection.remote.target == Some(target))
    }

    /// The address of another process that is linked as this node. A process advertises one address while it runs.
    pub fn other_process(&self, node: NodeId, address: &str) -> Option<String> {
        let state = self.lock();
        let connections = state.connections.get(&node)?;
        let mut addresses = connections
            .dialled
            .iter()
            .chain(&connections.accepted)
            .map(|connection| &connection.remote.address);
        let differs = |other: &&String| !address.is_empty() && !other.is_empty() && *other != address;
        addresses.find(differs).cloned()
    }

    /// Sends a frame to a connected peer, preferably over the connection that this node made.
    pub fn send(&self, to: NodeId, frame: Frame, metrics: &Metrics) {
        let Some(outbox) = self.outbox(to) else { return };
        let may_be_lost = matches!(frame, Frame::Raft(_) | Frame::Clock { .. } | Frame::Pulse(_));
        if outbox.push_frame(frame) {
            return;
        }
        if may_be_lost {
            // Raft retransmits, and clocks and pulses are sent again soon.
            metrics.link_dropped_frames.inc();
        } else {
            // A lost request or response would stay pending until its timeout. Closing the connection notifies both sides.
            outbox.close();
        }
    }

    pub fn outbox(&self, to: NodeId) -> Option<Arc<Outbox>> {
        let state = self.lock();
        let connections = state.connections.get(&to)?;
        let connection = connections.dialled.as_ref().or(connections.accepted.as_ref())?;
        Some(Arc::clone(&connection.outbox))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl PeerConnections {
    fn of(&mut self, direction: Direction) -> &mut Option<Connection> {
        match direction {
            Direction::Dialled => &mut self.dialled,
            Direction::Accepted => &mut self.accepted,
        }
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.table.lock();
        let Some(connections) = state.connections.get_mut(&self.node) else { return };
        // A newer connection has replaced this one and reported it.
        if connections.of(self.direction).take_if(|connection| connection.serial == self.serial).is_none() {
            return;
        }
        // Frames in transit on this connection may be lost, even if there is another connection.
        self.core.event(Event::LinkDown(self.node));
        if let Some(Connection { remote, .. }) =
            connections.dialled.as_ref().or(connections.accepted.as_ref())
        {
            self.core.event(Event::LinkUp { node: self.node, feature_level: remote.feature_level });
        } else {
            state.connections.remove(&self.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_protocol::Request;
    use hcube_protocol::frame::ForwardedRequest;

    use super::*;
    use crate::peer::inbox::{CoreInput, CoreReceiver};
    use crate::peer::links::outbox::tests::response;

    const PEER: NodeId = NodeId(5);

    fn fixture() -> (LinkTable, CoreSender, CoreReceiver, Arc<Metrics>) {
        let metrics = Arc::new(Metrics::new());
        let (inputs, queue) = CoreSender::new(Arc::clone(&metrics));
        (LinkTable::default(), inputs, queue, metrics)
    }

    /// The link events since the last call: `u` for up and `d` for down.
    fn link_events(queue: &mut CoreReceiver) -> String {
        let events = std::iter::from_fn(|| queue.try_recv().ok()).map(|input| match input {
            CoreInput::Event(Event::LinkUp { node: PEER, feature_level: 1 }) => 'u',
            CoreInput::Event(Event::LinkDown(PEER)) => 'd',
            other => panic!("{other:?}"),
        });
        events.collect()
    }

    fn remote(address: &str) -> RemoteEnd {
        RemoteEnd { feature_level: 1, address: address.to_owned(), target: None }
    }

    fn request() -> Frame {
        let request = Request::NodeStatus { node: PEER };
        Frame::Request(ForwardedRequest {
            id: 1,
            target: PEER,
            path: Vec::new(),
            ttl: 1,
            timeout_ms: 1,
            request,
            order: None,
            format: Default::default(),
        })
    }

    #[tokio::test]
    async fn the_core_is_notified_of_every_lost_connection() {
        let (table, inputs, mut queue, metrics) = fixture();
        let (dialled, accepted) = (Arc::new(Outbox::new(1000)), Arc::new(Outbox::new(1000)));
        let first = table.insert(PEER, Direction::Accepted, &accepted, remote("a:1"), &inputs);
        assert_eq!(link_events(&mut queue), "u");
        let second = table.insert(PEER, Direction::Dialled, &dialled, remote("a:1"), &inputs);
        assert_eq!(link_events(&mut queue), "");
        table.send(PEER, request(), &metrics);
        assert_eq!(
            dialled.take().await.map(|all| all.messages.len()),
            Some(1),
            "this node's own connection is preferred"
        );
        drop(second);
        // Frames in transit on the closed connection are lost, although the peer is still reachable.
        assert_eq!(link_events(&mut queue), "du");
        table.send(PEER, request(), &metrics);
        assert_eq!(accepted.take().await.map(|all| all.messages.len()), Some(1));
        drop(first);
        assert_eq!(link_events(&mut queue), "d");
        table.send(PEER, request(), &metrics);
    }

    #[tokio::test]
    async fn a_new_connection_replaces_the_old_one_of_its_direction() {
        let (table, inputs, mut queue, _) = fixture();
        let (old, new) = (Arc::new(Outbox::new(1000)), Arc::new(Outbox::new(1000)));
        let first = table.insert(PEER, Direction::Accepted, &old, remote("a:1"), &inputs);
        let second = table.insert(PEER, Direction::Accepted, &new, remote("a:1"), &inputs);
        assert_eq!(link_events(&mut queue), "udu");
        assert_eq!(old.take().await, None);
        drop(first);
        assert_eq!(link_events(&mut queue), "");
        drop(second);
        assert_eq!(link_events(&mut queue), "d");
    }

    #[tokio::test]
    async fn a_full_queue_drops_raft_frames_and_closes_connections_with_requests() {
        let (table, inputs, _queue, metrics) = fixture();
        let outbox = Arc::new(Outbox::new(133));
        let _entry = table.insert(PEER, Direction::Dialled, &outbox, remote("a:1"), &inputs);
        table.send(PEER, response(1, 80), &metrics);
        // An empty frame takes five bytes plus nine for its header.
        (0..4).for_each(|_| table.send(PEER, Frame::Raft(Vec::new()), &metrics));
        assert_eq!(metrics.link_dropped_frames.get(), 2);
        assert!(outbox.push(Vec::new()), "the connection is still open");
        table.send(PEER, response(1, 80), &metrics);
        assert_eq!(outbox.take().await, None);
    }

    #[tokio::test]
    async fn a_second_process_with_the_same_identity_is_detected() {
        let (table, inputs, _queue, _) = fixture();
        let outbox = Arc::new(Outbox::new(1000));
        assert_eq!(table.other_process(PEER, "b:1"), None);
        let entry = table.insert(PEER, Direction::Accepted, &outbox, remote("a:1"), &inputs);
        assert_eq!(table.other_process(PEER, "b:1").as_deref(), Some("a:1"));
        assert_eq!(table.other_process(PEER, "a:1"), None);
        assert_eq!(table.other_process(PEER, ""), None, "a peer may not know its own address");
        drop(entry);
        assert_eq!(table.other_process(PEER, "b:1"), None, "the peer has moved");
    }
}
