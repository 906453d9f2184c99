//! Addresses and ports of the peers of a local hypercube.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, bail};
use hcube_core::ids::Vertex;

use crate::port_owner;

/// Distance between the port ranges for clients, peers and administration.
const STRIDE: u16 = 100;
/// Range in which free base ports are searched.
const SEARCH: std::ops::Range<u16> = 8000..32_000;

/// How peers connect to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Network {
    #[default]
    Direct,
    /// Through a proxy. Every peer has a loopback address of its own, by which the proxy identifies it.
    Proxied,
}

/// The addresses of one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// Where clients on this machine connect.
    pub client: SocketAddr,
    /// Where the peer listens for clients.
    pub client_listen: SocketAddr,
    /// Announced to other peers.
    pub peer: SocketAddr,
    /// Where the peer listens; differs from `peer` if there is a proxy in between.
    pub peer_listen: SocketAddr,
    pub admin: SocketAddr,
}

impl Ports {
    pub fn new(base: u16, vertex: Vertex, network: Network) -> Self {
        let at = |kind: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, base + kind * STRIDE + vertex.0));
        let peer_listen = match network {
            Network::Direct => at(1),
            Network::Proxied => SocketAddr::from((loopback_of(vertex), at(1).port())),
        };
        Self { client: at(0), client_listen: at(0), peer: at(1), peer_listen, admin: at(2) }
    }

    /// The same ports, with another address for clients. It may stand for all addresses of this machine.
    pub fn listening_on(self, address: IpAddr) -> Self {
        let local = match address {
            IpAddr::V4(address) if address.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(address) if address.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            address => address,
        };
        let at = |address| SocketAddr::new(address, self.client.port());
        Self { client: at(local), client_listen: at(address), ..self }
    }

    /// Fails if a port is in use. `label` names the peer in the error, and `dir` is the directory of its hypercube.
    pub fn check_free(self, label: &str, dir: &Path) -> anyhow::Result<()> {
        let Some((port, purpose)) = self.in_use()? else { return Ok(()) };
        let owner = port_owner::explain(port, dir);
        let owner = owner.unwrap_or_else(|| "stop the program that uses it (`ss -ltnp` lists all)".into());
        bail!(
            "port {port} is in use, but peer {label} needs it for {purpose}; {owner}, or select other ports with --base-port"
        )
    }

    /// The first port that is in use, and what this peer needs it for.
    pub fn in_use(self) -> anyhow::Result<Option<(u16, &'static str)>> {
        for (address, purpose) in
            [(self.client_listen, "clients"), (self.peer_listen, "peers"), (self.admin, "administration")]
        {
            match TcpListener::bind(address) {
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                    return Ok(Some((address.port(), purpose)));
                }
                Err(error) => return Err(error).with_context(|| format!("cannot listen on {address}")),
            }
        }
        Ok(None)
    }
}

/// The peer's own loopback address, from 127.0.1.1 upwards.
fn loopback_of(vertex: Vertex) -> Ipv4Addr {
    let [high, low] = (vertex.0 + 1).to_be_bytes();
    Ipv4Addr::new(127, 0, high + 1, low)
}

/// The vertex with this loopback address.
pub fn vertex_of(host: IpAddr) -> Option<Vertex> {
    let IpAddr::V4(host) = host else { return None };
    let [127, 0, high, low] = host.octets() else { return None };
    u16::from_be_bytes([high.checked_sub(1)?, low]).checked_sub(1).map(Vertex)
}

/// Returns the first base port from 8000 with free ports for this number of peers.
pub fn find_free(peers: u16) -> anyhow::Result<u16> {
    let is_free = |base: u16, vertex: u16| {
        let ports = Ports::new(base, Vertex(vertex), Network::Direct);
        matches!(ports.in_use(), Ok(None))
    };
    let free = |base: &u16| (0..peers).all(|vertex| is_free(*base, vertex));
    SEARCH
        .step_by(usize::from(3 * STRIDE))
        .find(free)
        .with_context(|| format!("no free ports for {peers} peers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_peers_do_not_overlap() {
        let mut all: Vec<_> = (0..64)
            .map(|vertex| Ports::new(8000, Vertex(vertex), Network::Direct))
            .flat_map(|ports| [ports.client, ports.peer, ports.admin])
            .collect();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), 3 * 64);
        assert_eq!(Ports::new(8000, Vertex(5), Network::Direct).client.port(), 8005);
    }

    #[test]
    fn local_clients_can_connect_to_every_listen_address() {
        let ports = Ports::new(8000, Vertex(1), Network::Direct);
        for (listen, local) in [
            ("0.0.0.0", "127.0.0.1:8001"),
            ("::", "[::1]:8001"),
            ("192.0.2.7", "192.0.2.7:8001"),
            ("127.0.0.1", "127.0.0.1:8001"),
        ] {
            let moved = ports.listening_on(listen.parse().unwrap());
            assert_eq!((moved.client.to_string().as_str(), moved.admin), (local, ports.admin));
            assert_eq!(moved.client_listen.ip().to_string(), listen);
        }
    }

    #[test]
    fn a_loopback_address_identifies_its_peer() {
        for vertex in [0, 1, 63, 254, 255, 256].map(Vertex) {
            let ports = Ports::new(8000, vertex, Network::Proxied);
            assert_ne!(ports.peer_listen, ports.peer);
            assert_eq!(vertex_of(ports.peer_listen.ip()), Some(vertex));
            assert_eq!(vertex_of(ports.peer.ip()), None);
        }
    }

    #[test]
    fn a_port_in_use_is_reported_with_its_peer() {
        let base = find_free(2).unwrap();
        let ports = Ports::new(base, Vertex(1), Network::Direct);
        let _kept = TcpListener::bind(ports.peer).unwrap();
        let error = ports.check_free("1", Path::new("/none")).unwrap_err().to_string();
        assert!(error.contains(&format!("port {}", base + 101)), "{error}");
        assert!(error.contains("peer 1 "), "{error}");
        assert_ne!(find_free(2).unwrap(), base);
    }
}
