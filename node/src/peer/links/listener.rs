//! Accepts connections from other peers.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::hello::Hello;
use super::tls::{self, LinkStream};
use super::{HANDSHAKE_TIMEOUT, Shared, connection, handshake};

/// Maximum number of handshakes in progress.
const HANDSHAKES_MAX: usize = 128;

/// Accepts connections until the future is dropped.
pub(super) async fn run(shared: Arc<Shared>, listener: TcpListener) {
    let mut handshakes = Handshakes::default();
    // Dropped with the future, which closes every connection.
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, address)) => {
                // A listener for both versions of IP reports IPv4 addresses in IPv6 notation.
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                let evicted = handshakes.begin(address.ip());
                connections.spawn(serve(Arc::clone(&shared), stream, address, evicted).boxed());
            }
            Err(error) => {
                // Probably out of file descriptors. An immediate retry would only spin.
                tracing::warn!(%error, "cannot accept a connection from a peer");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Handshakes in progress, oldest first. Dropping a sender cancels its handshake.
///
/// At the limit, the address with the most handshakes loses its oldest. Idle connections from strangers can therefore
/// not keep out a peer, whose handshake takes milliseconds.
#[derive(Debug, Default)]
struct Handshakes(VecDeque<(IpAddr, oneshot::Sender<()>)>);

impl Handshakes {
    /// Registers a handshake. The receiver completes if it is evicted.
    fn begin(&mut self, source: IpAddr) -> oneshot::Receiver<()> {
        self.0.retain(|(_, handshake)| !handshake.is_closed());
        if self.0.len() >= HANDSHAKES_MAX {
            self.evict();
        }
        let (handshake, evicted) = oneshot::channel();
        self.0.push_back((source, handshake));
        evicted
    }

    fn evict(&mut self) {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for (source, _) in &self.0 {
            *counts.entry(*source).or_default() += 1;
        }
        let most = counts.into_iter().max_by_key(|(_, count)| *count).map(|(source, _)| source);
        let oldest = self.0.iter().position(|(source, _)| Some(*source) == most);
        let _evicted = oldest.and_then(|at| self.0.remove(at));
    }
}

async fn serve(shared: Arc<Shared>, socket: TcpStream, address: SocketAddr, evicted: oneshot::Receiver<()>) {
    // Ignore an error: the link then works, but with more latency.
    let _slower = socket.set_nodelay(true);
    let handshake = timeout(HANDSHAKE_TIMEOUT, open(&shared, socket));
    let opened = tokio::select! {
        opened = handshake => opened,
        _evicted = evicted => {
            shared.metrics.links_refused.inc();
            return tracing::debug!(%address, "handshake cancelled: too many handshakes are in progress");
        }
    };
    let (stream, hello) = match opened {
        Ok(Ok(opened)) => opened,
        // Do not warn about port scans and health checks.
        Ok(Err(handshake::Error::Io(error))) => {
            return tracing::debug!(%address, %error, "connection closed during the handshake");
        }
        Ok(Err(error)) => {
            shared.metrics.links_refused.inc();
            return tracing::warn!(%address, %error, "connection refused: the handshake failed");
        }
        Err(_elapsed) => {
            shared.metrics.links_refused.inc();
            return tracing::warn!(%address, "connection refused: the handshake timed out");
        }
    };
    let end = connection::run(&shared, stream, hello, None).await;
    connection::report(&shared, &end, &address);
}

/// Performs the handshakes of TLS and of the link.
async fn open(shared: &Shared, socket: TcpStream) -> Result<(LinkStream, Hello), handshake::Error> {
    let (mut stream, binding) = tls::accept(shared.tls.as_ref(), socket).await?;
    let hello = handshake::accept(stream.bytes(), &shared.secret, &binding, &shared.hello()).await?;
    Ok((stream, hello))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_with_the_most_handshakes_loses_its_oldest() {
        let mut handshakes = Handshakes::default();
        let (peer, stranger) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut peers = handshakes.begin(peer);
        let mut strangers: Vec<_> = (1..HANDSHAKES_MAX).map(|_| handshakes.begin(stranger)).collect();
        let is_evicted =
            |one: &mut oneshot::Receiver<()>| one.try_recv() == Err(oneshot::error::TryRecvError::Closed);
        assert!(!strangers.iter_mut().any(is_evicted));
        strangers.extend((0..2).map(|_| handshakes.begin(stranger)));
        let evicted: Vec<_> = strangers.iter_mut().map(is_evicted).collect();
        assert!(evicted.iter().enumerate().all(|(at, evicted)| *evicted == (at < 2)));
        assert!(!is_evicted(&mut peers));
        // Completed handshakes free their places.
        drop(strangers);
        let _more: Vec<_> = (1..HANDSHAKES_MAX).map(|_| handshakes.begin(peer)).collect();
        assert!(!is_evicted(&mut peers));
    }
}
