//! Makes connections to other peers, with one task for each linked peer.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use hcube_core::ids::NodeId;
use hcube_metadata::Meta;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::admission::is_leaving;
use super::connection::{self, Dialled};
use super::hello::Hello;
use super::tls::{self, LinkStream};
use super::{HANDSHAKE_TIMEOUT, Shared, handshake, linked_peers};

/// Minimum delay before a reconnect.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(50);
/// Maximum delay before a reconnect.
const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(2);
/// Timeout of a TCP connection attempt.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A link that lasted this long resets the delay.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// Runs a dialer for each linked peer, from the moment this node is a member until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut members = shared.local_member.subscribe();
    let Ok(member) = members.wait_for(Option::is_some).await.map(|member| member.clone()) else { return };
    let Some(member) = member else { return };
    let mut meta = member.meta.clone();
    // Dropped with the future, which stops every dialer.
    let mut tasks = JoinSet::new();
    let mut dialers: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    let own = member.membership.node;
    let mut left = false;
    loop {
        let now = Arc::clone(&meta.borrow_and_update());
        if !left && !now.members.contains_key(&own) {
            left = true;
            tracing::warn!(node = %own, "this node was removed from the hypercube; its data directory can be deleted");
        }
        let peers = linked_peers(&now, own);
        dialers.retain(|node, task| {
            let keep = peers.contains_key(node) || keep_link(&now, own, *node);
            if !keep {
                task.abort();
            }
            keep
        });
        for (node, address) in peers {
            dialers.entry(node).or_insert_with(|| {
                tasks.spawn(dial(Arc::clone(&shared), member.meta.clone(), node, address).boxed())
            });
        }
        while tasks.try_join_next().is_some() {}
        if meta.changed().await.is_err() {
            return;
        }
    }
}

/// Whether to keep the link to a peer that is no longer in the topology, while the metadata shard changes its voters.
/// The shard still needs its old voters, and removed nodes must learn of their removal.
fn keep_link(meta: &Meta, own: NodeId, node: NodeId) -> bool {
    let stays = meta.members.contains_key(&node) || is_leaving(meta, node);
    !meta.metadata.settled && meta.members.contains_key(&own) && stays
}

/// Connects to a peer, again after each disconnect. `listed` is its address in the member list.
async fn dial(shared: Arc<Shared>, meta: watch::Receiver<Arc<Meta>>, node: NodeId, mut listed: String) {
    let mut delay = RECONNECT_DELAY_MIN;
    for attempt in 0u64.. {
        // Its address may have changed. A peer that is leaving is no longer listed.
        let current = meta.borrow().members.get(&node).map(|member| member.peer_address.clone());
        listed = current.unwrap_or(listed);
        // Every second attempt uses the address that the peer itself or another one has sent, in case it has moved.
        let learned = shared.addresses.of(node).filter(|_| attempt % 2 == 1);
        let began = Instant::now();
        // The search may have found the peer at another address.
        if !shared.table.is_dialled(node)
            && let Some(connected) = connect(&shared, learned.as_ref().unwrap_or(&listed)).await
        {
            serve(&shared, connected, Some(node)).await;
        }
        delay = if began.elapsed() >= STABLE_AFTER {
            RECONNECT_DELAY_MIN
        } else {
            (delay * 2).min(RECONNECT_DELAY_MAX)
        };
        // Jitter prevents that all peers reconnect at the same moment.
        sleep(delay.mul_f64(rand::random_range(0.5..1.0))).await;
    }
}

/// A connection after its handshake.
pub(super) struct Connected {
    stream: LinkStream,
    pub hello: Hello,
    /// The address that was used, for logs.
    address: String,
    target: Option<SocketAddr>,
}

