//! Proxies between the peers that sever their links. Each peer has a proxy at its announced address. The proxy
//! identifies the connecting peer by its source address.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use hcube_core::ids::Vertex;
use hcube_local::ports::{Ports, vertex_of};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::severed::SeveredLinks;

/// Buffer size per direction of a connection.
const BUFFER_BYTES: usize = 64 << 10;

/// The proxies of all peers. Dropping it stops them.
pub struct Proxies {
    severed: watch::Sender<SeveredLinks>,
    unidentified: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl Proxies {
    /// Starts a proxy for each of these peers.
    pub async fn start(peers: impl Iterator<Item = (Vertex, Ports)>) -> anyhow::Result<Self> {
        let mut fronts = Vec::new();
        for (vertex, ports) in peers {
            let listener = TcpListener::bind(ports.peer).await;
            let listener = listener.with_context(|| format!("cannot listen on {}", ports.peer))?;
            fronts.push((vertex, listener, ports.peer_listen));
        }
        Ok(Self::over(fronts))
    }

    /// Starts a proxy for each peer, with its listener and the address behind it.
    fn over(fronts: impl IntoIterator<Item = (Vertex, TcpListener, SocketAddr)>) -> Self {
        let severed = watch::Sender::new(SeveredLinks::default());
        let unidentified = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for (vertex, listener, behind) in fronts {
            let (severed, unidentified) = (severed.subscribe(), Arc::clone(&unidentified));
            tasks.spawn(PeerProxy { vertex, behind, severed, unidentified }.run(listener));
        }
        Self { severed, unidentified, _tasks: tasks }
    }

    /// Replaces all current severed links.
    pub fn sever(&self, severed: SeveredLinks) {
        self.severed.send_replace(severed);
    }

    /// Number of rejected connections from unknown source addresses.
    pub fn unidentified(&self) -> u64 {
        self.unidentified.load(Ordering::Relaxed)
    }
}

/// The proxy of one peer.
struct PeerProxy {
    vertex: Vertex,
    behind: SocketAddr,
    severed: watch::Receiver<SeveredLinks>,
    unidentified: Arc<AtomicU64>,
}

impl PeerProxy {
    async fn run(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let Ok((stream, from)) = listener.accept().await else {
                // Out of file descriptors; retry after a moment.
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                continue;
            };
            let Some(dialer) = vertex_of(from.ip()) else {
                self.unidentified.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            connections.spawn(relay(stream, self.behind, dialer, self.vertex, self.severed.clone()));
        }
    }
}

/// Forwards a connection until a peer closes it or it is severed.
async fn relay(
    near: TcpStream,
    behind: SocketAddr,
    dialer: Vertex,
    listener: Vertex,
    mut severed: watch::Receiver<SeveredLinks>,
) {
    let seen = severed.clone();
    let relayed = async {
        let far = TcpStream::connect(behind).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
        tokio::select! {
            ended = copy(near_in, far_out, seen.clone(), dialer, listener) => ended,
            ended = copy(far_in, near_out, seen.clone(), listener, dialer) => ended,
        }
    };
    tokio::select! {
        // Checked first, so that the peer never sees a connection that is severed from the start.
        biased;
        _closed = severed.wait_for(|severed| !severed.allows(dialer, listener)) => {}
        // Errors are visible to both peers.
        _ended = relayed => {}
    }
}

/// Forwards one direction while it is not cut.
async fn copy(
    mut source: impl AsyncRead + Unpin,
    mut sink: impl AsyncWrite + Unpin,
    mut severed: watch::Receiver<SeveredLinks>,
    from: Vertex,
    to: Vertex,
) -> std::io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let bytes = source.read(&mut buffer).await?;
        // Data that was read before the cut is held back as well.
        if severed.wait_for(|severed| severed.passes(from, to)).await.is_err() || bytes == 0 {
            return Ok(());
        }
        sink.write_all(&buffer[..bytes]).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::time::Duration;

    use hcube_local::ports::Network;
    use tokio::net::TcpSocket;
    use tokio::time::timeout;

    use super::super::severed::SeveredLink;
    use super::*;

    const A: Vertex = Vertex(0);
    const B: Vertex = Vertex(1);
    const SOON: Duration = Duration::from_secs(5);
    const A_WHILE: Duration = Duration::from_millis(150);

    /// A proxy in front of B, its address, and the listener behind it.
    async fn front() -> (Proxies, SocketAddr, TcpListener) {
        let behind = TcpListener::bind((own(B), 0)).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (Proxies::over([(B, listener, behind.local_addr().unwrap())]), address, behind)
    }

    fn own(vertex: Vertex) -> IpAddr {
        Ports::new(8000, vertex, Network::Proxied).peer_listen.ip()
    }

    /// Connects as A.
    async fn dial(front: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(own(A), 0)).unwrap();
        socket.connect(front).await.unwrap()
    }

    async fn receive(stream: &mut TcpStream, within: Duration) -> Option<u8> {
        timeout(within, stream.read_u8()).await.ok()?.ok()
    }

    #[tokio::test]
    async fn a_stalled_direction_keeps_the_connection_and_its_data() {
        let (proxies, front, behind) = front().await;
        let mut near = dial(front).await;
        let (mut far, _) = behind.accept().await.unwrap();
        near.write_u8(1).await.unwrap();
        assert_eq!(receive(&mut far, SOON).await, Some(1));
        proxies.sever(SeveredLinks::one_way(A, B, SeveredLink::Stalled));
        near.write_u8(2).await.unwrap();
        assert_eq!(receive(&mut far, A_WHILE).await, None);
        far.write_u8(3).await.unwrap();
        assert_eq!(receive(&mut near, SOON).await, Some(3), "the other direction is open");
        proxies.sever(SeveredLinks::default());
        assert_eq!(receive(&mut far, SOON).await, Some(2));
        assert_eq!(proxies.unidentified(), 0);
    }

    #[tokio::test]
    async fn a_closed_direction_ends_connections_and_rejects_new_ones() {
        let (proxies, front, behind) = front().await;
        let mut near = dial(front).await;
        let (_far, _) = behind.accept().await.unwrap();
        proxies.sever(SeveredLinks::one_way(A, B, SeveredLink::Closed));
        assert_eq!(timeout(SOON, near.read(&mut [0])).await.unwrap().unwrap_or(0), 0);
        let mut refused = dial(front).await;
        assert_eq!(timeout(SOON, refused.read(&mut [0])).await.unwrap().unwrap_or(0), 0);
        proxies.sever(SeveredLinks::default());
        let mut again = dial(front).await;
        let (mut far, _) = timeout(SOON, behind.accept()).await.unwrap().unwrap();
        again.write_u8(4).await.unwrap();
        assert_eq!(receive(&mut far, SOON).await, Some(4));
    }

    #[tokio::test]
    async fn connections_from_unknown_addresses_are_counted_and_closed() {
        let (proxies, front, _behind) = front().await;
        let mut stranger = TcpStream::connect(front).await.unwrap();
        assert_eq!(timeout(SOON, stranger.read(&mut [0])).await.unwrap().unwrap_or(0), 0);
        assert_eq!(proxies.unidentified(), 1);
    }
}