/// Connects to an address. Returns `None` after an error, which is logged.
pub(super) async fn connect(shared: &Shared, address: &str) -> Option<Connected> {
    let socket = match timeout(CONNECT_TIMEOUT, connect_any(shared.source, address)).await {
        Ok(Ok(socket)) => socket,
        Ok(Err(error)) => {
            tracing::debug!(address, %error, "cannot connect to a peer");
            return None;
        }
        Err(_elapsed) => {
            tracing::debug!(address, "cannot connect to a peer: timed out");
            return None;
        }
    };
    // Ignore an error: the link then works, but with more latency.
    let _slower = socket.set_nodelay(true);
    let target = socket.peer_addr().ok();
    match timeout(HANDSHAKE_TIMEOUT, open(shared, socket)).await {
        Ok(Ok((stream, hello))) => Some(Connected { stream, hello, address: address.to_owned(), target }),
        Ok(Err(error)) => {
            shared.metrics.links_refused.inc();
            tracing::warn!(address, %error, "cannot link to a peer: the handshake failed");
            None
        }
        Err(_elapsed) => {
            tracing::warn!(address, "cannot link to a peer: the handshake timed out");
            None
        }
    }
}

/// Serves a connection until it is closed. `expected` is the peer that should be at the address, if it is known.
pub(super) async fn serve(shared: &Shared, connected: Connected, expected: Option<NodeId>) {
    let Connected { stream, hello, address, target } = connected;
    let end = connection::run(shared, stream, hello, Some(Dialled { expected, target })).await;
    connection::report(shared, &end, &address);
}

/// Performs the handshakes of TLS and of the link.
async fn open(shared: &Shared, socket: TcpStream) -> Result<(LinkStream, Hello), handshake::Error> {
    let (mut stream, binding) = tls::dial(shared.tls.as_ref(), socket).await?;
    let hello = handshake::dial(stream.bytes(), &shared.secret, &binding, &shared.hello()).await?;
    Ok((stream, hello))
}

/// Connects to the first reachable address of a host name.
async fn connect_any(source: Option<SocketAddr>, address: &str) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    for target in lookup_host(address).await? {
        match connect_from(source, target).await {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Connects from this node's listen address, which is the one that other peers know, even if the machine has several.
async fn connect_from(source: Option<SocketAddr>, target: SocketAddr) -> io::Result<TcpStream> {
    let socket = if target.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(source) = source.filter(|source| can_reach(*source, target)) {
        socket.bind(source)?;
    }
    socket.connect(target).await
}

/// Whether a connection between these addresses is possible: both must have the same IP version, and both or neither
/// be loopback addresses.
fn can_reach(source: SocketAddr, target: SocketAddr) -> bool {
    source.is_ipv4() == target.is_ipv4() && source.ip().is_loopback() == target.ip().is_loopback()
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::ReplicaId;
    use hcube_metadata::Replica;
    use tokio::net::TcpListener;

    use super::*;
    use crate::peer::links::topology::tests::meta;

    #[tokio::test]
    async fn connections_come_from_the_listen_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (source, seen) in [
            (Some("127.0.0.7:0"), "127.0.0.7"),
            (None, "127.0.0.1"),
            // These source addresses cannot reach a loopback address, so they are ignored.
            (Some("[::1]:0"), "127.0.0.1"),
            (Some("192.0.2.1:0"), "127.0.0.1"),
        ] {
            let source = source.map(|source| source.parse().unwrap());
            let (dialled, accepted) = tokio::join!(connect_any(source, &address), listener.accept());
            dialled.unwrap();
            assert_eq!(accepted.unwrap().1.ip().to_string(), seen, "from {source:?}");
        }
    }

    #[test]
    fn links_are_kept_while_the_metadata_shard_changes_its_voters() {
        let (own, gone) = (NodeId(1), NodeId(5));
        let mut meta = meta(5, 8);
        assert!(!keep_link(&meta, own, NodeId(4)), "the metadata shard is settled");
        meta.metadata.settled = false;
        assert!(keep_link(&meta, own, NodeId(4)));

        let member = meta.members.remove(&gone).unwrap();
        assert!(!keep_link(&meta, own, gone), "the removal is complete");
        meta.metadata.leaving = vec![Replica { id: ReplicaId(99), node: gone }];
        assert!(keep_link(&meta, own, gone));
        assert!(!keep_link(&meta, gone, own), "a removed node does not dial");
        meta.lost.insert(gone, member);
        assert!(!keep_link(&meta, own, gone), "its disk is lost");
    }
}
